"""Lists the files that a run of the simulator loads, and identifies their state."""

from __future__ import annotations

from pathlib import Path

from compile.copies import ROOT, source_key
from compile.imports import follow_imports

START = "tests/sim/worker.py"
BUILD = "tests/sim/compiling/build.py"


def sources(root: Path = ROOT) -> list[str]:
    """Return all files of this repository that START imports, directly or indirectly, relative to the root and
    sorted."""
    return follow_imports(root, [START])


def key(root: Path = ROOT) -> str:
    """Return an identifier for the current state of these files (see packaging/compile/copies.py)."""
    return source_key(root, (*sources(root), BUILD))
