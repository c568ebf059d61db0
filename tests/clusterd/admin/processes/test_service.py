"""Starting the services, and stopping a daemon that was started manually."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from clusterd.admin.processes import service
from clusterd.client import Failed
from clusterd.state.node_paths import NodePaths
from tests.harness.waiting import becomes_true

LISTEN = """
import os, socket, sys, time
user = int(sys.argv[1])
os.setgid(user)
os.setuid(user)
with socket.socket(fileno=0) as listener:
    listener.listen()
    print("ready", flush=True)
    time.sleep(60)
"""


@contextmanager
def listening(path: Path, user: int) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process of another user that listens on a socket."""
    with socket.socket(socket.AF_UNIX) as made:
        made.bind(str(path))
        process = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", LISTEN, str(user)], stdin=made, stdout=subprocess.PIPE
        )
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == b"ready\n"
        yield process
    finally:
        process.kill()
        process.wait()


def ended(process: subprocess.Popen[bytes]) -> bool:
    return becomes_true(lambda: process.poll() is not None, 5)


@pytest.mark.system
@pytest.mark.needs("root")
def test_root_stops_only_processes_of_the_daemons_user(tmp_path: Path):
    """The process that listens is stopped if it belongs to the daemon's user. Otherwise, an error names it. A link to
    another program's socket is not followed."""
    place = replace(NodePaths(tmp_path / "corosync.conf", tmp_path, str(tmp_path / "socket")), uid=12345, gid=12345)
    with listening(tmp_path / "socket", 12345) as process:
        service.stop(place)
        assert ended(process)
    service.stop(place)  # nothing listens any more
    with listening(tmp_path / "other", 0) as process:
        (tmp_path / "socket").unlink()
        (tmp_path / "socket").symlink_to(tmp_path / "other")
        service.stop(place)
        assert process.poll() is None
        (tmp_path / "other").rename(tmp_path / "socket")
        os.chown(tmp_path / "socket", 12345, 12345)
        with pytest.raises(Failed, match=f"process {process.pid}.*does not belong to the daemon's user"):
            service.stop(place)
        assert process.poll() is None


@pytest.mark.parametrize("action", [service.start, service.restart_mount])
def test_mount_that_waits_for_the_tree_does_not_hold_up_the_command(
    action: Callable[[NodePaths], object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a damaged store, the mount waits for most of a minute, and so would a `systemctl` that waits for it."""
    calls: list[tuple[str, ...]] = []

    def systemctl(*words: str) -> subprocess.CompletedProcess[str]:
        calls.append(words)
        return subprocess.CompletedProcess(words, 0, "17\n", "")

    monkeypatch.setattr(service, "systemctl", systemctl)
    monkeypatch.setattr(service, "uses_systemd", lambda _: True)
    monkeypatch.setattr(service, "_wait_for_reply", lambda *_: 1)
    monkeypatch.setattr(service, "replaced_units", SimpleNamespace(is_wanted=bool, start_enabled=bool))
    monkeypatch.setattr(service, "COMPANIONS_TIMEOUT", 0.01)
    action(NodePaths(tmp_path / "corosync.conf", tmp_path, str(tmp_path / "socket")))
    jobs = [words for words in calls if "clusterd-mount.service" in words and words[0] != "show"]
    assert jobs and all("--no-block" in words for words in jobs)


@pytest.mark.parametrize("has_cluster", [False, True])
def test_a_rollback_releases_the_mount_point_of_a_host_without_a_cluster(
    has_cluster: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    released: list[Path] = []
    config = tmp_path if has_cluster else tmp_path / "missing"
    monkeypatch.setattr(service.mount_point, "release", released.append)
    service.release_unused_mount_point(cast(NodePaths, SimpleNamespace(is_default=True, config=config)))
    assert released == ([] if has_cluster else [service.MOUNT])


def test_a_silent_systemd_is_not_mistaken_for_a_missing_unit(monkeypatch: pytest.MonkeyPatch) -> None:
    """A restart would otherwise kill the daemon, and try to start it outside of systemd."""
    monkeypatch.setattr(service, "systemctl", lambda *words: subprocess.CompletedProcess(words, 1, "", "no bus"))
    monkeypatch.setattr(service, "has_systemd", lambda: True)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    with pytest.raises(Failed, match="no bus"):
        service.uses_systemd(NodePaths())
