"""Builds command lines that run other clusterd programs with the same Python interpreter and code as this process."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import clusterd


def module_command(module: str) -> list[str]:
    """Return the start of a command line that runs a module. The command also needs `module_environment()`."""
    return [sys.executable, *(["-I"] if sys.flags.isolated else []), "-m", module]


def module_environment() -> dict[str, str]:
    """Return this process's environment, with the directory of clusterd's code added to PYTHONPATH."""
    source = str(Path(clusterd.__file__).parent.parent)
    return {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, (source, os.environ.get("PYTHONPATH"))))}
