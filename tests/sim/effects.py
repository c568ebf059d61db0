"""Lists the effects that faults must have had over many runs.

A fault without an effect proves nothing. If one of these counts stays zero (tests/sim/required.py), that fault is no
longer drawn, or no longer works.
"""

from __future__ import annotations

from collections.abc import Callable

from tests.sim import actions
from tests.sim.fault_plan import DEVICE
from tests.sim.report import figures
from tests.sim.required import is_required

KEY = "fault: "  # prefix of these names among the counts of a run

# packets affected by any part of the network
PACKETS = ("lost", "reordered", "duplicated", "corrupted", "truncated")
# Faults of tests/sim/fault_plan.py that had their specific effect: a cut path that dropped a packet, a killed process,
# a request refused by a disk, a store found damaged.
FAULTS = (
    "partition",
    "partial",
    "one-way",
    "asymmetric",
    "link-down",
    "flap",
    "clog",
    "mtu-hole",
    "too-big",
    "packet-filter",
    "noise",
    "delay",
    "address-gone",
    "kill",
    "restarts",
    "leave",
    "pause",
    "slow-node",
    "clock-jump",
    "clocks-jump",
    "power",
    "blank",
    "rot",
    "rollback",
    "snapshot",
    "slow-disk",
    "disk-full",
    "disk-broken",
    "disk-hung",
    *DEVICE,
    "replay",
    "reflect",
    "copy",
    "forge",
    "flood",
    "other-cluster",
    "same-name",
)
# Further effects, some of them of several faults.
SINGLE = (
    "link 0 down with another up",
    "resumed with overdue timers",
    "restored with memory",
    "writes lost before their fsync",
    "torn writes",
    "records torn inside",
    "bit flipped in memory",
    "operator overrides",
    "machines joined",
    "restarted in turn",
    "lame duck",
    "shut down",
    "timeouts raised",
    "timeouts lowered",
    "replayed from before a restart",
    "replayed from before a key rotation",
    "cookies requested",
    "runs with strangers as the only fault",
)
# What has happened to protected guests (tests/sim/guests/).
GUESTS = (
    "guests killed",
    "guests fenced",
    "guests taken",
    "guests taken despite a mark",
    "guests marked",
    "guests given up",
    "guests spared",
    "guests relaxed for a restart in turn",
    "guests moved for maintenance",
    "guests moved for sleep",
    "guests brought back",
    "guests shut down",
)
# Results of the administrator's changes. A node that is removed and added again counts as a removal.
CHANGES = (*(f"{kind} done" for kind in actions.COME_TO_BE), *(f"{kind} refused" for kind in actions.MUST_NOT))
EFFECTS = (*PACKETS, *FAULTS, *SINGLE, *GUESTS, *CHANGES)


def missing(total: Callable[[str], float], runs: int) -> list[str]:
    """Return the effects that are missing after this many new seeds. total: returns the sum of a count over all
    runs."""
    never = [name for name in EFFECTS if is_required(name, runs) and not total(KEY + name)]
    return [f"this never happened: {name}" for name in never]


def summary(total: Callable[[str], float], zeros: bool = True) -> str:
    """Return the number of faults and changes of each kind, in several lines. zeros: see `figures`."""
    faults = [(name, total(KEY + name)) for name in EFFECTS if name not in CHANGES]
    changes = [(name, total(KEY + name)) for name in CHANGES]
    return f"{figures('effects of faults', faults, zeros)}\n{figures('changes', changes, zeros)}"
