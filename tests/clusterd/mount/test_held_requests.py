"""Programs wait while the daemon restarts, and readers continue (clusterd/mount/held_requests.py)."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Any

import pytest

from tests.cfs.building import put
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.kernel_model import Call
from tests.clusterd.mount.test_drafts import DRAFT, draft, set_quorum
from tests.clusterd.mount.test_filesystem import ME, OTHER, begun, refused

CHANGES: dict[str, Callable[[Mount], Call[Any]]] = {
    "overwrite": lambda mount: mount.save(ME, "file", b"new"),
    "create": lambda mount: mount.save(ME, "new", b"new"),
    "mkdir": lambda mount: mount.mkdir("new"),
    "unlink": lambda mount: mount.unlink("file"),
    "rename": lambda mount: mount.rename("file", "new"),
    "utime": lambda mount: mount.utime("file", 7),
}


def restarting(mount: Mount) -> Mount:
    mount.system.on_restart({".version": "the last versions"})
    mount.disconnect()
    return mount


def end_restart(mount: Mount) -> None:
    mount.system.on_restart_ended()
    mount.pump()


@pytest.mark.parametrize("back", [True, False], ids=["back", "not back"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_change_waits_for_the_end_of_the_restart(store: Store, change: str, back: bool) -> None:
    mount, before = restarting(store.mount()), store.state.revision
    mount.held = []
    ends = begun(mount, CHANGES[change](mount))
    assert (ends, mount.held) == ([], [])
    mount.held = None
    if back:
        mount.connect()
    end_restart(mount)
    assert [end and end.errno for end in ends] == [None if back else errno.EROFS]
    assert store.state.revision == before + back


def test_a_file_that_was_opened_before_is_saved_afterwards(store: Store) -> None:
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY | os.O_APPEND))
    restarting(mount).run(ME, mount.write(file, b"er"))
    ends = begun(mount, mount.close(ME, file))
    mount.connect()
    end_restart(mount)
    assert (ends, store.files()["file"]) == ([None], b"older")


def test_readers_do_not_wait(store: Store) -> None:
    """They get the special files as they were at the end, and see that the tree is not writable."""
    mount = restarting(store.mount())
    begun(mount, mount.save(ME, "file", b"new"))
    assert mount.run(OTHER, mount.content(OTHER, "file")) == b"old"
    assert mount.run(OTHER, mount.content(OTHER, ".version")) == b"the last versions"
    assert mount.run(OTHER, mount.names("dir")) == ["inside"]
    assert mount.run(OTHER, mount.stat("local")).mode & 0o777 == 0o555


def test_nothing_waits_on_a_node_that_had_no_quorum(store: Store) -> None:
    mount = store.mount()
    set_quorum(store, False)
    restarting(mount)
    assert refused(lambda: mount.run(ME, mount.mkdir("new"))) == "EROFS"


def test_a_change_of_several_steps_continues(store: Store) -> None:
    """The rename follows the commit of the open file. The daemon's client gets it, and waits with it."""
    mount = store.mount()
    file = mount.run(ME, mount.open(ME, "file", os.O_WRONLY))
    mount.run(ME, mount.write(file, b"new"))
    mount.held = []
    ends = begun(mount, mount.rename("file", "new"))
    mount.system.on_restart({})
    commit = mount.held.pop()
    result = mount.apply(commit)
    mount.follow()
    mount.disconnect()
    mount.system.on_changed(commit.token, result)
    mount.pump()
    assert (ends, [change.parts[0]["op"] for change in mount.held]) == ([], ["mv"])


def test_a_temporary_file_is_renamed_by_the_next_daemon(store: Store) -> None:
    """Each daemon has a history id of its own, and sends the whole tree if that has changed."""
    mount = draft(store.mount())
    mount.held = []
    ends = begun(mount, mount.rename(DRAFT, "file"))
    restarting(mount)
    store.history = "restarted"
    store.done(put("other", b""))
    mount.connect()
    mount.answer(mount.held.pop())
    assert (ends, mount.run(ME, mount.content(ME, "file")), mount.log) == ([None], b"new", [])
