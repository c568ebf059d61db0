"""Tests the digest of the tree (cfs/tree/digest.py)."""

from __future__ import annotations

import hashlib

import pytest

from cfs.tree.digest import decode_entry, encode_entry
from tests.cfs.building import mkdir, put, rm, run, tree
from transport.errors import WireError


def test_golden_digest() -> None:
    """The digest matches one computed by hand from docs/internals/store-format.md, so that all versions agree on it."""
    state = tree(put("a", b"hi", time=7, writer=3))
    entry = bytes.fromhex("0800030000000000000001000000000000000100000000000000070001") + b"a" + b"hi"
    total = hashlib.sha256(entry).digest()
    expected = hashlib.sha256(b"clusterd tree 1\0" + (1).to_bytes(8, "big") + total).digest()
    assert state.digest() == expected


def test_digest_depends_on_history() -> None:
    """Trees with the same content but different histories have different digests (docs/reference/guarantees.md, S4)."""
    one, two = tree(put("a"), put("b")), tree(put("b"), put("a"))
    assert one.digest() != two.digest()
    assert one.digest() == tree(put("a"), put("b")).digest()


def test_reverting_a_change_does_not_restore_the_digest() -> None:
    """The same content at a different revision has a different digest."""
    state = tree(put("a"))
    before = state.digest()
    run(state, put("b"), rm("b"))
    assert state.digest() != before


def test_entries_are_decoded_as_encoded() -> None:
    """Decoding an encoded entry returns the same entry; a directory with content is rejected."""
    state = tree(mkdir("d"), put("d/f", b"1" * 1000), put("g", b""))
    for entry in state.ls("", recursive=True):
        assert decode_entry(encode_entry(entry)) == entry
    with pytest.raises(WireError):
        decode_entry(encode_entry(state.stat("d")) + b"x")
