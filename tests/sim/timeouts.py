"""Draws runs in which the cluster chooses its timeouts, on a network with distance and stalls.

Such a run has no totem.token. Its quiet period is usually seconds, so that steps in both directions meet its faults.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tests.sim.aspects import aspect
from tests.sim.fault_plan import WARM, Fault
from transport.ids import NodeId

OFTEN = 0.15  # share of the eligible runs
QUIET = (1.0, 2.0, 2.0, 4.0, 600.0)  # seconds
FIRST = 400  # number of the first fault


def draw_quiet(seed: int) -> float:
    """Return the quiet period of a run, or 0.0 if it sets totem.token."""
    random = aspect(seed, "chosen timeouts 2688")  # this name leaves the runs of seeds.txt as they were
    return random.choice(QUIET) if random.random() < OFTEN else 0.0


def add_faults(seed: int, nodes: Sequence[NodeId], faults: Sequence[Fault], last: float) -> tuple[Fault, ...]:
    """Return the faults with stalls, a far node, or both. A stall either loses packets or delays them.

    No node loses or rolls back its state files, which Q4 does not cover for a node that returns within seconds.
    """
    random = aspect(seed, "distance and stalls")
    found = [replace(one, amount=1.0) if one.kind == "blank" else one for one in faults if one.kind != "snapshot"]
    kinds = random.choice((("distance",), ("stalls",), ("stalls",), ("distance", "stalls")))
    at = WARM + random.uniform(0.0, 2.0)
    if "distance" in kinds:
        until, delay = min(last, at + random.uniform(3.0, 9.0)), random.choice((0.1, 0.16, 0.25, 0.4))
        found.append(Fault("delay", at, until, (random.choice(nodes),), amount=delay, number=FIRST))
    for number in range(FIRST + 1, FIRST + 1 + random.randint(1, 3) * ("stalls" in kinds)):
        seconds, side = random.uniform(0.4, 1.3), random.sample(nodes, random.randint(1, len(nodes) - 1))
        rest = tuple(node for node in nodes if node not in side)
        cut = Fault("partition", at, at + seconds, tuple(sorted(side)), rest, number=number)
        if cut.until < last:
            found.append(random.choice((cut, replace(cut, kind="delay", other=(), amount=seconds / 2))))
        at += seconds + random.uniform(1.0, 3.0)
    return tuple(sorted(found, key=lambda fault: (fault.at, fault.kind)))
