"""Defines what a terminal receives: one JSON object per line.

The first line comes from the web service and names the user. All others come from the user's browser.
"""

from __future__ import annotations

import ipaddress
import json
from typing import Any, NamedTuple

MAX_LINE = 64 * 1024
MAX_ROWS, MAX_COLUMNS = 500, 1000


class InvalidMessage(Exception):  # noqa: N818  errors have no suffix here
    """Raised for input that neither our web service nor our browser script would send."""


class Opening(NamedTuple):
    """The first message.

    credential: the user's session ticket or API token.
    address:    the address from which the user connected.
    """

    credential: str
    address: str

    @classmethod
    def parse(cls, line: bytes) -> Opening:
        fields = _parse(line)
        credential, address = fields.get("credential"), fields.get("address")
        # Without a credential, the daemon would grant the permissions of this process, which runs as root.
        if not isinstance(credential, str) or not credential or not credential.isascii():
            raise InvalidMessage("the first message does not name a user")
        try:
            return cls(credential, str(ipaddress.ip_address(str(address).partition("%")[0])))
        except ValueError:
            raise InvalidMessage("the first message has no address") from None


class Input(NamedTuple):
    """A message from the browser.

    keys:  bytes for the program.
    size:  the new number of rows and columns, or None.
    shown: the number of bytes of output that the browser has shown so far, or None.
    """

    keys: bytes = b""
    size: tuple[int, int] | None = None
    shown: int | None = None

    @classmethod
    def parse(cls, line: bytes) -> Input:
        fields = _parse(line)
        keys, size, shown = fields.get("keys", ""), fields.get("size"), fields.get("shown")
        if not isinstance(keys, str) or not (shown is None or isinstance(shown, int)):
            raise InvalidMessage("a message has a field of the wrong type")
        return cls(keys.encode("utf-8", "replace"), None if size is None else _size(size), shown)


class Lines:
    """Splits received bytes into lines of limited length."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that are now complete. Raises InvalidMessage if one is too long."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        if max(map(len, (*lines, self._rest))) > MAX_LINE:
            raise InvalidMessage(f"a message is longer than {MAX_LINE} bytes")
        return lines


def _parse(line: bytes) -> dict[str, Any]:
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError):
        fields = None
    if not isinstance(fields, dict):
        raise InvalidMessage("a message is not a JSON object")
    return fields


def _size(size: Any) -> tuple[int, int]:
    if not isinstance(size, list) or len(size) != 2 or not all(isinstance(one, int) for one in size):
        raise InvalidMessage("the size of a terminal consists of two numbers")
    rows, columns = size
    return min(max(rows, 1), MAX_ROWS), min(max(columns, 1), MAX_COLUMNS)
