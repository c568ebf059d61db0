"""A lab does not outlive the tests that have started it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from clusterd.lab import layout
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

KILLED = """
import os, pathlib, signal, sys
from tests.harness.cluster import labs
with labs(pathlib.Path(sys.argv[1])) as make:
    print(make(1).name, flush=True)
    os.killpg(0, signal.SIGKILL)
"""


@pytest.mark.slow
def test_the_lab_of_a_killed_process_is_removed(tmp_path: Path) -> None:
    command = [sys.executable, "-c", KILLED, str(tmp_path)]
    name = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, process_group=0).stdout.strip()
    assert name
    wait_until(lambda: layout.load(name) is None)
