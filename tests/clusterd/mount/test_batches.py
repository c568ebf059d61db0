"""Small writes of concurrent programs share a transaction (clusterd/mount/batches.py)."""

from __future__ import annotations

import errno
import os
from typing import Any

import pytest

from cfs.limits import INLINE_BYTES, PATH_BYTES
from clusterd.mount.batches import MAX_WRITES, SMALL_BYTES
from clusterd.mount.events import Failure
from tests.cfs.building import mkdir, put, rm
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.test_filesystem import begun


def writing(store: Store, *paths: str) -> tuple[Mount, list[list[Any]]]:
    """Let one program for each path write the path into that file. The daemon does not answer yet."""
    mount = store.mount()
    mount.held = []
    return mount, [begun(mount, mount.save(pid, path, path.encode()), pid) for pid, path in enumerate(paths, 1)]


def sent(mount: Mount) -> list[list[str]]:
    return [[part["path"] for part in change.parts] for change in mount.held or ()]


def answer_all(mount: Mount) -> None:
    while mount.held:
        mount.answer(mount.held.pop(0))


def test_writes_that_wait_share_the_next_operation(store: Store) -> None:
    """The first write leaves at once. No close returns before the store has its content."""
    mount, ends = writing(store, "a", "b", "file")
    assert mount.held is not None
    assert sent(mount) == [["a"]]
    mount.answer(mount.held.pop())
    assert (sent(mount), ends) == ([["b", "file"]], [[None], [], []])
    mount.answer(mount.held.pop())
    assert ends == [[None]] * 3
    assert [store.files()[path] for path in ("a", "b", "file")] == [b"a", b"b", b"file"]


def test_a_refused_write_fails_alone(store: Store) -> None:
    store.done(mkdir("gone"))
    mount, ends = writing(store, "a", "b", "gone/c", "d")
    store.done(rm("gone"))
    answer_all(mount)
    assert [end and end.errno for (end,) in ends] == [None, None, errno.ENOENT, None]
    assert {"a", "b", "d"} <= store.files().keys()


@pytest.mark.parametrize("change", [put("file", b"theirs"), rm("file")])
def test_a_file_changes_while_its_write_waits(store: Store, change: Any) -> None:
    """The write is repeated, and does not wait for a further change of the tree."""
    mount, ends = writing(store, "a", "b", "file")
    store.done(change)
    answer_all(mount)
    assert (ends, store.files()["file"]) == ([[None]] * 3, b"file")


@pytest.mark.parametrize(("path", "size"), [("large", SMALL_BYTES + 1), ("corosync.conf", 1)])
def test_other_changes_neither_wait_nor_overtake(store: Store, path: str, size: int) -> None:
    mount, _ = writing(store, "a", "b")
    begun(mount, mount.save(9, path, bytes(size)), 9)
    assert sent(mount) == [["a"], ["b"], [path]]


def test_an_unknown_outcome_concerns_only_what_was_sent(store: Store) -> None:
    """A batch that may have been applied is not sent again, and the writes behind it do not wait as long again."""
    mount, ends = writing(store, "a", "b", "c")
    assert mount.held is not None
    mount.answer(mount.held.pop())
    ends.append(begun(mount, mount.save(9, "d", b"d"), 9))
    mount.system.on_changed(mount.held.pop().token, Failure(errno.ETIMEDOUT))
    mount.pump()
    assert [end and end.errno for (end,) in ends] == [None, errno.ETIMEDOUT, errno.ETIMEDOUT, errno.EROFS]
    assert mount.held == []


def overlapping(store: Store, size: int) -> tuple[Mount, list[Any]]:
    """Append to a file while an earlier append to it is part of a batch that the store will refuse."""
    store.done(mkdir("gone"))
    mount, _ = writing(store, "a")
    begun(mount, mount.save(7, "file", b"1", os.O_APPEND), 7)
    begun(mount, mount.save(8, "gone/c", b"c"), 8)
    store.done(rm("gone"))
    return mount, begun(mount, mount.save(9, "file", b"2" * size, os.O_APPEND), 9)


@pytest.mark.parametrize("size", [1, SMALL_BYTES + 1])
def test_a_refused_batch_keeps_the_order_of_a_file(store: Store, size: int) -> None:
    mount, ends = overlapping(store, size)
    answer_all(mount)
    assert (ends, store.files()["file"]) == ([None], b"old1" + b"2" * size)


def test_a_change_behind_a_batch_fails_without_a_cluster(store: Store) -> None:
    mount, ends = overlapping(store, SMALL_BYTES + 1)
    assert mount.held is not None
    mount.system.on_changed(mount.held.pop().token, Failure(errno.ETIMEDOUT))
    mount.pump()
    assert ([end.errno for end in ends], sent(mount)) == ([errno.EROFS], [["a"]])


def test_a_directory_is_renamed_after_the_batch_that_writes_to_it(store: Store) -> None:
    mount, _ = writing(store, "a", "b", "dir/inside")
    assert mount.held is not None
    begun(mount, mount.rename("dir", "moved"), 9)
    mount.answer(mount.held.pop(0))
    assert sent(mount) == [["b", "dir/inside"]]
    mount.answer(mount.held.pop())
    assert sent(mount) == [["dir"]]


def test_a_batch_fits_into_a_transaction(store: Store) -> None:
    mount, _ = writing(store, *map(str, range(MAX_WRITES + 2)))
    assert [len(paths) for paths in sent(mount)] == [1, MAX_WRITES]
    assert MAX_WRITES * (SMALL_BYTES + PATH_BYTES + 100) < INLINE_BYTES
