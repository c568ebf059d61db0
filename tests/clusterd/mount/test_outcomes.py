"""A call that may have made its change never fails with an error number that means "nothing was changed"."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Any

import pytest

from clusterd.mount.events import Failure
from tests.cfs.building import mkdir, put, rm
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.kernel_model import Call
from tests.clusterd.mount.test_drafts import DRAFT, draft, open_draft
from tests.clusterd.mount.test_filesystem import ME, begun

LOCK = "priv/lock/a"
CREATE = os.O_WRONLY | os.O_CREAT | os.O_EXCL
Start = Callable[[Mount], Call[Any]]
CALLS: dict[str, Start] = {
    "replace": lambda mount: mount.save(ME, "file", b"new"),
    "append": lambda mount: mount.save(ME, "file", b"new", os.O_APPEND),
    "create": lambda mount: mount.open(ME, "new", CREATE),
    "mkdir": lambda mount: mount.mkdir("new"),
    "rmdir": lambda mount: mount.rmdir("priv/lock"),
    "unlink": lambda mount: mount.unlink("file"),
    "rename": lambda mount: mount.rename("file", "new"),
    "utime": lambda mount: mount.utime("file", 5),
    "lock": lambda mount: mount.mkdir(LOCK),
    "rename a draft": lambda mount: draft(mount).rename(DRAFT, "file"),
    "fsync a draft": lambda mount: mount.fsync(open_draft(mount)),
    "fsync its directory": lambda mount: draft(mount).sync_directory(""),
}


@pytest.fixture
def mount(store: Store) -> Mount:
    store.done(mkdir("priv"), mkdir("priv/lock"))
    return store.mount()


def fail(mount: Mount, number: int, **details: Any) -> None:
    """End the change that is in progress with an error."""
    assert mount.held
    mount.system.on_changed(mount.held.pop(0).token, Failure(number, **details))
    mount.pump()


def set_writable(store: Store, writable: bool) -> None:
    store.writable = writable
    store.update_mounts()


@pytest.mark.parametrize("number", [errno.ETIMEDOUT, errno.EROFS])
@pytest.mark.parametrize("name", CALLS)
def test_each_call_reports_what_the_daemon_client_knows(mount: Mount, name: str, number: int) -> None:
    call = CALLS[name](mount)
    mount.held = []
    ends = begun(mount, call)
    fail(mount, number)
    assert [end.errno for end in ends] == [number]


@pytest.mark.parametrize(
    ("number", "line"),
    [
        (errno.EROFS, "file: write not saved: Read-only file system"),
        (errno.ETIMEDOUT, "file: write may not have been saved: the cluster did not respond"),
    ],
)
def test_a_failed_write_is_logged_once(mount: Mount, number: int, line: str) -> None:
    """Shells ignore the error of `close`, so the log may be its only trace."""
    mount.held = []
    begun(mount, CALLS["replace"](mount))
    fail(mount, number)
    assert mount.log == [line]


@pytest.mark.parametrize("name", CALLS)
def test_an_acknowledged_change_is_not_refused_if_the_daemon_dies_before_showing_it(mount: Mount, name: str) -> None:
    call = CALLS[name](mount)
    mount.behind = True
    ends = begun(mount, call)
    mount.disconnect()
    mount.system.on_long_absence()
    mount.pump()
    assert [end.errno if isinstance(end, OSError) else 0 for end in ends] == [0]


@pytest.mark.parametrize("replaced", [False, True])
@pytest.mark.parametrize("name", ["create", "mkdir"])
def test_a_new_entry_was_created_even_if_another_node_removes_it_at_once(
    store: Store, mount: Mount, name: str, replaced: bool
) -> None:
    mount.behind = True
    ends = begun(mount, CALLS[name](mount))
    store.done(rm("new"), *[mkdir("new") if name == "create" else put("new", b"")] * replaced)
    mount.connect()
    assert len(ends) == 1 and not isinstance(ends[0], OSError)
    if name == "create":
        mount.run(ME, mount.write(ends[0], b"lost, as in any removed file"))
        mount.run(ME, mount.close(ME, ends[0]))
        assert "new" not in store.files()


def test_a_draft_that_may_have_been_saved_is_not_reported_as_lost(mount: Mount) -> None:
    file = draft(mount).run(ME, mount.open(ME, DRAFT))
    mount.held = []
    mount.wait()
    fail(mount, errno.ETIMEDOUT)
    ends = begun(mount, mount.fsync(file)) + begun(mount, mount.sync_directory(""))
    assert [end.errno for end in ends] == [errno.ETIMEDOUT] * 2


def test_close_succeeds_after_a_draft_was_saved_but_not_shown(store: Store, mount: Mount) -> None:
    file = open_draft(mount)
    mount.behind = True
    synced = begun(mount, mount.fsync(file))
    mount.disconnect()
    mount.system.on_long_absence()
    mount.pump()
    assert (synced, begun(mount, mount.close(ME, file)), store.files()[DRAFT]) == ([None], [None], b"new")


@pytest.mark.parametrize("back_first", [False, True])
@pytest.mark.parametrize("number", [errno.ETIMEDOUT, errno.EROFS])
def test_a_release_is_repeated_until_the_lock_is_gone(
    store: Store, mount: Mount, number: int, back_first: bool
) -> None:
    """Quorum is lost during the rmdir, and again during its first repetition."""
    mount.run(ME, mount.mkdir(LOCK))
    mount.held = []
    begun(mount, mount.rmdir(LOCK))
    for _ in range(2):
        set_writable(store, False)
        set_writable(store, back_first)
        fail(mount, number)
        set_writable(store, True)
    mount.answer(mount.held.pop())
    assert (store.state.get(LOCK), mount.held) == (None, [])


def test_a_late_release_survives_a_renewal_that_this_node_had_not_seen(store: Store, mount: Mount) -> None:
    mount.run(ME, mount.mkdir(LOCK))
    mount.held = []
    begun(mount, mount.utime(LOCK, 5))
    renewal = mount.held[0]
    fail(mount, errno.ETIMEDOUT)
    set_writable(store, False)
    begun(mount, mount.rmdir(LOCK))
    mount.held = None
    mount.apply(renewal)
    set_writable(store, True)
    assert store.state.get(LOCK) is None


@pytest.mark.parametrize("by_this_node", [False, True])
def test_a_late_release_spares_the_next_holder(store: Store, mount: Mount, by_this_node: bool) -> None:
    """The rmdir with the unknown outcome was carried out, and the lock was taken again."""
    other = store.mount()
    mount.run(ME, mount.mkdir(LOCK))
    mount.held = []
    begun(mount, mount.rmdir(LOCK))
    mount.apply(mount.held[0])
    fail(mount, errno.ETIMEDOUT)
    late, mount.held = mount.held.pop(), None
    store.update_mounts()
    holder = mount if by_this_node else other
    holder.run(ME, holder.mkdir(LOCK))
    mount.answer(late)
    assert store.state.get(LOCK) is not None


@pytest.mark.parametrize("renewed", [False, True])
def test_a_lock_whose_mkdir_has_failed_is_released(store: Store, mount: Mount, renewed: bool) -> None:
    """A program that has renewed the lock relies on it."""
    mount.held = []
    begun(mount, mount.mkdir(LOCK))
    revision = mount.apply(mount.held[0])
    fail(mount, errno.ETIMEDOUT)
    mount.held = None
    store.update_mounts()
    if renewed:
        mount.run(ME, mount.utime(LOCK, 5))
    assert isinstance(revision, int)
    mount.system.on_unwanted_lock(LOCK, revision)
    mount.pump()
    assert (store.state.get(LOCK) is not None) == renewed
