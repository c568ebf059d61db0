"""Tests large files, whose digest is computed during the upload so that the commit is fast (cfs/tree/digest.py)."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from cfs.io.database import Database
from cfs.limits import INLINE_BYTES, MIB, Limits
from cfs.tree.digest import LARGE_BYTES, decode_entry, encode_entry
from cfs.tree.operations import Flag, Kind, Operation
from cfs.tree.scrub import PART_BYTES, PARTS, Scrubber
from cfs.tree.state import TreeState
from tests.cfs.building import fresh_id, mv, op, run, tree
from tests.cfs.io.test_database import LINEAGE, position_of
from transport.errors import WireError

RAISE = op(Kind.RAISE, data=b"\2")
DATA = bytes(range(256)) * 4000


def upload(path: str, data: bytes = DATA) -> list[Operation]:
    """Return the operations of an upload, as clusterd/server/handlers/writes.py sends them."""
    ident = fresh_id()
    chunks = [
        op(Kind.STAGE, path, data[start : start + INLINE_BYTES], offset=start, staging=ident)
        for start in range(0, len(data), INLINE_BYTES)
    ]
    return [*chunks, op(Kind.PUT_STAGED, path, size=len(data), staging=ident)]


def test_golden_digest() -> None:
    """The digest matches one computed by hand from docs/internals/store-format.md."""
    state = tree(RAISE, *upload("a"))
    entry = bytes.fromhex("09 0001 0000000000000001 0000000000000001 00000000000003e8 0001") + b"a"
    total = hashlib.sha256(entry + hashlib.sha256(DATA).digest()).digest()
    assert state.digest() == hashlib.sha256(b"clusterd tree 1\0" + (1).to_bytes(8, "big") + total).digest()


def test_digest_does_not_depend_on_the_way_of_writing() -> None:
    """A file's digest is the same whether it was uploaded, uploaded across a restart, or grown from a small file."""
    operations = [RAISE, *upload("a")]
    state = tree(*operations)
    again = TreeState(tree(*operations[:3]).image())
    run(again, *operations[3:])
    assert again.digest() == state.digest()
    grown = tree(RAISE, op(Kind.PUT, "a", DATA[:INLINE_BYTES]))
    for start in range(INLINE_BYTES, len(DATA), INLINE_BYTES):
        run(grown, op(Kind.WRITE, "a", DATA[start : start + INLINE_BYTES], flags=Flag.APPEND))
    assert grown.stat("a").content_digest == state.stat("a").content_digest == hashlib.sha256(DATA).digest()


def test_level_one_digest_covers_the_data() -> None:
    """At level 1 the digest covers the data itself, as in the previous version, until the file is next changed at level
    2.
    """
    state = tree(*upload("a"))
    assert state.stat("a").content_digest == b""
    run(state, RAISE, mv("a", "b"))
    assert state.stat("b").content_digest == hashlib.sha256(DATA).digest()


def test_large_file_survives_encoding_and_database(tmp_path: Path) -> None:
    """A large file keeps its digest when it is encoded or stored in the database."""
    state = tree(RAISE, *upload("a"), mv("a", "b"))
    entry = state.stat("b")
    assert decode_entry(encode_entry(entry)) == entry
    Database.create(tmp_path / "t.db", state.image(), position_of(state), LINEAGE).close()
    assert Database(tmp_path / "t.db").load().state == state.image()


def test_small_file_encoded_as_large_is_rejected() -> None:
    """A small file encoded as a large one is rejected, so that a tree has only one digest."""
    entry = tree(RAISE, *upload("a")).stat("a")
    entry.data = DATA[:LARGE_BYTES]
    with pytest.raises(WireError):
        decode_entry(encode_entry(entry))


@pytest.mark.parametrize("place", [0, 2 * PART_BYTES, 3 * MIB - 1])
def test_scrubber_finds_a_flipped_bit(place: int) -> None:
    """A flipped bit in a large file is detected, even though the file is checked in small parts."""
    limits = Limits(file_bytes=3 * MIB)
    state = tree(RAISE, op(Kind.SET_LIMITS, data=limits.encode()), *upload("a", bytes(3 * MIB)))
    scrub = Scrubber()
    assert [state.scrub(scrub) for _ in range(8 * PARTS)] == [None] * 8 * PARTS
    rotten = bytearray(3 * MIB)
    rotten[place] = 1
    state.stat("a").data = bytes(rotten)
    assert "a" in [state.scrub(scrub) for _ in range(8 * PARTS)]
