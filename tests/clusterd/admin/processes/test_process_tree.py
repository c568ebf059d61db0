"""Tests of clusterd/admin/processes/process_tree.py with real processes."""

from __future__ import annotations

import subprocess
from pathlib import Path

from clusterd.admin.processes import process_tree
from tests.harness.waiting import wait_until


def test_ended_orphans_are_reaped():
    """A command that runs for months may leave many zombies. The command itself is reaped only by its parent."""
    with process_tree.adopt_orphans():
        line = ["sh", "-c", "(sh -c 'echo $$' &); exec sleep 60"]
        with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as command:
            assert command.stdout is not None
            orphan = Path("/proc") / command.stdout.readline().strip()
            wait_until(lambda: b") Z" in (orphan / "stat").read_bytes())
            assert process_tree.running(command.pid) == [command.pid]
            process_tree.reap_orphans(command.pid)
            assert not orphan.exists()
            command.kill()
            wait_until(lambda: not process_tree.running(command.pid))
            process_tree.reap_orphans(command.pid)
            assert command.wait() == -9
