"""Temporary files that stay on their node until they are renamed (docs/reference/guarantees.md, M2)."""

from __future__ import annotations

import errno
import os
from dataclasses import replace

import pytest

from cfs.tree.operations import Kind
from cfs.tree.state import TreeState
from clusterd.mount.drafts import MAX_BYTES, MAX_DRAFTS
from clusterd.mount.events import Failure
from tests.cfs.building import mkdir, op, put, rm
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.kernel_model import NOW, File
from tests.clusterd.mount.test_filesystem import ME, OTHER, begun, refused

DRAFT = f"file.tmp.{ME}"
NEW = os.O_WRONLY | os.O_CREAT | os.O_EXCL


def draft(mount: Mount, data: bytes = b"new", path: str = DRAFT) -> Mount:
    """Create, write and close a temporary file."""
    mount.run(ME, mount.save(ME, path, data, os.O_EXCL))
    return mount


def open_draft(mount: Mount, path: str = DRAFT) -> File:
    """Create a temporary file and write to it."""
    file = mount.run(ME, mount.open(ME, path, NEW))
    mount.run(ME, mount.write(file, b"new"))
    return file


def set_quorum(store: Store, quorate: bool) -> None:
    store.writable = quorate
    store.update_mounts()


def limit(store: Store, **values: int) -> None:
    store.done(op(Kind.SET_LIMITS, data=replace(store.state.limits, **values).encode()))


# --- the usual way ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("first", [False, True])
def test_replacing_a_file_is_one_operation(store: Store, first: bool) -> None:
    """Only the rename reaches the store, and waits for it. Watchers see the file created and renamed."""
    mount, other, before = store.mount(), store.mount(), store.state.revision
    mount.held = []
    inode = draft(mount).run(ME, mount.stat(DRAFT)).ino
    ends = begun(mount, mount.rename(DRAFT, "file"))
    assert (len(mount.held), ends) == (1, [])
    mount.answer(mount.held[0], first)
    assert (len(mount.held), ends) == (1, [None])
    assert [(one.op, one.path) for one in store.state.changes_since(before)] == [("put", DRAFT), ("mv", DRAFT)]
    for each in (mount, other):
        assert each.run(ME, each.content(ME, "file")) == b"new"
        assert DRAFT not in each.run(ME, each.names(""))
    assert mount.run(ME, mount.stat("file")).ino == inode
    mount.wait(10)
    assert (len(mount.held), mount.timers, mount.log) == (1, 0, [])


def test_a_draft_is_a_file_on_its_node_only(store: Store) -> None:
    """Other programs of the node can list, read and append to it, even after the kernel has forgotten it."""
    mount, other = store.mount(), store.mount()
    mount.run(OTHER, mount.names(""))
    draft(mount).forget_all()
    assert DRAFT in mount.run(OTHER, mount.names(""))
    assert refused(lambda: mount.run(ME, mount.open(ME, DRAFT, NEW))) == "EEXIST"
    mount.run(OTHER, mount.save(OTHER, DRAFT, b"er", os.O_APPEND))
    assert mount.run(OTHER, mount.content(OTHER, DRAFT)) == b"newer"
    assert mount.run(OTHER, mount.stat(DRAFT)).mtime == NOW
    assert refused(lambda: other.run(ME, other.stat(DRAFT))) == "ENOENT"


def test_a_removed_draft_never_reaches_the_store(store: Store) -> None:
    mount, before = draft(store.mount()), store.state.revision
    mount.run(ME, mount.unlink(DRAFT))
    mount.wait()
    assert store.state.revision == before
    assert refused(lambda: mount.run(ME, mount.stat(DRAFT))) == "ENOENT"


def test_the_time_that_was_set_survives_the_rename(store: Store) -> None:
    """rsync -a sets the time before it renames."""
    mount = draft(store.mount())
    mount.run(ME, mount.utime(DRAFT, 77))
    mount.run(ME, mount.rename(DRAFT, "file"))
    assert store.state.stat("file").mtime == 77


def test_the_replaced_file_stays_with_its_programs(store: Store) -> None:
    """A reader keeps the old content, and what a writer of the old file writes does not reach the new one."""
    mount = store.mount()
    writer = mount.run(OTHER, mount.open(OTHER, "file", os.O_WRONLY))
    reader = mount.run(OTHER, mount.open(OTHER, "file"))
    draft(mount).run(ME, mount.rename(DRAFT, "file"))
    mount.run(OTHER, mount.write(writer, b"X"))
    mount.run(OTHER, mount.close(OTHER, writer))
    assert (mount.run(OTHER, mount.read(reader)), store.files()["file"]) == (b"old", b"new")


@pytest.mark.parametrize("renamed", [False, True])
@pytest.mark.parametrize("during", [False, True])
def test_an_open_draft_continues_as_a_file(store: Store, renamed: bool, during: bool) -> None:
    """Writes reach the file if the program closes it after its draft has been renamed or saved, or meanwhile."""
    mount = store.mount()
    file = open_draft(mount)
    mount.held = []
    begun(mount, mount.rename(DRAFT, "file"), OTHER) if renamed else mount.wait()
    if not during:
        mount.answer(mount.held.pop())
    mount.run(ME, mount.write(file, b"er", 3))
    ends = begun(mount, mount.close(ME, file))
    while mount.held:
        assert ends == []
        mount.answer(mount.held.pop())
    assert ends == [None]
    assert store.files() == {"file": b"old", "dir/inside": b"inside"} | {"file" if renamed else DRAFT: b"newer"}


def test_a_refused_rename_keeps_the_draft(store: Store) -> None:
    """The cluster still decides the new name: a guest's number cannot be taken twice."""
    store.done(*map(mkdir, ("nodes", "nodes/a", "nodes/a/lxc", "nodes/b", "nodes/b/lxc")))
    mount, other = draft(store.mount(), b"mine"), draft(store.mount(), b"theirs")
    other.run(ME, other.rename(DRAFT, "nodes/b/lxc/100.conf"))
    assert refused(lambda: mount.run(ME, mount.rename(DRAFT, "nodes/a/lxc/100.conf"))) == "EEXIST"
    assert mount.run(ME, mount.content(ME, DRAFT)) == b"mine"


# --- saving -----------------------------------------------------------------------------------------------------------


def test_a_draft_that_is_not_renamed_is_saved(store: Store) -> None:
    """It has at least one interval for its rename, and at most two."""
    mount = draft(store.mount())
    mount.wait(1)
    assert DRAFT not in store.files()
    mount.wait(1)
    assert store.files()[DRAFT] == b"new"


def test_a_rename_waits_for_the_save_in_progress(store: Store) -> None:
    mount = draft(store.mount())
    mount.held = []
    mount.wait()
    ends = begun(mount, mount.rename(DRAFT, "file"))
    for _ in range(2):
        (change,) = mount.held
        mount.held.clear()
        mount.answer(change)
    assert (ends, store.files()) == ([None], {"file": b"new", "dir/inside": b"inside"})


def test_fsync_makes_a_draft_durable(store: Store) -> None:
    mount = store.mount()
    file = open_draft(mount)
    mount.held = []
    ends = begun(mount, mount.fsync(file))
    assert ends == []
    mount.answer(mount.held.pop())
    assert (ends, mount.held, store.files()[DRAFT]) == ([None], [], b"new")


def test_fsync_of_the_directory_saves_its_drafts(store: Store) -> None:
    mount = draft(draft(store.mount()), path=f"dir/{DRAFT}")
    mount.run(ME, mount.sync_directory("dir"))
    assert (f"dir/{DRAFT}" in store.files(), DRAFT in store.files()) == (True, False)


def test_a_large_file_is_durable_when_it_is_closed(store: Store) -> None:
    draft(store.mount(), bytes(MAX_BYTES + 1))
    assert store.files()[DRAFT] == bytes(MAX_BYTES + 1)


def test_drafts_are_limited(store: Store) -> None:
    mount = store.mount()
    for number in range(MAX_DRAFTS + 1):
        draft(mount, path=f"{number}.tmp.{ME}")
    assert [path for path in store.files() if ".tmp." in path] == [f"{MAX_DRAFTS}.tmp.{ME}"]


def test_a_directory_takes_its_drafts_into_account(store: Store) -> None:
    """A directory with a draft is not empty."""
    store.done(mkdir("empty"))
    mount = draft(store.mount(), path=f"empty/{DRAFT}")
    assert refused(lambda: mount.run(ME, mount.rmdir("empty"))) == "ENOTEMPTY"


def test_no_draft_is_created_in_a_directory_that_is_being_renamed(store: Store) -> None:
    """The draft would stay behind at the old path."""
    store.done(mkdir("empty"))
    mount = store.mount()
    mount.held = []
    begun(mount, mount.rename("empty", "moved"), OTHER)
    assert begun(mount, mount.open(ME, f"empty/{DRAFT}", NEW)) == []


def test_a_file_renamed_over_a_draft_replaces_it(store: Store) -> None:
    mount = draft(store.mount())
    mount.run(ME, mount.rename("file", DRAFT))
    mount.wait()
    assert mount.run(ME, mount.content(ME, DRAFT)) == store.files()[DRAFT] == b"old"


def test_a_new_configuration_is_in_the_store_before_its_rename(store: Store) -> None:
    """The daemon recognizes a refused join by a plain rename (clusterd/server/handlers/foreign_joins.py)."""
    mount = draft(store.mount())
    mount.held = []
    begun(mount, mount.rename(DRAFT, "corosync.conf"))
    mount.answer(mount.held[0])
    assert [[part["op"] for part in change.parts] for change in mount.held] == [["put"], ["mv"]]


def test_a_store_without_transactions_has_no_drafts() -> None:
    store = Store()
    store.state = TreeState()
    draft(store.mount())
    assert store.files()[DRAFT] == b"new"


# --- faults -----------------------------------------------------------------------------------------------------------


def test_a_crash_loses_the_draft_and_nothing_else(store: Store) -> None:
    store.mounts.remove(draft(store.mount()))
    mount = store.mount()
    assert refused(lambda: mount.run(ME, mount.rename(DRAFT, "file"))) == "ENOENT"
    assert store.files() == {"file": b"old", "dir/inside": b"inside"}


def test_without_quorum_the_rename_fails_and_the_draft_waits(store: Store) -> None:
    """The draft can still be read, is logged once, and is saved when quorum returns."""
    mount = draft(store.mount())
    set_quorum(store, False)
    assert refused(lambda: mount.run(ME, mount.rename(DRAFT, "file"))) == "EROFS"
    assert refused(lambda: draft(mount, path=f"other.tmp.{ME}")) == "EROFS"
    mount.wait(5)
    assert mount.run(ME, mount.content(ME, DRAFT)) == b"new"
    assert mount.log == [
        f"{DRAFT}: temporary file exists only on this node until it can be saved: Read-only file system"
    ]
    set_quorum(store, True)
    mount.wait(1)
    assert (store.files()[DRAFT], store.files()["file"]) == (b"new", b"old")


def test_close_without_quorum_fails(store: Store) -> None:
    mount = store.mount()
    file = open_draft(mount)
    set_quorum(store, False)
    assert refused(lambda: mount.run(ME, mount.close(ME, file))) == "EROFS"


@pytest.mark.parametrize("known", [False, True])
def test_two_nodes_with_the_same_name_each_rename_their_own(store: Store, known: bool) -> None:
    """A process id is unique on one node only. known: the mount has seen the other file before the rename."""
    mount, other = draft(store.mount(), b"mine"), draft(store.mount(), b"theirs")
    mount.behind = not known
    other.wait()
    ends = begun(mount, mount.rename(DRAFT, "file"))
    mount.connect()
    assert ends == [None]
    assert store.files() == {"file": b"mine", DRAFT: b"theirs", "dir/inside": b"inside"}
    assert mount.run(ME, mount.content(ME, DRAFT)) == b"theirs"


def test_calls_that_must_save_a_draft_fail_while_its_name_is_taken(store: Store) -> None:
    store.done(mkdir("empty"))
    mount, path = store.mount(), f"empty/{DRAFT}"
    file = mount.run(ME, mount.open(ME, path, NEW))
    store.done(put(path, b"theirs"))
    assert refused(lambda: mount.run(ME, mount.rename(path, "corosync.conf"))) == "EEXIST"
    assert refused(lambda: mount.run(ME, mount.rename("empty", "moved"))) == "EEXIST"
    mount.run(ME, mount.write(file, bytes(MAX_BYTES + 1)))
    assert refused(lambda: mount.run(ME, mount.close(ME, file))) == "EEXIST"
    assert store.files()[path] == b"theirs"


@pytest.mark.parametrize("known", [False, True])
def test_a_draft_whose_name_is_taken_waits_for_it(store: Store, known: bool) -> None:
    """Neither file replaces the other, and fsync reports that the draft is not durable."""
    mount = store.mount()
    file = open_draft(mount)
    mount.behind = not known
    store.done(put(DRAFT, b"theirs"))
    ends = begun(mount, mount.fsync(file))
    mount.connect()
    mount.wait(5)
    assert [end.errno for end in ends] == [errno.EEXIST]
    assert (store.files()[DRAFT], mount.run(ME, mount.content(ME, DRAFT))) == (b"theirs", b"new")
    store.done(rm(DRAFT))
    mount.wait(1)
    assert store.files()[DRAFT] == b"new"


def test_a_draft_is_lost_with_its_directory(store: Store) -> None:
    """The log says so, and a program that has it open gets an error."""
    store.done(mkdir("empty"))
    mount = store.mount()
    file = open_draft(mount, f"empty/{DRAFT}")
    store.done(rm("empty"))
    mount.wait()
    assert mount.log == [f"empty/{DRAFT}: temporary file lost: No such file or directory"]
    assert refused(lambda: mount.run(ME, mount.close(ME, file))) == "EIO"


@pytest.mark.parametrize("renamed", [False, True])
def test_an_unknown_outcome_ends_the_draft(store: Store, renamed: bool) -> None:
    """The store may have the file, so it is not sent again. Calls that have waited get an error."""
    mount = store.mount()
    file = open_draft(mount)
    mount.held = []
    begun(mount, mount.rename(DRAFT, "file"), OTHER) if renamed else mount.wait()
    mount.run(ME, mount.write(file, b"er", 3))
    ends = begun(mount, mount.close(ME, file))
    mount.system.on_changed(mount.held.pop().token, Failure(errno.ETIMEDOUT))
    mount.pump()
    mount.wait()
    assert ([end.errno for end in ends], mount.held) == ([errno.EIO], [])
    assert mount.log == [
        f"{DRAFT}: temporary file may be lost: the cluster did not respond",
        f"{DRAFT}: write not saved: Input/output error",
    ]


def test_writes_fail_if_the_saved_draft_cannot_be_shown(store: Store) -> None:
    """The daemon dies between its answer and the new tree. The file must not be mistaken for a removed one."""
    mount = store.mount()
    file = open_draft(mount)
    mount.behind = True
    mount.wait()
    mount.disconnect()
    mount.system.on_long_absence()
    assert refused(lambda: mount.run(ME, mount.close(ME, file))) == "EIO"


def test_close_reports_a_full_tree(store: Store) -> None:
    limit(store, total_bytes=20)
    assert refused(lambda: draft(store.mount(), bytes(30))) == "ENOSPC"


def test_a_tree_that_fills_up_refuses_the_rename(store: Store) -> None:
    """The draft waits for space without sending further operations."""
    mount = draft(store.mount())
    limit(store, entries=len(store.state.all_entries()))
    assert refused(lambda: mount.run(ME, mount.rename(DRAFT, "file"))) == "ENOSPC"
    mount.wait()
    index = store.state.index
    mount.wait(5)
    assert store.state.index == index
    store.done(rm("file"))
    mount.wait(1)
    assert store.files()[DRAFT] == b"new"


# --- locks ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("access", [os.O_WRONLY, os.O_RDWR])
@pytest.mark.parametrize(
    "name",
    [
        "file.lock",
        "file.new",
        "file.tmp",
        "file.tmp.1",
        ".file.swp",
        ".job.active",
        "tmplockfile",
        f"priv/lock/{DRAFT}",
    ],
)
def test_two_nodes_never_both_create_a_lock_file(store: Store, name: str, access: int) -> None:
    """The cluster decides O_EXCL, even if neither mount has seen the other's file."""
    store.done(mkdir("priv"), mkdir("priv/lock"))
    mounts = store.mount(), store.mount()
    for mount in mounts:
        mount.behind = True
    ends = [begun(mount, mount.open(ME, name, access | os.O_CREAT | os.O_EXCL)) for mount in mounts]
    for mount in mounts:
        mount.connect()
    assert isinstance(ends[0][0], File)
    assert ends[1][0].errno == errno.EEXIST
