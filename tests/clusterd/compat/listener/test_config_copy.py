"""The copy of the configuration for pcs, crmsh and sosreport."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from clusterd.compat.listener.config_copy import is_being_edited, update

TEXT = b"totem {\n  version: 2\n}\n"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "corosync" / "corosync.conf"


def test_the_copy_is_readable_for_all(path: Path):
    """The unit has a strict umask."""
    before = os.umask(0o077)
    try:
        assert update(path, TEXT) is None
    finally:
        os.umask(before)
    assert (path.parent / "uidgid.d").stat().st_mode & 0o777 == path.parent.stat().st_mode & 0o777 == 0o755
    notice, _, text = path.read_bytes().partition(b"\n")
    assert notice.startswith(b"#") and text.startswith(TEXT)
    assert path.stat().st_mode & 0o777 == 0o644


def test_an_unchanged_file_is_not_written_again(path: Path):
    update(path, TEXT)
    before = path.stat().st_ino
    assert update(path, TEXT) is None
    assert path.stat().st_ino == before


def test_a_file_of_another_program_is_kept(path: Path):
    """It may be the configuration of a corosync cluster, or a change that somebody made in the wrong file."""
    path.parent.mkdir()
    kept = []
    for text in (b"first", b"second", b"first"):
        path.write_bytes(text)
        kept.append(update(path, TEXT))
        assert TEXT in path.read_bytes()
    names = [name.name for name in kept if name is not None]
    assert names == [f"corosync.conf.before-clusterd{end}" for end in ("", ".2", "")]
    assert [(path.parent / name).read_bytes() for name in names] == [b"first", b"second", b"first"]


def test_a_file_that_was_already_copied_is_not_kept_twice(path: Path):
    """`clusterctl import` keeps the original, too."""
    path.parent.mkdir()
    copy = path.with_name("corosync.conf.before-import")
    for file in (path, copy):
        file.write_bytes(b"original")
    assert update(path, TEXT) == copy
    assert list(path.parent.glob("*.before-*")) == [copy]


def test_an_edited_copy_stays_for_a_minute(path: Path):
    """Until then, pcs may reload it, and must learn that the edit has no effect."""
    text = TEXT + b"totem {\n  config_version: 7\n}\nnodelist {\n  node {\n    identity: 00\n  }\n}\n"
    update(path, text)
    assert not is_being_edited(path, text, 7)
    path.write_bytes(text + b"# edited")
    assert is_being_edited(path, text, 7)
    assert not is_being_edited(path, text, 8)  # another change has replaced it
    os.utime(path, (0, 0))
    assert not is_being_edited(path, text, 7)
