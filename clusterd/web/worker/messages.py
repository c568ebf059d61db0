"""Defines the messages between a web page and its worker process. Each message is one line of JSON.

The worker reads one request (Order) from standard input, which keeps secrets off its command line. It writes any
number of lines {"kind", "text"} and of {"progress"} to standard output, and then {"result"} or {"error"}. If the result
is about a guest, {"guest"} names it. The exit status is that of the equivalent command.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, NamedTuple

MAX_OUTPUT = 64 * 1024
"""Characters of progress that a page shows."""
_MARKS = {"ok": "ok  ", "warning": "!!  "}
Given = Mapping[str, str | list[str]]
"""The arguments and options of a command, by spelling, such as `NODE` or `--priority`. A flag has any value."""


@dataclass(frozen=True, slots=True)
class Order:
    """A request to a worker process to run one workflow.

    workflow:     the name of the equivalent command, such as `link add`.
    values:       the command's arguments and options. They are unchecked.
    secret:       a password or a token.
    operation_id: makes it safe to repeat a change whose outcome is unknown.
    """

    workflow: str
    values: Given = field(default_factory=dict)
    secret: str = field(default="", repr=False)
    dry_run: bool = False
    operation_id: str = ""

    def encode(self) -> bytes:
        return json.dumps(asdict(self)).encode() + b"\n"


class Line(NamedTuple):
    """A line of a worker's progress output.

    kind: `ok` for a completed step, `warning`, `error`, `plain`, `added` or `removed`.
    """

    kind: str
    text: str

    def __str__(self) -> str:
        return _MARKS.get(self.kind, "") + self.text


def decode(line: bytes) -> dict[str, Any]:
    """Decode one line of a worker's output. A non-JSON line, such as part of a traceback, gets the kind `plain`."""
    try:
        if line.startswith(b"{"):
            return dict(json.loads(line))
    except ValueError:
        pass
    return {"kind": "plain", "text": line.decode(errors="replace").rstrip("\r\n")}
