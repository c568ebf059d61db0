"""Tests which earlier versions of files are written to the tree, and that they never replace unseen changes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from cfs.log.dropped_tail import DiscardedEntry
from clusterd.admin.files.restore import Restoration, exclusion_reason
from clusterd.client import Client, NoQuorum
from clusterd.jobs.comparing import compare, current_entries
from tests.clusterd.conftest import ServedNode
from transport import errors


@pytest.fixture
def client(node: ServedNode) -> Iterator[Client]:
    """A client of a tree with the file `file` and the directory `dir`."""
    with Client(node.path) as client:
        client.put("file", b"new")
        client.mkdir("dir")
        yield client


def old_file(path: str, data: bytes = b"old") -> DiscardedEntry:
    return DiscardedEntry(path, "file", data, len(data), None, 1, 0)


def old_directory(path: str) -> DiscardedEntry:
    return DiscardedEntry(path, "dir", b"", 0, None, 1, 0)


def restore(client: Client, *chosen: DiscardedEntry, overwrite: bool = True) -> Restoration:
    done = Restoration(chosen, [], overwrite)
    done.run(client, current_entries(client))
    return done


def results(done: Restoration) -> list[tuple[str, int | None]]:
    return [(row["result"], row["revision"]) for row in done.rows]


@pytest.mark.parametrize("path", ["file", "created"])
def test_a_write_after_the_comparison_is_kept(client: Client, path: str) -> None:
    """The user has agreed to replace only the version that was compared."""
    current = current_entries(client)
    revision = client.put(path, b"newer")["revision"]
    done = Restoration([old_file(path)], [], overwrite=True)
    done.run(client, current)
    assert (results(done), done.status, client.cat(path)["data"]) == ([("other", revision)], 6, b"newer")


@pytest.mark.parametrize(
    ("kept", "overwrite", "result"),
    [
        (old_file("file"), False, "other"),
        (old_file("file", b"new"), True, "same"),
        (old_file("dir"), True, "other"),
        (old_directory("file"), True, "other"),
        (old_directory("dir"), True, "same"),
    ],
)
def test_only_a_different_file_is_replaced_and_only_on_request(
    client: Client, kept: DiscardedEntry, overwrite: bool, result: str
) -> None:
    before = current_entries(client)
    assert results(restore(client, kept, overwrite=overwrite)) == [(result, before[kept.path]["revision"])]
    assert current_entries(client) == before


def test_an_incomplete_file_never_replaces_a_whole_one(client: Client) -> None:
    done = restore(client, replace(old_file("file"), data=None))
    assert (results(done), done.status, client.cat("file")["data"]) == ([("incomplete", None)], 1, b"new")


def test_missing_parents_are_created(client: Client) -> None:
    assert restore(client, old_file("a/b/c"), old_directory("d/e")).status == 0
    assert (client.cat("a/b/c")["data"], client.stat("d/e")["type"]) == (b"old", "dir")


def test_a_refused_or_skipped_entry_does_not_stop_the_others(client: Client, node: ServedNode) -> None:
    node.backend.max_file_bytes = 3
    done = restore(client, replace(old_file("gone"), type="removed"), old_file("large", b"1234"), old_file("small"))
    assert ([row["result"] for row in done.rows], done.status) == (["refused", "restored"], 1)


def test_nothing_is_written_after_the_quorum_was_lost(client: Client, node: ServedNode) -> None:
    node.backend.fail = errors.NoQuorum("not quorate")
    with pytest.raises(NoQuorum, match="not quorate"):
        restore(client, old_file("a"), old_file("b"))
    assert current_entries(client).keys() == {"dir", "file"}


def test_a_quarantined_removal_differs_only_from_an_entry_that_exists(client: Client) -> None:
    removal = replace(old_file("file"), type="removed")
    assert [compare(client, removal, entry) for entry in (client.stat("file"), None)] == ["other", "same"]


def test_a_file_that_is_removed_during_the_comparison_is_missing(client: Client) -> None:
    entry = client.stat("file")
    client.remove("file")
    assert compare(client, old_file("file"), entry) == "missing"


@pytest.mark.parametrize("path", ["priv/lock/job", "priv/lease", "priv/lease/job"])
def test_an_old_lock_is_not_restored_even_by_name(path: str) -> None:
    assert exclusion_reason(path, [path])


@pytest.mark.parametrize("path", ["corosync.conf", "priv/leaving/n2", "priv/renaming", "nodes/n1/pve-ssl.pem"])
def test_old_records_of_the_cluster_are_restored_only_by_name(path: str) -> None:
    assert exclusion_reason(path, [path.rpartition("/")[0]])
    assert not exclusion_reason(path, [path])


@pytest.mark.parametrize("path", ["ha/maintenance", "ha/away/100", "nodes/n1/maintenance", "nodes/n1/sleep"])
def test_planned_work_of_the_past_does_not_begin_again(path: str) -> None:
    """The first file would suspend all fencing for as long as a day."""
    assert exclusion_reason(path, [path])
