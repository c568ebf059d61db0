"""The mount never shows what it does not know as empty or missing."""

from __future__ import annotations

import asyncio
import errno
import json
import logging
from typing import Any
from unittest.mock import Mock

import pytest

from clusterd.mount import __main__ as program
from tests.cfs.building import mkdir, put
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.test_filesystem import ME, begun


async def test_a_missing_tree_does_not_hold_up_the_boot(monkeypatch: pytest.MonkeyPatch) -> None:
    """The wait ends before systemd's timeout, and programs no longer wait either."""
    monkeypatch.setattr(program, "TREE_TIMEOUT", 0.0)
    monkeypatch.setattr(program, "START_TIMEOUT", 0.01)
    notifications, system = (
        Mock(),
        Mock(**{"next_output.return_value": None, "next_mode_notification.return_value": None}),
    )
    mount = program.Mount("socket", logging.getLogger("mount"), notifications)
    mount._session, mount._system, mount._kernel = Mock(first_tree=asyncio.Event()), system, None
    await mount._wait_for_tree()
    notifications.status.assert_called_once_with("waiting for clusterd")
    system.set_starting.assert_called_once_with(False)


CALLS = [lambda mount: mount.content(ME, "file"), lambda mount: mount.names(""), lambda mount: mount.mkdir("new")]


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("call", CALLS, ids=["read", "list", "create"])
def test_a_program_waits_for_the_first_tree_and_never_finds_it_empty(store: Store, call: Any, arrives: bool) -> None:
    mount = Mount(store, 1)
    store.mounts.append(mount)
    mount.system.set_starting(True)
    ends = begun(mount, call(mount))
    assert ends == []
    if arrives:
        mount.follow()
    mount.system.set_starting(False)
    mount.pump()
    assert [getattr(end, "errno", None) for end in ends] == [None if arrives else errno.EIO]


def test_without_a_daemon_the_guests_are_listed_from_the_last_tree(store: Store) -> None:
    """Another special file that has never been read is unknown, not empty."""
    mount = store.mount()
    mount.run(ME, mount.content(ME, ".vmlist"))
    store.done(mkdir("nodes"), mkdir("nodes/n2"), mkdir("nodes/n2/lxc"), put("nodes/n2/lxc/101.conf", b""))
    mount.disconnect()
    listed = json.loads(mount.run(ME, mount.content(ME, ".vmlist")))["ids"]
    assert [(vmid, one["node"], one["type"]) for vmid, one in listed.items()] == [("101", "n2", "lxc")]
    with pytest.raises(OSError) as unknown:
        mount.run(ME, mount.content(ME, ".members"))
    assert unknown.value.errno == errno.EIO
