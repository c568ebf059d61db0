"""Defines the headers and error codes of libqb's messages.

All integers are in the host's byte order. The bytes between the fields are padding, in which clients send garbage.
Sources: libqb's qbipc_common.h and corosync's corotypes.h.
"""

from __future__ import annotations

import struct
from enum import IntEnum

_REQUEST = struct.Struct("=i4xi4x")  # id, size
_RESPONSE = struct.Struct("=i4xi4xi4x")  # id, size, error
REQUEST_HEADER = _REQUEST.size
RESPONSE_HEADER = _RESPONSE.size


class CsError(IntEnum):
    """The result of a request to one of corosync's services (cs_error_t)."""

    OK = 1
    LIBRARY = 2
    TIMEOUT = 5
    TRY_AGAIN = 6
    INVALID_PARAM = 7
    NO_MEMORY = 8
    BAD_HANDLE = 9
    BUSY = 10
    ACCESS = 11
    NOT_EXIST = 12
    NAME_TOO_LONG = 13
    EXIST = 14
    INTERRUPT = 16
    NAME_NOT_FOUND = 17
    NO_RESOURCES = 18
    NOT_SUPPORTED = 19
    FAILED_OPERATION = 21
    MESSAGE_ERROR = 22
    TOO_BIG = 26
    NO_SECTIONS = 27


def request_id(message: bytes) -> int:
    """Return the id of a request. `message` has at least REQUEST_HEADER bytes."""
    number: int = _REQUEST.unpack_from(message)[0]
    return number


def response(ident: int, error: int = CsError.OK, body: bytes = b"") -> bytes:
    """Encode a response or an event, including its libqb header.

    error: a CsError for corosync's services; 0 or a negative errno for the `pve2` service. It is ignored in events.
    """
    return _RESPONSE.pack(ident, RESPONSE_HEADER + len(body), error) + body
