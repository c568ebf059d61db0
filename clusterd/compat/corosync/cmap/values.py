"""Defines the typed values of cmap (corosync's cmap.h)."""

from __future__ import annotations

import struct
import sys
from enum import IntEnum
from typing import NamedTuple

MAX_VALUE = 16384  # bytes


class Kind(IntEnum):
    """The type of a value."""

    INT8 = 1
    UINT8 = 2
    INT16 = 3
    UINT16 = 4
    INT32 = 5
    UINT32 = 6
    INT64 = 7
    UINT64 = 8
    FLOAT = 9
    DOUBLE = 10
    STRING = 11
    BINARY = 12


_FORMATS = {
    Kind.INT8: "=b",
    Kind.UINT8: "=B",
    Kind.INT16: "=h",
    Kind.UINT16: "=H",
    Kind.INT32: "=i",
    Kind.UINT32: "=I",
    Kind.INT64: "=q",
    Kind.UINT64: "=Q",
    Kind.FLOAT: "=f",
    Kind.DOUBLE: "=d",
}
_INTEGERS = {kind: struct.calcsize(text) for kind, text in _FORMATS.items() if kind < Kind.FLOAT}


class Value(NamedTuple):
    """A value as cmap stores it.

    data: numbers are in the host's byte order; strings end with NUL.
    """

    kind: Kind
    data: bytes


def number(kind: Kind, value: float) -> Value:
    """Encode a number as a cmap Value. An integer too large for its type wraps around, as corosync's counters do."""
    if kind in _INTEGERS:
        value = int(value) & (1 << 8 * _INTEGERS[kind]) - 1
        return Value(kind, value.to_bytes(_INTEGERS[kind], sys.byteorder))
    return Value(kind, struct.pack(_FORMATS[kind], value))


def u8(value: int) -> Value:
    return number(Kind.UINT8, value)


def u16(value: int) -> Value:
    return number(Kind.UINT16, value)


def u32(value: int) -> Value:
    return number(Kind.UINT32, value)


def u64(value: int) -> Value:
    return number(Kind.UINT64, value)


def string(text: str) -> Value:
    """Return a string value, truncated to the maximum size."""
    return Value(Kind.STRING, text.encode("utf-8", "replace")[: MAX_VALUE - 1] + b"\0")


def received(kind: int, data: bytes) -> Value | None:
    """Return the value that a program has sent, or None if type and size do not match.

    A string may come with or without its final NUL.
    """
    if len(data) > MAX_VALUE:
        return None
    if kind == Kind.STRING:
        text = data.removesuffix(b"\0")
        return None if b"\0" in text else Value(Kind.STRING, text + b"\0")
    if kind == Kind.BINARY:
        return Value(Kind.BINARY, data)
    try:
        known = Kind(kind)
    except ValueError:
        return None
    return Value(known, data) if len(data) == struct.calcsize(_FORMATS[known]) else None


def as_integer(value: Value) -> int | None:
    """Decode an integer from a cmap Value. Return None if the value is not of an integer type."""
    found: int | None = struct.unpack(_FORMATS[value.kind], value.data)[0] if value.kind in _INTEGERS else None
    return found
