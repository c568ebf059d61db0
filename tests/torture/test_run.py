"""Runs five real daemons under many simultaneous faults, and checks their history as the simulator does.

This is the program of `make torture` with a short duration.
"""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.processes import ROOT
from tests.torture import namespaces

pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.needs("root", "nft"), pytest.mark.timeout(600)]
SEED = 0x4437
SECONDS = 40.0


def leftovers(pid: int) -> list[str]:
    """Return the namespaces, mounts and directories that a run has left behind."""
    name = f"{namespaces.PREFIX}-{pid}-"
    spaces = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout.split()
    mounts = Path("/proc/mounts").read_text().split()
    directories = [str(path) for path in Path("/var/tmp").glob(f"{name}*")]
    return [word for word in (*spaces, *mounts, *directories) if name in word]


def test_five_daemons_keep_their_guarantees_under_all_faults(run_seed: int | None) -> None:
    """Five real daemons keep the guarantees of docs/reference/guarantees.md under faults, and leave nothing behind."""
    reason = namespaces.why_no_namespaces()
    assert not reason, f"root must be able to run this test: {reason}"
    words = ["--wired", "--minutes", f"{SECONDS / 60:g}", "--seed", f"{run_seed or SEED:x}", "--nodes", "5"]
    command = [sys.executable, "-m", "tests.torture", *words]
    run = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        output, _ = run.communicate()
    except BaseException:
        run.send_signal(signal.SIGINT)  # it cleans up
        run.wait()
        raise
    print(output)
    assert run.returncode == 0, output.splitlines()[-3:]
    assert leftovers(run.pid) == []
