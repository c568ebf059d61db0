"""`clusterctl stop` says what has happened to a daemon that hangs."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from clusterd.admin.processes import service, stopped_node
from clusterd.cli.processes import this_host
from clusterd.cli.terminal import Terminal
from clusterd.state.node_paths import NodePaths
from tests.clusterd.cli.conftest import Ctl

GONE = 1 << 23  # no process has this id


@pytest.mark.parametrize(
    ("pid", "result", "status", "text"),
    [
        (0, "timeout", 0, "clusterd is already stopped"),
        (GONE, "success", 0, "clusterd stopped cleanly"),
        (GONE, "timeout", 0, "clusterd did not stop cleanly"),
        (os.getpid(), "timeout", 1, "cannot be killed"),
    ],
    ids=["stopped", "clean", "killed", "waits for a disk"],
)
def test_a_daemon_that_does_not_reply(
    ctl: Ctl, monkeypatch: pytest.MonkeyPatch, pid: int, result: str, status: int, text: str
) -> None:
    """systemctl reports success even if it had to give up on the process."""

    def systemctl(*words: str) -> SimpleNamespace:
        output = pid if "--property=MainPID" in words else result if "--property=Result" in words else ""
        return SimpleNamespace(returncode=0, stdout=f"{output}\n")

    monkeypatch.setattr(this_host, "checked_paths", lambda _: NodePaths(socket="unused"))
    monkeypatch.setattr(service, "uses_systemd", lambda _: True)
    monkeypatch.setattr(service, "running_pid", lambda _: None)
    monkeypatch.setattr(service, "systemctl", systemctl)
    monkeypatch.setattr(service.replaced_units, "replaced_units", list)
    answer = ctl("stop")
    assert answer.status == status
    assert text in answer.out + answer.err


@pytest.mark.parametrize(("command", "status"), [("status", 3), ("start", 6)])
def test_a_daemon_that_still_waits_for_its_disk_is_named(
    ctl: Ctl, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, command: str, status: int
) -> None:
    """Until it has ended, `start` cannot work."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path, str(tmp_path / "socket"))
    monkeypatch.setattr(this_host, "checked_paths", lambda _: place)
    monkeypatch.setattr(stopped_node, "node_paths", lambda *_: place)
    monkeypatch.setattr(Terminal, "stopped_node", lambda self: stopped_node.StoppedNode())
    monkeypatch.setattr(service, "find_stuck_daemon", lambda _: 7)
    answer = ctl(command, "--socket", place.socket)
    assert (answer.status, "(pid 7)" in answer.err) == (status, True)
