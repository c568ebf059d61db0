"""Identifies the state of the sources, which determines a run together with its seed."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ("transport", "quorum", "cfs", "clusterd", "tests/sim")


def state() -> str:
    """Return git's commit or, without git, a hash of the files that determine a run."""
    return commit() or _sources()


def commit() -> str:
    """Return the current commit as 40 hexadecimal digits, or "" without git."""
    try:
        done = subprocess.run(["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=False)
    except OSError:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def _sources() -> str:
    made = hashlib.sha256()
    for folder in SOURCES:
        for file in sorted((ROOT / folder).rglob("*.py")):
            made.update(str(file.relative_to(ROOT)).encode() + b"\0" + file.read_bytes())
    return made.hexdigest()


def clean() -> bool:
    """Return True if the working tree matches its commit, except for files that the simulator stores. Needs git."""
    command = ["git", "status", "--porcelain", "--", ".", ":!tests/sim/found", ":!tests/sim/sweeps.txt"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return done.returncode == 0 and not done.stdout
