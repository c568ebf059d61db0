"""Publishes which version of clusterd a node runs. The other nodes keep the value while the node is offline."""

from __future__ import annotations

import json
from typing import NamedTuple

KEY = "clusterd/version"
"""The status value with a node's RunningVersion."""


class RunningVersion(NamedTuple):
    """The version of clusterd that a node runs.

    since: Unix time at which the node's daemon started.
    level: the highest store level that this version supports (cfs/limits.py).
    build: `compiled` or `interpreted`.
    A field is None if its value is unknown.
    """

    version: str
    since: float | None = None
    level: int | None = None
    build: str | None = None

    def encode(self) -> bytes:
        """Encode the version information as JSON, for publishing to the other nodes."""
        return json.dumps(self._asdict()).encode()

    @classmethod
    def decode(cls, data: bytes) -> RunningVersion | None:
        """Decode a status value. Ignore fields of later versions. Return None if the value is invalid."""
        try:
            found = json.loads(data)
            build = found.get("build")
            since = round(float(found["since"]), 3)
            running = cls(str(found["version"]), since, int(found["level"]), None if build is None else str(build))
            f"{running.version}{running.build}".encode()  # fails for text that cannot be printed
            return running if 0 <= since < 1 << 40 and 0 < int(found["level"]) < 1 << 32 else None
        except (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError):
            return None
