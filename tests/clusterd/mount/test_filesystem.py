"""The mounted file system below a simulated kernel (vfs.py), together with the mounts of other nodes."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Any

import pytest

from clusterd.mount.events import Failure
from clusterd.mount.fuse import requests
from clusterd.mount.fuse.replies import Opened
from tests.cfs.building import mkdir, mv, put, rm
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.kernel_model import Ask, Call

ME, OTHER = 7, 8  # processes


def refused(call: Callable[[], object]) -> str:
    """Return the name of the error that a call raises."""
    with pytest.raises(OSError) as raised:
        call()
    assert raised.value.errno is not None
    return errno.errorcode[raised.value.errno]


def begun(mount: Mount, call: Call[Any], pid: int = ME) -> list[Any]:
    """Start a call and return the list that will receive its result."""
    ends: list[Any] = []
    mount.start_call(pid, call, ends.append)
    return ends


# --- reading ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("change", [put("file", b"newer"), rm("file"), mv("dir/inside", "file")])
def test_open_file_keeps_its_content(store: Store, change: Any) -> None:
    """An open file keeps its content if another node changes, removes or replaces it. Later opens see the new state."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file"))
    store.done(change)
    assert mount.run(ME, mount.read(file)) == b"old"
    assert mount.run(ME, mount.fstat(file)).size == 3
    mount.run(ME, mount.close(ME, file))
    if "file" in store.files():
        assert mount.run(ME, mount.content(ME, "file")) == store.files()["file"]
    else:
        assert refused(lambda: mount.run(ME, mount.content(ME, "file"))) == "ENOENT"


def test_appended_data_can_be_read(store: Store) -> None:
    """Data appended to an open file can be read (`tail -f`), without the zeros cached beyond its old end."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file"))
    assert mount.run(ME, mount.read(file)) == b"old"
    store.done(put("file", b"older"))
    assert mount.run(ME, mount.read(file, 3)) == b"er"
    assert mount.run(ME, mount.read(file)) == b"older"


def test_opening_a_file_while_it_grows_leaves_no_zeros(store: Store) -> None:
    """A page that is cached before the kernel has the new size does not hide the appended data."""
    mount = store.mount()
    mount.run(ME, mount.read(mount.run(ME, mount.open(ME, "file"))))
    mount.notices = []
    store.done(put("file", b"older"))
    mount.notices.pop(0)()
    assert mount.run(OTHER, mount.content(OTHER, "file")) == b"old"
    mount.deliver()
    assert mount.run(OTHER, mount.content(OTHER, "file")) == b"older"


def test_a_file_that_grows_twice_at_once(store: Store) -> None:
    """The kernel gets the new size only when its pages are valid for both changes."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file"))
    mount.run(ME, mount.read(file))
    mount.notices = []
    store.done(put("file", b"older"))
    mount.notices.pop(0)()
    mount.run(ME, mount.read(file))
    store.done(put("file", b"older still"))
    mount.notices.pop(0)()
    assert mount.run(ME, mount.read(file)) == b"old"
    mount.deliver()
    assert mount.run(ME, mount.read(file)) == b"older still"


def test_unchanged_file_is_read_once(store: Store) -> None:
    """An unchanged file stays in the page cache from one open to the next."""
    mount = store.mount()
    for _ in range(3):
        assert mount.run(ME, mount.content(ME, "file")) == b"old"
    assert (mount.counts["Read"], mount.counts["Lookup"], mount.counts["Open"]) == (1, 1, 3)


def test_a_directory_that_is_read_often(store: Store) -> None:
    """Listings are cached until an entry changes or a new file is created."""
    mount = store.mount()
    store.done(*(put(f"dir/{number}", b"") for number in range(300)))

    def names() -> list[str]:
        return mount.run(ME, mount.readdir(*mount.run(ME, mount.opendir("dir")), plus=False))

    before = names()
    assert len(before) == 301 and names() == before
    new = mount.run(ME, mount.open(ME, "dir/new", os.O_CREAT | os.O_TRUNC | os.O_WRONLY))
    assert names() == [*before, "new"]
    mount.run(ME, mount.close(ME, new))
    assert names() == [*before, "new"]


@pytest.mark.parametrize("length", [3, 255])
def test_the_first_page_with_attributes_is_short_but_never_empty(store: Store, length: int) -> None:
    """The kernel requests it for every listing, even if the program uses no attributes."""
    mount = store.mount()
    names = [f"{number:0{length}}" for number in range(50)]
    store.done(*(put(f"dir/{name}", b"") for name in names))
    inode, handle = mount.run(ME, mount.opendir("dir"))

    def first_page() -> Call[bytes]:
        return (yield Ask(inode.node, requests.ReadDirectory(handle, 0, 32768, plus=True)))

    page = mount.run(ME, first_page())
    assert len(page) <= 1024 and names[0].encode() in page
    assert mount.run(ME, mount.readdir(inode, handle)) == [*names, "inside"]


def test_a_directory_read_after_a_change(store: Store) -> None:
    """An open directory lists the names it had when it was opened, and they lead to the current files."""
    mount = store.mount()
    opened = mount.run(ME, mount.opendir("dir"))
    store.done(put("dir/inside", b"outside"))
    assert mount.run(ME, mount.readdir(*opened)) == ["inside"]
    assert mount.run(ME, mount.content(ME, "dir/inside")) == b"outside"


def test_a_file_removed_before_its_directory_is_read(store: Store) -> None:
    mount = store.mount()
    opened = mount.run(ME, mount.opendir("dir"))
    store.done(rm("dir/inside"))
    mount.run(ME, mount.readdir(*opened))
    assert refused(lambda: mount.run(ME, mount.content(ME, "dir/inside"))) == "ENOENT"


def test_a_directory_that_goes_twice_while_it_is_opened(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """If a repeated lookup fails as well, the program gets ENOENT instead of ESTALE."""
    mount = store.mount()
    store.done(rm("dir/inside"))
    mount.run(ME, mount.stat("dir"))
    send = mount.send

    def meanwhile(node: int, body: requests.Body, pid: int = 0) -> int:
        if isinstance(body, requests.OpenDirectory):
            store.done(rm("dir"))
        elif isinstance(body, requests.Lookup) and store.state.get("dir") is None:
            store.done(mkdir("dir"))
        return send(node, body, pid)

    monkeypatch.setattr(mount, "send", meanwhile)
    assert refused(lambda: mount.run(ME, mount.opendir("dir"))) == "ENOENT"


def test_a_file_whose_directory_goes_while_it_is_looked_up(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file whose directory vanishes during the lookup is reported as ENOENT."""
    mount = store.mount()
    mount.run(ME, mount.stat("dir/inside"))
    store.done(put("dir/inside", b"new"), rm("dir/inside"), put("dir/inside", b"newer"))
    send = mount.send

    def meanwhile(node: int, body: requests.Body, pid: int = 0) -> int:
        if isinstance(body, requests.Lookup) and body.name == b"inside" and "dir/inside" in store.files():
            store.done(rm("dir/inside"), rm("dir"))
        return send(node, body, pid)

    monkeypatch.setattr(mount, "send", meanwhile)
    assert refused(lambda: mount.run(ME, mount.open(ME, "dir/inside", os.O_WRONLY))) == "ENOENT"


def test_pages_are_kept_after_the_new_content_was_read(store: Store) -> None:
    """Cached pages of a changed file become valid only when the new content is read, even if two programs open it."""
    mount = store.mount()
    assert mount.run(ME, mount.content(ME, "file")) == b"old"
    store.done(put("file", b"new"))
    one, other = (mount.run(pid, mount.open(pid, "file")) for pid in (ME, OTHER))
    assert not (one.how | other.how) & Opened.KEEP_CACHE
    assert mount.run(ME, mount.read(one)) == b"new"
    assert mount.run(ME, mount.open(ME, "file")).how & Opened.KEEP_CACHE


def test_a_new_file_is_not_there_to_be_read_before_it_is_closed(store: Store) -> None:
    """An unfinished new file can be read only by its writer."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "new", os.O_CREAT | os.O_TRUNC | os.O_RDWR))
    mount.run(ME, mount.write(file, b"text"))
    assert refused(lambda: mount.run(OTHER, mount.content(OTHER, "new"))) == "ENOENT"
    assert mount.run(ME, mount.read(file)) == b"text"
    mount.run(ME, mount.close(ME, file))
    assert mount.run(OTHER, mount.content(OTHER, "new")) == b"text"


# --- writing ----------------------------------------------------------------------------------------------------------


def test_a_writer_beside_readers(store: Store) -> None:
    """Readers see the old content and size until the writer closes the file."""
    mount = store.mount()
    reader = mount.run(ME, mount.open(ME, "file"))
    writer = mount.run(OTHER, mount.open(OTHER, "file", os.O_RDWR | os.O_TRUNC))
    mount.run(OTHER, mount.write(writer, b"written"))
    assert (mount.run(ME, mount.read(reader)), mount.run(ME, mount.fstat(reader)).size) == (b"old", 3)
    assert (mount.run(OTHER, mount.read(writer)), mount.run(OTHER, mount.fstat(writer)).size) == (b"written", 7)
    assert mount.run(ME, mount.content(ME, "file")) == b"old"
    mount.run(OTHER, mount.close(OTHER, writer))
    assert mount.run(ME, mount.content(ME, "file")) == b"written"
    assert mount.run(ME, mount.read(reader)) == b"old"


def test_a_forked_process_does_not_commit(store: Store) -> None:
    """When a forked process closes its inherited descriptors, the parent's writes are not committed."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))
    mount.run(ME, mount.write(file, b"half"))
    mount.fork(ME, OTHER)
    mount.run(OTHER, mount.close(OTHER, file))
    assert store.files()["file"] == b"old"
    mount.run(ME, mount.write(file, b" and half", 4))
    mount.run(ME, mount.close(ME, file))
    assert store.files()["file"] == b"half and half"


def test_a_shell_saves_no_empty_file_if_its_descriptors_are_unknown(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A shell opens a file, copies the descriptor and closes the first one. Even if the mount may not see the copy, it
    does not save the empty file, and saves the whole one at the last close."""
    mount = store.mount()
    monkeypatch.setattr(mount, "has_open", lambda thread, path: None)
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))
    mount.send(file.inode.node, requests.Flush(file.handle), ME)
    assert store.files()["file"] == b"old"
    mount.run(ME, mount.write(file, b"new"))
    mount.run(ME, mount.close(ME, file))
    assert store.files()["file"] == b"new"


def test_an_emptied_file_is_saved_if_its_descriptors_are_unknown(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file that was only truncated is saved when it is released."""
    mount = store.mount()
    monkeypatch.setattr(mount, "has_open", lambda thread, path: None)
    mount.run(ME, mount.close(ME, mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))))
    assert store.files()["file"] == b""


def test_a_primary_lost_between_open_and_close(store: Store) -> None:
    """close fails if the primary was lost after the file was opened, and the file keeps its old content."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))
    mount.run(ME, mount.write(file, b"new"))
    store.writable = False
    store.update_mounts()
    assert refused(lambda: mount.run(ME, mount.close(ME, file))) == "EROFS"
    store.writable = True
    store.update_mounts()
    assert (store.files()["file"], mount.run(ME, mount.content(ME, "file"))) == (b"old", b"old")


def test_a_file_that_could_not_be_saved_takes_no_more(store: Store) -> None:
    """After a failed commit, writes to the same open file fail until it is opened again."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_APPEND))
    mount.run(ME, mount.write(file, b"1"))
    mount.disconnect()
    assert refused(lambda: mount.run(ME, mount.fsync(file))) == "EROFS"
    mount.connect()
    assert refused(lambda: mount.run(ME, mount.write(file, b"2"))) == "EROFS"
    assert refused(lambda: mount.run(ME, mount.truncate(file, 1))) == "EROFS"
    again = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_APPEND))
    mount.run(ME, mount.write(again, b"3"))
    mount.run(ME, mount.close(ME, again))
    assert store.files()["file"] == b"old3"


def test_a_time_before_1970_is_the_earliest_there_is(store: Store) -> None:
    """A modification time before 1970, which `cp -p` or tar can set, becomes the earliest possible time."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_TRUNC))
    mount.run(ME, mount.write(file, b"new"))
    mount.run(ME, mount.utime("file", -(10**9)))
    mount.run(ME, mount.close(ME, file))
    assert (store.files()["file"], store.state.stat("file").mtime) == (b"new", 1)


# --- answers and the tree ---------------------------------------------------------------------------------------------


def test_a_rename_shown_before_its_answer(store: Store) -> None:
    """A rename is applied only once if the tree shows it before its result arrives."""
    mount = store.mount()
    mount.run(ME, mount.stat("file"))
    mount.held = []
    ends = begun(mount, mount.rename("file", "dir/new"))
    store.done(mv("file", "dir/new"))
    mount.system.on_changed(mount.held[0].token, store.state.revision)
    mount.pump()
    assert ends == [None]
    assert mount.run(ME, mount.content(ME, "dir/new")) == b"old"
    assert refused(lambda: mount.run(ME, mount.stat("file"))) == "ENOENT"


def test_an_answer_before_the_tree_shows_it(store: Store) -> None:
    """close returns only when programs on this node can read the new content."""
    mount = store.mount()
    mount.held, mount.behind = [], True
    ends = begun(mount, mount.save(ME, "file", b"new"))
    mount.answer(mount.held[0])
    assert (ends, mount.run(OTHER, mount.content(OTHER, "file"))) == ([], b"old")
    mount.connect()
    assert (ends, mount.run(OTHER, mount.content(OTHER, "file"))) == ([None], b"new")


@pytest.mark.parametrize("returns", [True, False])
def test_a_daemon_that_dies_behind_its_answer(store: Store, returns: bool) -> None:
    """An acknowledged write returns when it is visible, or when the daemon has been unreachable for a long time."""
    mount = store.mount()
    mount.held, mount.behind = [], True
    ends = begun(mount, mount.save(ME, "file", b"new"))
    mount.answer(mount.held[0])
    mount.disconnect()
    assert ends == []
    if returns:
        mount.connect()
        assert mount.run(ME, mount.content(ME, "file")) == b"new"
    else:
        mount.system.on_long_absence()
        mount.pump()
    assert ends == [None]


def test_changes_under_way_when_the_daemon_goes(store: Store) -> None:
    """If the daemon becomes unreachable, calls in progress end, files remain readable and new changes fail."""
    mount = store.mount()
    mount.held = []
    ends = [begun(mount, mount.save(ME, "file", b"new")), begun(mount, mount.mkdir("dir/made"), OTHER)]
    mount.disconnect()
    assert mount.run(ME, mount.content(ME, "file")) == b"old"
    assert refused(lambda: mount.run(ME, mount.unlink("file"))) == "EROFS"
    for change in mount.held:
        mount.system.on_changed(change.token, Failure(errno.ETIMEDOUT))
    mount.pump()
    assert [end[0].errno for end in ends] == [errno.ETIMEDOUT] * 2
    assert mount.under_way == 0


def test_forgotten_nodes_are_deleted(store: Store) -> None:
    """Nodes that the kernel has forgotten are deleted."""
    mount = store.mount()
    store.done(*(put(f"dir/{number}") for number in range(300)))
    assert len(mount.run(ME, mount.names("dir"))) == 301
    mount.forget_all()
    assert len(mount.system._core.nodes) == 1


def test_no_directory_has_the_inode_number_of_another() -> None:
    """Every directory, including the root, has its own inode number. Otherwise, find(1) would report a loop."""
    store = Store()
    store.done(mkdir("nodes"), mkdir("nodes/hp1"))
    mount = store.mount()
    numbers = [mount.run(ME, mount.stat(path)).ino for path in ("", "nodes", "nodes/hp1")]
    assert len(set(numbers)) == 3
