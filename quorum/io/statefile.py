"""Reads and writes SavedState, the part of the quorum state that survives a restart.

The file is `quorum` in the state directory and has a checksum (transport/checksum.py). It contains these big-endian
fields: u8 version 1, u32 highest expected votes, u16 newcomer.
"""

from __future__ import annotations

import re
import zlib
from pathlib import Path

from quorum.events import SavedState
from quorum.options import MAX_VOTES
from transport.checksum import strip_checksum
from transport.codec import Reader, Writer
from transport.core import Log
from transport.errors import WireError
from transport.ids import MAX_NODE_ID
from transport.io.files import quarantine, read_if_present

NAME = "quorum"
_VERSION = 1
_OLD = re.compile(rb"(highest_expected=(\d{1,7}) newcomer=(\d{1,5})) ([0-9a-f]{8})\n")


def load(path: Path, log: Log) -> SavedState:
    """Return the saved quorum state, or the defaults if there is no state file. Raises OSError.

    A damaged file is quarantined, and the returned state is marked as lost. Its `newcomer` is then 0, so every node in
    the nodelist is counted, which is safe. The electorate decides how to handle the unknown `highest_expected`.
    """
    data = read_if_present(path)
    if data is None:
        return SavedState()
    try:
        return decode_file(data)
    except WireError as error:
        quarantine(path, str(error), log)
        return SavedState(lost=True)


def decode_file(data: bytes) -> SavedState:
    """Decode a whole state file, in either the current or the old format. Raises WireError."""
    return _decode_old(data) or decode(strip_checksum(data))


def encode(state: SavedState) -> bytes:
    """Return the file's content, without its checksum."""
    return Writer().u8(_VERSION).u32(state.highest_expected).u16(state.newcomer).done()


def decode(content: bytes) -> SavedState:
    """Decode a file's content, without its checksum. Raises WireError."""
    reader = Reader(content)
    if reader.u8() != _VERSION:
        raise WireError("unsupported file version")
    state = SavedState(reader.u32(), reader.u16())
    return _check(state)


def _decode_old(data: bytes) -> SavedState | None:
    """Decode the old format: one line of text that ends with its CRC-32. Return None for anything else."""
    match = _OLD.fullmatch(data)
    if match is None or int(match[4], 16) != zlib.crc32(match[1]):
        return None
    return _check(SavedState(int(match[2]), int(match[3])))


def _check(state: SavedState) -> SavedState:
    if state.highest_expected > MAX_VOTES or state.newcomer > MAX_NODE_ID:
        raise WireError(f"value out of range: {state}")
    return state
