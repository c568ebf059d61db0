"""Builds the compiled copy: python -m tests.sim.compiling.build DIRECTORY

The cores of the product and the busiest parts of the simulator are compiled by `compile.build`, as for the product.
"""

from __future__ import annotations

import sys
from pathlib import Path

from compile import cores
from compile.build import compile_copy
from compile.copies import ROOT
from tests.sim.compiling.sources import sources

# Methods per class that are replaced (tests/sim/replaced_methods.py). "": the constant that tests/sim/run.py changes.
TAPPED = {
    "": ("LOCK_TIMEOUT",),
    "Endpoint": ("next_event", "submit"),
    "Srp": ("set_progress",),
    "Votequorum": (
        "beat",
        "cancel_wait_for_all",
        "handle_timeout",
        "prepare_leave",
        "on_leave",
        "on_promise",
        "limit_exclusion",
        "next_event",
        "on_configuration",
        "receive",
        "reconfigure",
        "on_removal",
        "set_abstaining",
        "set_device",
        "set_exclusion",
        "set_expected",
        "set_votes",
        "sync_activate",
        "sync_state",
    ),
}
COMPILED = (
    *cores.CORES,
    "tests/quorum/model.py",
    "tests/sim/checkers/leases.py",
    "tests/sim/checkers/verdicts.py",
    "tests/sim/clock.py",
    "tests/sim/cluster.py",
    "tests/sim/groups.py",
    "tests/sim/host.py",
    "tests/sim/inbox.py",
    "tests/sim/local_socket.py",
    "tests/sim/monitor.py",
    "tests/sim/machine_clock.py",
    "tests/sim/network.py",
    "tests/sim/storage.py",
    "tests/sim/tap.py",
    "tests/sim/trace.py",
    "tests/sim/world.py",
)
"""File patterns; * matches across folders. tests/sim/disk.py and its parts are left out, because snapshots deep-copy
them."""


def main(folder: Path) -> None:
    """Build the copy in `folder`. Raises SystemExit (see `compile_copy`)."""
    files = sources()
    compile_copy(ROOT, folder, files, [name for name in files if is_compiled(name)], TAPPED)


def is_compiled(name: str) -> bool:
    """Return True if the source is compiled. name: relative to the root."""
    return bool(cores.select_sources([name], COMPILED, cores.LEFT_OUT))


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
