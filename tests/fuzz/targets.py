"""Lists the targets by name. A target accepts any bytes, and raises only if it finds a bug.

`load` imports the modules, so that tests/fuzz/worker.py can instrument them for coverage first.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from pathlib import Path

Target = Callable[[bytes], None]

NAMES = {
    "datagrams": "interfaces",
    "handshake": "interfaces",
    "links": "interfaces",
    "fragments": "interfaces",
    "probes": "netcheck",
    "formats": "formats",
    "ring": "ring",
    "barrier": "services",
    "groups": "services",
    "quorum": "services",
    "arbiter": "arbiter",
    "node_status": "services",
    "reconfigure": "reconfig",
    "replica": "store",
    "log": "store",
    "database": "store",
    "records": "formats",
    "state_files": "statefiles",
    "config": "formats",
    "local_socket": "interfaces",
    "mount": "formats",
    "rings": "programs",
    "pve2": "programs",
    "corosync": "corosync_requests",
}
"""Target -> the module of this package that has a function with the same name."""

CORPUS = Path(__file__).resolve().parent / "corpus"
"""A folder with inputs for each target; the name of an input that once broke it begins with `broke-`."""

TARGETS: dict[str, Target] = {}
"""Filled by `load`."""


def load() -> dict[str, Target]:
    """Import the modules, once, and return TARGETS."""
    for name, module in NAMES.items():
        if name not in TARGETS:
            TARGETS[name] = getattr(import_module(f"tests.fuzz.{module}"), name)
    return TARGETS
