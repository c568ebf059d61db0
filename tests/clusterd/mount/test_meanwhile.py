"""Changes that other programs and nodes make to a file while a program uses it."""

from __future__ import annotations

import errno
import os
from typing import Any

import pytest

from clusterd.control.tree_steps import mark_of, step
from clusterd.mount.events import Failure
from clusterd.mount.fuse import requests
from clusterd.mount.fuse.replies import Opened
from clusterd.server.handlers.tree_stream import events
from tests.cfs.building import mkdir, mv, put, rm
from tests.clusterd.mount.daemon import Store
from tests.clusterd.mount.kernel_model import ENTRY, Ask, Call
from tests.clusterd.mount.test_filesystem import ME, OTHER, begun, refused

NEW = os.O_CREAT | os.O_TRUNC | os.O_WRONLY


def test_a_renamed_file_whose_old_name_is_used_again(store: Store) -> None:
    """A retired node leads to its file's new name, not to the new file at the old name."""
    mount = store.mount()
    reader = mount.run(ME, mount.open(ME, "file"))
    store.done(put("file", b"newer"))
    mount.run(OTHER, mount.rename("file", "moved"))
    mount.run(OTHER, mount.save(OTHER, "file", b"another"))
    assert mount.run(OTHER, mount.content(OTHER, "moved")) == b"newer"
    mount.run(ME, mount.close(ME, reader))

    def cut(fresh: bool) -> Call[None]:  # truncate(2)
        inode = yield from mount._walk("moved", fresh)
        yield Ask(inode.node, requests.SetAttributes(size=1))

    mount.run(OTHER, mount._again(cut))
    assert store.files() == {"moved": b"n", "file": b"another", "dir/inside": b"inside"}


def test_a_name_used_again_before_its_rename_is_shown(store: Store) -> None:
    mount = store.mount()
    mount.run(ME, mount.stat("file"))
    mount.held, mount.behind = [], True
    ends = begun(mount, mount.rename("file", "moved"))
    mount.answer(mount.held[0])
    store.done(put("file", b"another"))
    mount.connect()
    assert (ends, mount.run(ME, mount.content(ME, "moved"))) == ([None], b"old")


def test_a_rename_that_another_node_made_first(store: Store) -> None:
    """A directory that another machine renamed first gets a new FUSE node, because the kernel still has the old one."""
    mount = store.mount()
    store.done(mkdir("one"))
    before = mount.run(ME, mount.stat("one")).node
    mount.held = []
    ends = begun(mount, mount.rename("one", "other"))
    store.done(mv("one", "other"))
    mount.answer(mount.held.pop())
    assert ends[0].errno == errno.ENOENT
    assert mount.run(OTHER, mount.stat("other")).node != before


@pytest.mark.parametrize("listed", [False, True])
def test_a_directory_below_one_that_was_made_anew(store: Store, listed: bool) -> None:
    """A directory in both a retired directory and its successor has two nodes. A single one would cause ESTALE."""
    mount = store.mount()
    store.done(mkdir("dir/below"))
    old = mount.run(ME, mount.opendir("dir"))
    old[0].open += 1  # keeps the kernel from forgetting it
    store.done(rm("dir", recursive=True), mkdir("dir"), mkdir("dir/below"))
    now = mount.run(OTHER, mount._walk("dir/below", True)).node

    def found() -> Call[int]:
        if listed:
            yield from mount.readdir(*old)
            return mount._names[old[0].node, "below"]
        return ENTRY.unpack_from((yield Ask(old[0].node, requests.Lookup(b"below"))))[0]

    assert mount.run(ME, found()) != now


def test_a_directory_that_another_node_made_first_leaves_nothing_behind(store: Store) -> None:
    """A mkdir that fails with EEXIST leaves no node behind, because the kernel would never forget it."""
    mount = store.mount()
    mount.held = []
    made = begun(mount, mount.mkdir("made"))
    store.done(mkdir("made"))
    before = len(mount.system._core.nodes)
    mount.answer(mount.held.pop())
    assert ([one.errno for one in made], len(mount.system._core.nodes)) == ([errno.EEXIST], before)


def test_two_directories_that_were_made_anew(store: Store) -> None:
    """A file can be renamed between two directories that were both removed and created again."""
    mount = store.mount()
    store.done(mkdir("other"))
    assert (mount.run(ME, mount.names("dir")), mount.run(ME, mount.names("other"))) == (["inside"], [])
    for name in ("dir", "other"):
        store.done(rm(name, recursive=True), mkdir(name))
    mount.run(ME, mount.mkdir("dir/one"))
    mount.run(ME, mount.mkdir("other/one"))
    mount.run(ME, mount.rename("dir/one", "other/two"))
    assert mount.run(ME, mount.names("other")) == ["one", "two"]


def test_two_files_that_became_directories(store: Store) -> None:
    """A directory that replaces a file of the same name gets a new node."""
    mount = store.mount()
    store.done(put("other", b""))
    mount.run(ME, mount.stat("file"))
    mount.run(ME, mount.stat("other"))
    for name in ("file", "other"):
        store.done(rm(name), mkdir(name))
    assert mount.run(ME, mount.stat("file")).directory
    assert mount.run(ME, mount.stat("other")).directory


def test_debug_messages_while_the_daemon_is_away(store: Store) -> None:
    """Without a daemon, opening `.debug` for writing fails, because shells ignore later errors."""
    mount = store.mount()
    mount.run(ME, mount.stat(".debug"))
    mount.disconnect()
    assert refused(lambda: mount.run(ME, mount.open(ME, ".debug", os.O_WRONLY))) == "EROFS"


def test_only_waiting_for_an_old_history_ends_early(store: Store) -> None:
    """Only calls that wait for a revision of an old history end early."""
    mount = store.mount()
    mount.behind = True
    old = begun(mount, mount.save(ME, "file", b"one"))
    token = mount.system.new_token()
    new = begun(mount, mount.save(OTHER, "dir/inside", b"two"), OTHER)
    mount.system.stop_waiting(token)
    mount.pump()
    assert (old, new) == ([None], [])
    mount.connect()
    assert new == [None]


def test_a_new_file_that_gets_its_name_before_this_node_shows_it(store: Store) -> None:
    """A new file can be renamed before the tree shows it."""
    mount = store.mount()
    mount.behind = True
    for call in (mount.save(ME, "new", b"text"), mount.rename("new", "file")):
        ends = begun(mount, call)
        mount.system.stop_waiting()
        mount.pump()
        assert ends == [None]
    mount.connect()
    assert mount.run(OTHER, mount.content(OTHER, "file")) == b"text"


def test_page_cache_is_not_used_before_a_stale_writer_returns(store: Store) -> None:
    """If a thread must look up a path again, all reads of that path bypass the page cache until the thread opens it."""
    mount = store.mount()
    first = mount.run(5, mount.open(5, "file"))
    store.done(put("file", b"newer"))

    def notify(pid: int) -> None:
        with pytest.raises(OSError, match="Stale"):
            mount.run(pid, asked(first.inode.node))

    def asked(node: int) -> Call[bytes]:
        return (yield Ask(node, requests.GetAttributes(None)))

    notify(ME)
    notify(8)  # and one that only reads
    mount.forget_all()
    for pid in (8, OTHER):
        reader = mount.run(pid, mount.open(pid, "file"))
        assert reader.how & Opened.DIRECT_IO
    mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))
    assert mount.run(OTHER, mount.read(reader)) == b"newer"


def test_a_private_mapping_of_an_old_version(store: Store) -> None:
    """Later readers do not see pages that were cached by a private mapping of an old version."""
    mount = store.mount()
    writer = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))
    mount.run(ME, mount.write(writer, b"new"))
    reader = mount.run(OTHER, mount.open(OTHER, "file"))
    mount.run(ME, mount.close(ME, writer))
    assert mount.run(ME, mount.content(ME, "file")) == b"new"
    reader.how, reader.inode.pages = Opened(0), {}  # mmap(MAP_PRIVATE) empties the page cache, then reads through it
    assert mount.run(OTHER, mount.read(reader)) == b"old"
    mount.run(OTHER, mount.close(OTHER, reader))
    assert mount.run(ME, mount.content(ME, "file")) == b"new"


def test_a_file_that_grew_and_is_replaced(store: Store) -> None:
    """A file that was extended and then replaced is read as the new version, not as a part of the old one."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file"))
    mount.run(ME, mount.read(file))
    mount.notices = []
    store.done(put("file", b"older"))
    mount.run(ME, mount.close(ME, file))
    store.done(put("file", b"new!"))
    assert mount.run(OTHER, mount.content(OTHER, "file")) == b"new!"


def test_a_rename_over_a_new_file_that_fails(store: Store) -> None:
    """A failed rename over a new file does not lose that file's content."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "new", NEW))
    mount.run(ME, mount.write(file, b"text"))
    mount.held = []
    ends = begun(mount, mount.rename("file", "new"), OTHER)
    mount.system.on_changed(mount.held.pop().token, Failure(errno.EROFS))
    mount.pump()
    assert ends[0].errno == errno.EROFS
    mount.held = None
    mount.run(ME, mount.close(ME, file))
    assert store.files()["new"] == b"text"


def test_a_new_file_removed_while_it_is_committed(store: Store) -> None:
    mount = store.mount()
    mount.held = []
    saved, removed = begun(mount, mount.save(ME, "new", b"text")), begun(mount, mount.unlink("new"), OTHER)
    while mount.held:
        mount.answer(mount.held.pop(0))
    assert (saved, removed, "new" in store.files()) == ([None], [None], False)


@pytest.mark.parametrize(
    ("change", "left"), [(rm("file"), {"file": b"new"}), (mv("file", "moved"), {"moved": b"old", "file": b"new"})]
)
def test_a_save_under_way_when_the_file_goes(store: Store, change: Any, left: dict[str, bytes]) -> None:
    """A whole file is saved under its name even if another node removes or renames the old one."""
    mount = store.mount()
    mount.held = []
    saved = begun(mount, mount.save(ME, "file", b"new"))
    store.done(change)
    while mount.held:
        mount.answer(mount.held.pop(0))
    assert (saved, store.files()) == ([None], {"dir/inside": b"inside", **left})


@pytest.mark.parametrize("first", [False, True])
@pytest.mark.parametrize(
    ("change", "left"), [(rm("file"), {"file": b"new"}), (mv("file", "moved"), {"moved": b"oldnew"})]
)
def test_an_append_under_way_when_the_file_goes(store: Store, change: Any, left: dict[str, bytes], first: bool) -> None:
    """Appended data is kept if another node removes or renames the file, whatever the order of events."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_APPEND))
    mount.run(ME, mount.write(file, b"new"))
    mount.held, mount.behind = [], first
    saved = begun(mount, mount.close(ME, file))
    store.done(change)
    mount.answer(mount.held.pop(0))
    mount.connect()
    while mount.held:
        mount.answer(mount.held.pop(0))
    assert (saved, store.files()) == ([None], {"dir/inside": b"inside", **left})


def test_a_part_written_when_the_file_goes(store: Store) -> None:
    """A partial write to a file that another node removes is dropped."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY))
    mount.run(ME, mount.write(file, b"new"))
    mount.held = []
    saved = begun(mount, mount.close(ME, file))
    store.done(rm("file"))
    while mount.held:
        mount.answer(mount.held.pop(0))
    assert (saved, store.files()) == ([None], {"dir/inside": b"inside"})


@pytest.mark.parametrize("first", [False, True])
def test_a_new_file_under_way_when_its_directory_is_renamed(store: Store, first: bool) -> None:
    """A new file follows its directory when another node renames that directory."""
    mount = store.mount()
    store.done(mkdir("one"))
    file = mount.run(ME, mount.open(ME, "one/new", NEW))
    mount.run(ME, mount.write(file, b"text"))
    mount.held, mount.behind = [], first
    saved = begun(mount, mount.close(ME, file))
    store.done(mv("one", "other"))
    mount.answer(mount.held.pop(0))
    mount.connect()
    while mount.held:
        mount.answer(mount.held.pop(0))
    assert (saved, store.files()["other/new"]) == ([None], b"text")
    mount.held = None
    assert mount.run(OTHER, mount.content(OTHER, "other/new")) == b"text"


def test_new_file_that_followed_its_directory_frees_its_old_path(store: Store) -> None:
    """A new file that has moved with its directory frees its old path. Once removed, the file does not reappear."""
    mount = store.mount()
    store.done(mkdir("one"))
    file = mount.run(ME, mount.open(ME, "one/new", NEW | os.O_APPEND))
    mount.run(ME, mount.write(file, b"text"))
    store.done(mv("one", "other"))
    mount.run(ME, mount.fsync(file))
    store.done(mkdir("one"))
    assert (store.files()["other/new"], mount.run(OTHER, mount.names("one"))) == (b"text", [])
    mount.run(OTHER, mount.unlink("other/new"))
    mount.run(ME, mount.write(file, b"more"))
    mount.run(ME, mount.close(ME, file))
    assert "other/new" not in store.files()


def test_a_save_under_way_when_the_directory_goes(store: Store) -> None:
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "dir/new", NEW))
    mount.run(ME, mount.write(file, b"text"))
    mount.held = []
    saved = begun(mount, mount.close(ME, file))
    store.done(rm("dir", recursive=True))
    mount.answer(mount.held.pop(0))
    assert ([one.errno for one in saved], mount.held) == ([errno.ENOENT], [])


def test_a_save_under_way_when_a_program_of_this_node_removes_the_file(store: Store) -> None:
    """Writes to a file that a program on this node removes are dropped, as on a local disk."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))
    mount.run(ME, mount.write(file, b"new"))
    mount.held = []
    removed, saved = begun(mount, mount.unlink("file"), OTHER), begun(mount, mount.close(ME, file))
    while mount.held:
        mount.answer(mount.held.pop(0))
    assert (removed, saved, store.files()) == ([None], [None], {"dir/inside": b"inside"})


@pytest.mark.parametrize(("flags", "left"), [(os.O_TRUNC, b"new"), (os.O_APPEND, b"newernew")])
def test_a_file_opened_before_this_node_knows_that_it_was_replaced(store: Store, flags: int, left: bytes) -> None:
    """A write is kept if the file was opened after its replacement, but before this node showed the new file."""
    mount = store.mount()
    mount.behind = True
    store.done(rm("file"), put("file", b"newer"))
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | flags))
    mount.run(ME, mount.write(file, b"new"))
    mount.connect()
    mount.run(ME, mount.close(ME, file))
    assert store.files()["file"] == left


def test_a_file_appended_to_before_this_node_knows_that_it_is_gone(store: Store) -> None:
    mount = store.mount()
    mount.behind = True
    store.done(rm("file"))
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_APPEND))
    mount.run(ME, mount.write(file, b"new"))
    mount.connect()
    mount.run(ME, mount.close(ME, file))
    assert store.files()["file"] == b"new"


def test_a_new_file_removed_before_this_node_has_shown_it(store: Store) -> None:
    """After a write to a new file that another node has removed, close fails with ENOENT."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "new", NEW))
    mount.run(ME, mount.write(file, b"text"))
    mount.held, mount.behind = [], True
    synced = begun(mount, mount.fsync(file))
    mount.answer(mount.held.pop())
    mount.disconnect()
    mount.system.on_long_absence()
    mount.pump()
    store.done(rm("new"))
    mount.connect()
    mount.run(ME, mount.write(file, b"more"))
    closed = begun(mount, mount.close(ME, file))
    mount.answer(mount.held.pop())
    assert (synced, [one.errno for one in closed], mount.held) == ([None], [errno.ENOENT], [])


def test_two_nodes_make_the_same_new_file(store: Store) -> None:
    """If two nodes create the same file and one renames it, both contents are kept."""
    one, other = store.mount(), store.mount()
    file = one.run(ME, one.open(ME, "conf.tmp", NEW))
    one.run(ME, one.write(file, b"mine"))
    other.run(ME, other.save(ME, "conf.tmp", b"theirs"))
    other.run(ME, other.rename("conf.tmp", "conf"))
    one.run(ME, one.close(ME, file))
    assert (store.files()["conf"], store.files()["conf.tmp"]) == (b"theirs", b"mine")


def test_a_directory_with_a_new_file_is_not_empty(store: Store) -> None:
    mount = store.mount()
    store.done(mkdir("empty"))
    mount.run(ME, mount.open(ME, "empty/new", NEW))
    assert refused(lambda: mount.run(OTHER, mount.rmdir("empty"))) == "ENOTEMPTY"


def test_a_directory_made_where_a_file_is_being_made(store: Store) -> None:
    """A directory created at the path of an unfinished file gets its own node, or the kernel would report EIO."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "new", NEW))
    store.done(mkdir("new"))
    assert mount.run(OTHER, mount.stat("new")) is not file.inode


def test_a_directory_in_another_history(store: Store) -> None:
    """After the history has changed, a directory is read again, even if the revision is the same."""
    mount, other = store.mount(), Store()
    assert mount.run(ME, mount.names("dir")) == ["inside"]
    other.done(put("file", b"old"), mkdir("dir"), put("dir/outside", b"x"))
    assert other.state.revision == store.state.revision
    mark = mark_of(other.state, "n1", 1, "another", None)
    for event in events(step(other.state, mount.system.mark, mark), mark):
        mount.system.on_tree_event(event)
    mount.pump()
    assert mount.run(ME, mount.names("dir")) == ["outside"]


def test_a_new_file_that_goes_and_comes_while_its_directory_is_read(store: Store) -> None:
    mount = store.mount()
    mount.run(ME, mount.open(ME, "dir/new", NEW))
    opened = mount.run(OTHER, mount.opendir("dir"))
    mount.run(ME, mount.unlink("dir/new"))
    assert mount.run(OTHER, mount.readdir(*opened, plus=False)) == ["inside"]
    mount.run(ME, mount.open(ME, "dir/new", NEW))
    assert mount.run(OTHER, mount.readdir(*mount.run(OTHER, mount.opendir("dir")), plus=False)) == ["inside", "new"]


@pytest.mark.parametrize(("size", "left"), [(5, b"older"), (2, b"ol"), (12, b"older text\0\0")])
def test_truncate_after_appending(store: Store, size: int, left: bytes) -> None:
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_APPEND))
    mount.run(ME, mount.write(file, b"er text"))
    mount.run(ME, mount.truncate(file, size))
    mount.run(ME, mount.close(ME, file))
    assert store.files()["file"] == left
