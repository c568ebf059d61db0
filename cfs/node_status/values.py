"""Keeps status values: named values that programs publish about their node and that all nodes can read.

Status values are kept in memory only and need no quorum. Each node has its own values, and only that node can change
them. MAX_KEYS and MAX_BYTES limit what is kept for one node, regardless of what it sends. Invariants between any two
calls:
    size == sum of the bytes of all names and values
    digest == sum of the hashes of all values, modulo 2^64
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

from transport.errors import BadArgument, QueueFull, TooLarge

MAX_KEY = 255
"""Maximum size of a name in UTF-8, in bytes."""
MAX_VALUE = 32 << 10
"""Maximum size of a value, in bytes."""
MAX_KEYS = 4096
"""Maximum number of values per node."""
MAX_BYTES = 1 << 20
"""Maximum total size of a node's names and values, in bytes."""
_MASK = (1 << 64) - 1


def check_key(key: str) -> None:
    """Raise BadArgument if `key` is not a valid status value name."""
    try:
        size = len(key.encode())
    except UnicodeEncodeError as error:
        raise BadArgument(f"{key!r}: status value name is not UTF-8") from error
    if not 0 < size <= MAX_KEY or "\0" in key:
        raise BadArgument(
            f"a status value name must be 1 to {MAX_KEY} bytes long, without NUL; this one has {size} bytes"
        )


@dataclass(slots=True)
class StatusValue:
    """One status value.

    version: the node's change counter at the time this value last changed. It is meaningful only in this process.
    stale:   True while the node is resending all its values and has not yet sent this one.
    """

    data: bytes
    version: int
    received_at: float  # when it was last received, in seconds on the caller's clock
    stale: bool = False


class NodeValues:
    """The status values of one node."""

    __slots__ = ("_all", "_version", "digest", "size")

    def __init__(self) -> None:
        self._all: dict[str, StatusValue] = {}
        self._version = 0
        self.size = 0
        self.digest = 0

    def __len__(self) -> int:
        return len(self._all)

    def get(self, key: str) -> StatusValue | None:
        return self._all.get(key)

    def keys(self) -> list[str]:
        """Return all names, sorted."""
        return sorted(self._all)

    def versions(self) -> dict[str, int]:
        """Return the version of each value, by name."""
        return {key: self._all[key].version for key in self.keys()}

    def set(self, key: str, data: bytes, now: float) -> bool:
        """Set a value, or delete it if `data` is empty. Return True if this changed anything.

        Raises TooLarge if the value is too large, and QueueFull if the node would exceed MAX_KEYS or MAX_BYTES.

        key: must be valid according to `check_key`.
        """
        known = self._all.get(key)
        if not data:
            if known is not None:
                self._remove(key, known)
            return known is not None
        if len(data) > MAX_VALUE:
            raise TooLarge(f"status value {key} too large: {len(data)} bytes (maximum {MAX_VALUE})")
        if known is not None and known.data == data:
            known.received_at, known.stale = now, False
            return False
        size = self.size + len(data) - (len(known.data) if known is not None else -len(key.encode()))
        if size > MAX_BYTES or (known is None and len(self._all) >= MAX_KEYS):
            text = f"a node may have at most {MAX_KEYS} status values and {MAX_BYTES} bytes in total"
            raise QueueFull(f"status value {key}: {text}; delete some by setting them to an empty value")
        if known is not None:
            self.digest -= _hash(key, known.data)
        self.size = size
        self.digest = (self.digest + _hash(key, data)) & _MASK
        self._version += 1
        self._all[key] = StatusValue(data, self._version, now)
        return True

    def start_full_sync(self) -> None:
        """Mark all values as stale, because their node is about to resend all its current values."""
        for value in self._all.values():
            value.stale = True

    def finish_full_sync(self) -> list[str]:
        """Delete the values that the node has not resent since `start_full_sync`. Return their names."""
        deleted = [key for key, value in self._all.items() if value.stale]
        for key in deleted:
            self._remove(key, self._all[key])
        return deleted

    def _remove(self, key: str, value: StatusValue) -> None:
        del self._all[key]
        self._version += 1
        self.size -= len(value.data) + len(key.encode())
        self.digest = (self.digest - _hash(key, value.data)) & _MASK


def _hash(key: str, data: bytes) -> int:
    made = hashlib.blake2b(key.encode() + b"\0" + data, digest_size=8)
    return int.from_bytes(made.digest(), "big")
