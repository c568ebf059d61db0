"""The daemon loads nothing large that it does not need, because it locks its memory."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.clusterd.memory import config_text

PROGRAM = """
import sys
from clusterd.__main__ import main
assert main(["--check", "--config", sys.argv[1], "--node", "1"]) == 2  # validates the file, then misses the keys
import clusterd.daemon.daemon, uvloop
print(*sys.modules)
"""
HEAVY = {
    *("jinja2", "starlette", "uvicorn", "pyrage"),
    *("http", "multiprocessing"),
    *("clusterd.cli", "clusterd.web", "clusterd.mount", "clusterd.compat.corosync", "clusterd.compat.pve2"),
}


@pytest.mark.slow
def test_large_packages_are_not_loaded(tmp_path: Path):
    """An idle daemon may use 85 MiB (bench/budgets.py), and has little to spare."""
    config = tmp_path / "corosync.conf"
    config.write_bytes(config_text(3))
    done = subprocess.run([sys.executable, "-c", PROGRAM, config], capture_output=True, text=True, check=True)
    assert "authkey" in done.stderr
    assert HEAVY & set(done.stdout.split()) == set()
