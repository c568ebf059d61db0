"""Notifications about changes: inotify for those made through this mount, `fs watch` for all.

See docs/reference/cluster-file-system.md.
"""

from __future__ import annotations

import ctypes
import os
import select
import struct
from pathlib import Path

import pytest

from clusterd.client import Client
from tests.harness.mounts import ON_MOUNTS, Nodes
from tests.harness.waiting import wait_until
from tests.mounted.concurrency import Places, wait_for_file

pytestmark = [*ON_MOUNTS, pytest.mark.system]
IN_CLOSE_WRITE, IN_MOVED_TO, IN_CREATE, IN_DELETE = 0x8, 0x80, 0x100, 0x200
_EVENT = struct.Struct("iIII")
_libc = ctypes.CDLL(None, use_errno=True)


class Inotify:
    """An inotify(7) watch on one directory."""

    def __init__(self, directory: Path) -> None:
        self._file = _libc.inotify_init1(os.O_CLOEXEC)
        mask = IN_CLOSE_WRITE | IN_MOVED_TO | IN_CREATE | IN_DELETE
        assert _libc.inotify_add_watch(self._file, os.fsencode(directory), mask) >= 0

    def wait_events(self, seconds: float) -> list[tuple[int, str]]:
        """Return all events once no new one has arrived for this many seconds."""
        events = []
        while select.select([self._file], [], [], seconds)[0]:
            data = os.read(self._file, 65536)
            while data:
                _, mask, _, size = _EVENT.unpack_from(data)
                events.append((mask, data[_EVENT.size : _EVENT.size + size].rstrip(b"\0").decode()))
                data = data[_EVENT.size + size :]
        return events


def test_inotify_reports_changes_made_through_this_mount(mounts: Places) -> None:
    """inotify reports the changes that programs make through the same mount."""
    watch = Inotify(mounts[0])
    (mounts[0] / "file").write_bytes(b"x")
    (mounts[0] / "file").rename(mounts[0] / "moved")
    events = watch.wait_events(0.3)
    assert {(IN_CREATE, "file"), (IN_CLOSE_WRITE, "file"), (IN_MOVED_TO, "moved")} <= set(events)


def test_fs_watch_reports_changes_of_other_nodes(mounts: Places, nodes: Nodes) -> None:
    """`fs watch` reports changes made on other nodes, but inotify does not."""
    watch = Inotify(mounts[0])
    with Client(nodes.cluster.lab.socket(1)) as client:
        changes = client.watch(mounts[0].name, client.ls()["revision"])
        (mounts[1] / "file").write_bytes(b"x")
        assert next(changes)["path"] == f"{mounts[0].name}/file"
    wait_for_file(mounts[0] / "file", b"x")
    assert IN_CLOSE_WRITE not in {mask for mask, _ in watch.wait_events(0.3)}


def test_members_are_marked_as_stale_without_a_daemon(nodes: Nodes) -> None:
    """While the daemon is absent, the file .members lists the last known members and marks them as stale."""
    assert b'"stale"' not in (nodes[1] / ".members").read_bytes()
    nodes.kill_daemon(1)
    assert b'"stale": 1' in (nodes[1] / ".members").read_bytes()
    nodes.repair()
    wait_until(lambda: b'"stale"' not in (nodes[1] / ".members").read_bytes(), "fresh again")
