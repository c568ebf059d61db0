"""Tests `fs log`, `fs diff` and `fs restore`."""

from __future__ import annotations

import pytest

from tests.clusterd.cli.conftest import Ctl


@pytest.fixture
def past(ctl: Ctl) -> Ctl:
    """A tree in which `d/a` was changed, and `d` was removed."""
    for words, data in (
        (("mkdir", "d"), b""),
        (("put", "d/a"), b"one\ntwo\n"),
        (("put", "d/a"), b"one\n2"),
        (("put", "raw"), b"\xff"),
        (("rm", "-r", "d"), b""),
    ):
        assert ctl("fs", *words, stdin=data).status == 0
    return ctl


def test_the_log_names_node_and_operation(past: Ctl) -> None:
    """The latest change comes first. A limit and missing changes are mentioned."""
    rows = past("fs", "log", "/d/", "--json").json["changes"]
    assert [(row["revision"], row["op"], row["node"]) for row in rows] == [
        (5, "rm", "n1"), (3, "put", "n1"), (2, "put", "n1"), (1, "mkdir", "n1")
    ]  # fmt: skip
    shown = past("fs", "log").out
    assert max(map(len, shown.splitlines())) <= 80
    assert shown.endswith("changes may be missing\n")
    assert "to see them, add --limit" in past("fs", "log", "--limit", "2").out
    assert past("fs", "log", "nothing").status == 7


def test_differences_are_shown_as_a_unified_diff(past: Ctl) -> None:
    """Without a revision, the latest change is shown. The output works as a patch."""
    latest = past("fs", "diff", "d").out
    assert latest == (
        "--- d/a\trevision 4\n+++ /dev/null\tnow\n@@ -1,2 +0,0 @@\n-one\n-2\n\\ No newline at end of file\n"
    )
    assert "-two\n+2\n" in past("fs", "diff", "d/a", "--revision", "2", "--to", "3").out
    assert past("fs", "diff", "raw").out == "Binary file raw differs: missing, 1 bytes\n"
    assert past("fs", "diff", "raw", "--revision", "4").out == "no differences\n"
    assert past("fs", "diff", "nothing").status == 7
    assert past("fs", "diff", "raw", "--to", "4").status == 2


def test_a_removed_directory_comes_back(past: Ctl) -> None:
    """Each file is written as a new revision. Repeating the command changes nothing."""
    first = past("fs", "restore", "d", "--revision", "2", "--json")
    assert [(row["path"], row["result"]) for row in first.json["entries"]] == [("d", "restored"), ("d/a", "restored")]
    assert past("fs", "cat", "d/a").out == "one\ntwo\n"
    assert past("fs", "restore", "d", "--revision", "2").out == "2 of 2 were already in /etc/pve\n"
    assert past("fs", "restore", "d/a", "--revision", "3").out == "d/a  restored\n"
    assert past("fs", "cat", "d/a").out == "one\n2"
    assert past("fs", "restore", "nothing", "--revision", "3").status == 7


@pytest.mark.parametrize("path", ["d", "d/a"])
def test_a_deleted_entry_needs_no_revision(past: Ctl, path: str) -> None:
    """Its last version returns, also if it was deleted with its directory."""
    assert past("fs", "put", "later").status == 0
    assert past("fs", "restore", path, "--json").json["revision"] == 4
    assert past("fs", "cat", "d/a").out == "one\n2"


@pytest.mark.parametrize(("path", "status"), [("moved", 2), ("raw", 2), ("/", 2), ("nothing", 7)])
def test_without_a_revision_only_a_deletion_is_undone(past: Ctl, path: str, status: int) -> None:
    """The command never guesses which version should replace a present one."""
    before = past("fs", "mv", "raw", "moved", "--json").json["revision"]
    assert past("fs", "restore", path).status == status
    assert past("fs", "ls", "--json").json["revision"] == before
