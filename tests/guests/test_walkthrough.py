"""docs/start/try-a-vm.md works as printed."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from clusterd.lab import actions
from guests.qemu.paths import HostPaths
from tests.guests.site import needs_qemu
from tests.harness.examples import examples
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


def test_from_an_empty_lab_to_a_guest_that_moves_while_it_counts(tmp_path: Path) -> None:
    section = "".join(examples("docs/start/try-a-vm.md"))
    name, console = f"guests-{os.getpid()}", None
    environment = {**os.environ, "CLUSTERD_LAB": name}
    try:
        for line in re.findall(r"^\$ clusterctl (.*)", section, re.M):
            command = [sys.executable, "-m", "clusterd.cli", *line.split()]
            if "lab up" in line:
                command += ["--dir", str(tmp_path / "lab")]
            if "console" in line:
                console = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=-1, stderr=-1)
                assert b"on n1" in console.stderr.readline()
                continue
            if "lab down" in line:
                qemu = HostPaths(tmp_path / "lab/n2").process("100")
            done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
            assert done.returncode == 0, (line, done.stderr)
            if "migrate" in line:
                assert b"on n2" in console.stderr.readline()
        assert re.search(b"waiting for it|is off", console.stderr.readline())
        console.send_signal(signal.SIGINT)  # it cannot know that the lab will not come back
        counts = list(map(int, console.communicate(timeout=20)[0].split()[1:-1]))
        assert len(counts) > 10 and counts == list(range(counts[0], counts[0] + len(counts)))
        wait_until(lambda: not qemu.exists(), "the end of the lab's guests")
    finally:
        actions.down(name, keep=False)
