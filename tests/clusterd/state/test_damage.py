"""A node whose store has vanished does not begin an empty tree, and an edit is not taken for damage."""

from __future__ import annotations

import logging
import shutil
from pathlib import Path

import pytest

from cfs.io.store import Store
from clusterd.config.version import with_version
from clusterd.state.damage import _looks_damaged, mark_lost_store, save_copies
from tests.clusterd.config.samples import three
from transport.security.keyring import Keyring

IDENTITY, OTHER = bytes(32), bytes([1]) * 32


def starts_empty(state: Path, identity: bytes | None) -> bool:
    """Open the store as the daemon does, and return True if it counts as one that has never existed."""
    mark_lost_store(state, identity)
    store = Store(state / "store")
    try:
        return store.open().fresh
    finally:
        store.close()


@pytest.mark.parametrize(
    ("identity", "is_new"), [(IDENTITY, False), (None, False), (OTHER, True)], ids=["same", "local mode", "other node"]
)
def test_a_vanished_store_is_not_taken_for_a_new_one(tmp_path: Path, identity: bytes | None, is_new: bool) -> None:
    assert starts_empty(tmp_path, IDENTITY)
    save_copies(tmp_path, IDENTITY, Keyring(1, bytes(256)), logging.getLogger("state"))
    shutil.rmtree(tmp_path / "store")
    assert starts_empty(tmp_path, identity) == is_new


def test_the_next_config_version_is_not_taken_for_a_flipped_bit(tmp_path: Path) -> None:
    last = with_version(three().encode(), 6)
    assert not _looks_damaged(with_version(last, 7), last, tmp_path)
    assert _looks_damaged(with_version(last, 4), last, tmp_path)
