"""Starting the daemon's process, and powering its host off."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
import uvloop

from clusterd.config import authkey
from clusterd.daemon.daemon import Daemon, LoadedFiles, Options
from clusterd.daemon.local_mode import LocalMode
from clusterd.host import power
from clusterd.host.systemd import Notifier
from tests.clusterd.config.samples import config_of, three

LOG = logging.getLogger("daemon")


def run(folder: Path, ready: Callable[[Daemon], object]) -> None:
    """Run a daemon in local mode until it stops. ready: called once it has started."""
    nowhere = Path(os.devnull)
    options = Options(folder / "corosync.conf", nowhere, nowhere, folder, str(folder / "socket"), local=LocalMode(True))
    files = LoadedFiles(config_of(three()), os.urandom(authkey.NEW_KEY), os.urandom(authkey.IDENTITY))

    async def serve() -> int:
        daemon = Daemon(options, files, LOG, Notifier())
        return await daemon.run(partial(ready, daemon))

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        assert runner.run(serve()) == 0


def test_the_helper_thread_runs_before_the_loop_gets_real_time_priority(tmp_path: Path):
    """`ready` changes the priority of all threads that exist. A thread started later would have ordinary priority."""
    threads: list[str] = []

    def ready(_: Daemon) -> None:
        threads.extend(thread.name for thread in threading.enumerate())
        signal.raise_signal(signal.SIGTERM)

    run(tmp_path, ready)
    assert "helper_0" in threads


def test_only_the_installed_daemon_powers_its_host_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(power, "power_off", asked := Mock(side_effect=OSError))
    run(tmp_path, lambda daemon: daemon._power_off("it sleeps"))
    assert not asked.called


@pytest.mark.parametrize("is_active", [True, False])
def test_it_notices_that_the_power_socket_was_started_or_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_active: bool
):
    monkeypatch.setattr(Daemon, "_owns_host", True)
    monkeypatch.setattr(power, "is_available", lambda: not is_active)
    seen, tasks = [], []

    async def change(daemon: Daemon) -> None:
        seen.append(daemon.node.node_status.get_value(daemon.node.me, power.KEY) is not None)
        monkeypatch.setattr(power, "is_available", lambda: is_active)
        await daemon._periodic._publish_values()
        seen.append(daemon.node.node_status.get_value(daemon.node.me, power.KEY) is not None)
        signal.raise_signal(signal.SIGTERM)

    run(tmp_path, lambda daemon: tasks.append(asyncio.ensure_future(change(daemon))))
    assert seen == [not is_active, is_active]
