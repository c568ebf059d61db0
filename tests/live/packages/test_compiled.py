"""Compiled clusterd passes the same live tests as interpreted clusterd."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from compile.product import create_copy
from tests.harness.processes import ROOT

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]  # compiling takes minutes


def test_compiled_daemons_pass_live_tests(tmp_path: Path) -> None:
    """The commands and daemons of these tests run from a compiled copy of the sources."""
    copy = tmp_path / "copy"
    assert create_copy(copy)  # the output above has the reason
    tests = ["tests/live/node/test_contract.py", "tests/live/store/test_writes.py"]
    options = ["-m", "not alone", "--no-skips", "-p", "no:cacheprovider", f"--basetemp={tmp_path}/t"]
    command = [sys.executable, "-m", "pytest", *options, "-o", f"pythonpath={copy}", *tests]
    check = "import clusterd; print(clusterd.build())"
    found = subprocess.run([sys.executable, "-c", check], cwd=copy, capture_output=True, text=True, check=True)
    assert found.stdout == "compiled\n"
    subprocess.run(command, cwd=ROOT, check=True)
