"""No call succeeds on another file, or without effect, because its draft has ended (clusterd/mount/drafts.py)."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Any

import pytest

from clusterd.mount.events import Failure
from tests.cfs.building import mkdir, put
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.test_batches import answer_all
from tests.clusterd.mount.test_drafts import DRAFT, NEW, draft, open_draft
from tests.clusterd.mount.test_filesystem import ME, OTHER, begun, refused


def start_saving(mount: Mount) -> None:
    mount.held = []
    mount.wait()


def time_out(mount: Mount) -> None:
    """End the change in progress with an unknown outcome, and answer all further changes."""
    assert mount.held is not None
    mount.system.on_changed(mount.held.pop().token, Failure(errno.ETIMEDOUT))
    mount.pump()
    answer_all(mount)
    mount.held = None


def lose(mount: Mount) -> Mount:
    start_saving(mount)
    time_out(mount)
    return mount


def replace_tree(store: Store, *paths: str) -> None:
    """Give the store another history with these files. The mounts have not received it yet."""
    other = Store()
    other.done(*(put(path, b"precious") for path in paths))
    store.state, store.history = other.state, "other"


@pytest.mark.parametrize("directory", ["empty", "moved"])
def test_a_lost_draft_cannot_be_renamed(store: Store, directory: str) -> None:
    """The store has received the draft while it was empty, and the program still has its content in a buffer."""
    store.done(mkdir("empty"))
    mount = store.mount()
    open_draft(mount, f"empty/{DRAFT}")
    lose(mount).run(OTHER, mount.rename("empty", directory))
    store.done(put(f"{directory}/{DRAFT}", b""))
    assert refused(lambda: mount.run(ME, mount.rename(f"{directory}/{DRAFT}", "file"))) == "EIO"
    assert store.files()["file"] == b"old"


@pytest.mark.parametrize("way", ["draft", "exclusive", "truncating", "renamed", "removed"])
def test_the_name_of_a_lost_draft_can_be_used_again(store: Store, way: str) -> None:
    mount = lose(draft(store.mount()))
    if way == "renamed":
        mount.run(ME, mount.save(ME, "other", b"again"))
        mount.run(ME, mount.rename("other", DRAFT))
    elif way == "removed":
        store.done(put(DRAFT, b"new"))
        mount.run(ME, mount.unlink(DRAFT))
        store.done(put(DRAFT, b"again"))
    else:
        pid = ME if way == "draft" else OTHER
        mount.run(pid, mount.save(pid, DRAFT, b"again", os.O_TRUNC if way == "truncating" else os.O_EXCL))
    mount.run(ME, mount.rename(DRAFT, "file"))
    assert store.files()["file"] == b"again"


@pytest.mark.parametrize(
    "call",
    [lambda mount: mount.rename(DRAFT, "file"), lambda mount: mount.unlink(DRAFT), lambda mount: mount.utime(DRAFT, 7)],
    ids=["rename", "unlink", "utime"],
)
def test_calls_that_wait_for_a_lost_draft_fail(store: Store, call: Callable[[Mount], Any]) -> None:
    """They do not reach the file that another node has created with the same name."""
    mount = draft(store.mount())
    start_saving(mount)
    store.done(put(DRAFT, b"theirs"))
    before, ends = store.state.revision, begun(mount, call(mount))
    time_out(mount)
    assert ([end and end.errno for end in ends], store.state.revision) == ([errno.EIO], before)


@pytest.mark.parametrize("taken", [False, True])
def test_a_waiting_append_follows_the_rename(store: Store, taken: bool) -> None:
    mount = draft(store.mount())
    if taken:
        store.done(put(DRAFT, b"theirs"))
    file = mount.run(OTHER, mount.open(OTHER, DRAFT, os.O_WRONLY | os.O_APPEND))
    mount.held = []
    renamed = begun(mount, mount.rename(DRAFT, "file"))
    mount.run(OTHER, mount.write(file, b"er"))
    closed = begun(mount, mount.close(OTHER, file), OTHER)
    answer_all(mount)
    assert renamed == closed == [None]
    assert (store.files()["file"], store.files().get(DRAFT)) == (b"newer", b"theirs" if taken else None)


def test_a_waiting_append_ends_with_the_removed_draft(store: Store) -> None:
    """The name is taken, so the store refuses to save the draft. The waiting unlink then removes it."""
    mount = draft(store.mount())
    file = mount.run(OTHER, mount.open(OTHER, DRAFT, os.O_WRONLY | os.O_APPEND))
    start_saving(mount)
    store.done(put(DRAFT, b"theirs"))
    removed = begun(mount, mount.unlink(DRAFT))
    mount.run(OTHER, mount.write(file, b"er"))
    closed = begun(mount, mount.close(OTHER, file), OTHER)
    answer_all(mount)
    assert (removed, closed, store.files()[DRAFT]) == ([None], [None], b"theirs")


def test_fsync_of_a_reader_reports_the_loss(store: Store) -> None:
    mount = draft(store.mount())
    file = mount.run(ME, mount.open(ME, DRAFT))
    lose(mount)
    assert refused(lambda: mount.run(ME, mount.fsync(file))) == "ETIMEDOUT"
    assert mount.run(ME, mount.read(file)) == b"new"


def test_fsync_of_the_directory_reports_the_loss_once(store: Store) -> None:
    """No program can remove the lost name, so the error must not stay."""
    mount = lose(draft(store.mount()))
    mount.run(ME, mount.sync_directory("dir"))
    assert refused(lambda: mount.run(ME, mount.sync_directory(""))) == "ETIMEDOUT"
    mount.run(ME, mount.sync_directory(""))


@pytest.mark.parametrize("renamed", [False, True])
def test_a_draft_is_lost_with_the_history_that_has_stored_it(store: Store, renamed: bool) -> None:
    """In the new history, its inode number belongs to another file."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, DRAFT, NEW))
    mount.behind = True
    begun(mount, mount.rename(DRAFT, "file"), OTHER) if renamed else mount.wait()
    mount.run(ME, mount.write(file, b"new"))
    replace_tree(store, *"abcdefgh")
    mount.connect()
    assert refused(lambda: mount.run(ME, mount.close(ME, file))) == "EIO"
    assert set(store.files().values()) == {b"precious"}


def test_a_draft_is_lost_if_an_unknown_history_answers(store: Store) -> None:
    """The answer arrives before the new tree. In the old one, the inode number belongs to another file."""
    mount = store.mount()
    file = open_draft(mount)
    mount.behind = True
    replace_tree(store)
    mount.wait()
    mount.held = []
    ends = begun(mount, mount.close(ME, file))
    assert (mount.held, [end and end.errno for end in ends]) == ([], [errno.EIO])
