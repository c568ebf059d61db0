"""Tests of `fs discarded`: showing, copying and restoring quarantined files."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from cfs.io.database import Database
from cfs.io.logfile import write_segment
from cfs.log.records import START, Lineage, LogPosition
from cfs.tree.operations import Kind
from clusterd.admin.files.restore import exclusion_reason
from tests.cfs.building import mkdir, op, put, records, rm, tree
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from transport.errors import NoQuorum

ID = "20261223T150405.000Z-gen-1"


@pytest.fixture
def aside(node: ServedNode, tmp_path: Path) -> Path:
    """A quarantined store with four files: one is identical in the current tree, one is different, and two are
    missing."""
    files = {"same": b"1", "other": b"mine", "d/deep": b"\0\xff", "corosync.conf": b"totem { }"}
    state = tree(mkdir("d"), *(put(path, data) for path, data in files.items()))
    position = LogPosition(state.index, chain=b"c" * 32)
    folder = tmp_path / "discarded" / ID
    (folder / "store" / "log").mkdir(parents=True)
    Database.create(folder / "store" / "tree.db", state.image(), position, Lineage()).close()
    write_segment(folder / "store" / "log" / f"{position.index + 1:020d}.log", position, [])
    row = {"time": 1.5, "id": ID, "revisions": [0, 0], "entries": 5, "file": str(folder / "store")}
    node.backend.set_aside = [row | {"kind": "store", "reason": "replaced"}]
    return folder


@pytest.fixture
def present(ctl: Ctl) -> Ctl:
    """The current tree."""
    assert ctl("fs", "put", "same", stdin=b"1").status == 0
    assert ctl("fs", "put", "other", stdin=b"theirs").status == 0
    return ctl


def test_entries_are_compared_with_current_tree(present: Ctl, aside: Path) -> None:
    """Each entry is compared with the current tree. A prefix of the id is enough."""
    told = present("fs", "discarded", "2026", "--json").json
    assert told["id"] == ID
    now = {row["path"]: row["present"] for row in told["entries"]}
    assert now == {"corosync.conf": "missing", "d": "missing", "d/deep": "missing", "other": "other", "same": "same"}
    assert told["entries"][3].keys() == {
        "path", "type", "size", "revision", "writer", "mtime", "complete", "present"
    }  # fmt: skip
    shown = present("fs", "discarded", ID).out
    assert "d/deep" in shown and "1 entry is identical" in shown
    assert max(map(len, shown.splitlines())) <= 80


def test_prints_one_file(present: Ctl, aside: Path) -> None:
    """The file's raw bytes are printed. Directories and missing files are errors."""
    assert present("fs", "discarded", ID, "other").out == "mine"
    assert present("fs", "discarded", ID, "/d/deep", "--json").json["encoding"] == "base64"
    assert present("fs", "discarded", ID, "d").status == 6
    assert present("fs", "discarded", ID, "nothing").status == 7
    assert present("fs", "discarded", "1999").status == 7


def test_restores_all_but_changed_files(present: Ctl, aside: Path) -> None:
    """The command exits 6 if files in the tree have changed. Repeating it changes nothing, unless --overwrite replaces
    those files."""
    first = present("fs", "discarded", ID, "--all", "--json")
    assert first.status == 6
    results = {row["path"]: row["result"] for row in first.json["entries"]}
    assert results == {
        "corosync.conf": "left_out",
        "d": "restored",
        "d/deep": "restored",
        "other": "other",
        "same": "same",
    }
    assert present("fs", "cat", "d/deep", "--json").json["data"] == "AP8="
    assert present("fs", "cat", "other").out == "theirs"
    assert present("fs", "cat", "corosync.conf").status == 7
    again = present("fs", "discarded", ID, "--restore", "other", "d", "--overwrite")
    assert (again.status, present("fs", "cat", "other").out) == (0, "mine")
    assert again.out == "other  restored\n2 of 3 were already in /etc/pve\n"


def test_unrestored_file_is_an_error(present: Ctl, node: ServedNode, tmp_path: Path) -> None:
    """A quarantined log may contain parts of files and removals. Removals are ignored unless their paths are given."""
    folder = tmp_path / "discarded" / ID
    folder.mkdir(parents=True)
    made = records([put("whole", b"1"), op(Kind.WRITE, "part", b"2", offset=4), rm("gone")])
    write_segment(folder / f"{1:020d}.log", START, made)
    row = {"time": 1.5, "id": ID, "revisions": [0, 0], "entries": 3, "file": str(folder)}
    node.backend.set_aside = [row | {"kind": "tail", "reason": "replaced"}]
    assert present("fs", "discarded", ID, "--restore", "whole").status == 0
    part, gone = (present("fs", "discarded", ID, "--restore", path) for path in ("part", "gone"))
    assert (part.status, part.out) == (1, "part  cannot be restored: its content is incomplete\n")
    assert (gone.status, gone.out) == (1, "gone  skipped: the quarantined change is a removal\n")
    everything = present("fs", "discarded", ID, "--all")
    assert (everything.status, "gone" in everything.out) == (1, False)


def test_removals_alone_leave_nothing_to_restore(present: Ctl, node: ServedNode, tmp_path: Path) -> None:
    """--all ignores quarantined removals, so a log that contains nothing else leaves nothing to restore."""
    folder = tmp_path / "discarded" / ID
    folder.mkdir(parents=True)
    write_segment(folder / f"{1:020d}.log", START, records([rm("gone")]))
    row = {"time": 1.5, "id": ID, "revisions": [0, 0], "entries": 1, "file": str(folder)}
    node.backend.set_aside = [row | {"kind": "tail", "reason": "replaced"}]
    done = present("fs", "discarded", ID, "--all")
    assert (done.status, done.out) == (0, "nothing to restore\n")


def test_restores_missing_parent_directory(present: Ctl, aside: Path) -> None:
    """A missing parent directory is created."""
    assert present("fs", "discarded", ID, "--restore", "d/deep").out == "d/deep  restored\n"


def test_copies_to_local_directory(present: Ctl, aside: Path, tmp_path: Path) -> None:
    """Files are copied to a new directory and are private to the user."""
    target = tmp_path / "copy"
    told = present("fs", "discarded", ID, "--to", str(target), "--json").json
    assert told == {"id": ID, "directory": str(target), "files": 4, "incomplete": []}
    assert (target / "d" / "deep").read_bytes() == b"\0\xff"
    assert (target / "other").stat().st_mode & 0o777 == 0o600
    assert present("fs", "discarded", ID, "--to", str(target)).status == 6


def test_restore_stops_without_quorum(present: Ctl, aside: Path, node: ServedNode) -> None:
    """The command stops with one error instead of one per file."""
    node.backend.fail = NoQuorum("not quorate")
    refused = present("fs", "discarded", ID, "--all")
    assert refused.status == 4
    assert "0 of 5 entries were restored" in refused.err


@pytest.mark.parametrize(
    "words",
    [["--all"], [ID, "--restore"], [ID, "--all", "a"], [ID, "--all", "--to", "x"], [ID, "--overwrite"], [ID, "a", "b"]],
    ids=" ".join,
)
def test_conflicting_options(present: Ctl, aside: Path, words: list[Any]) -> None:
    """The command exits 2 and changes nothing."""
    assert present("fs", "discarded", *words).status == 2


@pytest.mark.parametrize(
    "path",
    [
        "priv/join-password",
        "priv/join-token/0123",
        "priv/joining/hp4",
        "priv/pve-root-ca.key",
        "pve-root-ca.pem",
        "nodes/n1/pve-ssl.key",
        "nodes/n1/pveproxy-ssl.pem",
        "nodes/n1/ssh_known_hosts",
        "nodes/n1/priv/anything",
        "priv/web/tokens/old",
        "priv/a-future-feature",
        "authkey.pub.old",
        "user.cfg",
        "corosync.conf.new",
    ],
)
def test_old_secrets_are_restored_only_by_name(path: str) -> None:
    """Used tokens, removed passwords and replaced authorities must not become valid again by accident."""
    assert "to restore it, name its path in the command" in exclusion_reason(path, [])
    assert not exclusion_reason(path, [path])
    assert exclusion_reason(path, ["", "priv", path.rpartition("/")[0]])


@pytest.mark.parametrize("path", ["priv", "nodes/n1/priv", "private", "storage.cfg", "nodes/n1/qemu-server/100.conf"])
def test_ordinary_files_need_no_name(path: str) -> None:
    assert not exclusion_reason(path, [])
