"""Provides the compiled copies of the simulator. A process started in a copy (`python -m tests.sim.worker`) runs the
compiled code."""

from __future__ import annotations

from compile.copies import ROOT, CompiledCopies
from tests.sim.compiling.sources import key

COPIES = CompiledCopies(ROOT / ".sim" / "compiled", key, "tests.sim.compiling.build")
present, ready = COPIES.find, COPIES.find_or_create
