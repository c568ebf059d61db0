"""Checks that the prediction in `status` is true (T1), by comparing it with a failure that really happened.

A promised failure must not stop the writes. A failure that was not promised must stop them, unless the prediction says
that a fact is unknown, or the outcome depended on a node outside the ring, about which the members know nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from clusterd.node.tolerance import ARBITER, Obstacle, Tolerance
from tests.sim.history import Violation
from transport.ids import NodeId

NAME = "T1"
WITHIN = 10.0  # seconds after a failure in which a survivor must acknowledge a write, with the default timeouts


@dataclass(frozen=True, slots=True)
class Experiment:
    """A power failure in a ring that had been stable.

    predictions: what each member had predicted.
    failed:      the nodes that lost power, or ARBITER.
    went_on:     a surviving member acknowledged a write in time.
    helped:      the survivors were joined by a node from outside their ring, have lowered their expected votes, or
                 include one whose disk hangs.
    sites:       for each member, the site that has failed by its configuration, if the failed nodes are exactly one.
    unplaced:    some member has no site, so that a site may be denied for that reason alone.
    """

    at: float
    predictions: Mapping[NodeId, Tolerance]
    failed: tuple[NodeId, ...]
    went_on: bool
    helped: bool = False
    sites: Mapping[NodeId, str] = field(default_factory=dict)
    unplaced: bool = False


def is_promised(tolerance: Tolerance, failed: tuple[NodeId, ...]) -> bool:
    """Return True if the prediction says that writes go on after this failure."""
    if len(failed) > 1:
        return len(failed) <= tolerance.count
    return bool(tolerance.arbiter) if failed == (ARBITER,) else failed[0] in tolerance.nodes


def check(experiment: Experiment) -> None:
    """Check the predictions of all members. Raises Violation."""
    failed = experiment.failed
    what = " and ".join("the arbiter" if node == ARBITER else f"node {node}" for node in failed)
    excuses = {Obstacle.ARBITER_UNKNOWN}
    if any(tolerance.obstacle is not Obstacle.NO_WRITES for tolerance in experiment.predictions.values()):
        excuses.add(Obstacle.NO_WRITES)  # a member without a quorum of its own does not know that others have one
    for node, tolerance in experiment.predictions.items():
        site = experiment.sites.get(node)
        promised = site in tolerance.sites or is_promised(tolerance, failed)
        if promised and not experiment.went_on:
            raise Violation(experiment.at, NAME, f"node {node} said that {what} may fail, but the writes stopped")
        is_predicted = len(failed) == 1 or (site is not None and not experiment.unplaced)
        is_excused = experiment.helped or not is_predicted or tolerance.obstacle in excuses
        if experiment.went_on and not promised and not is_excused:
            text = f"node {node} said that {what} may not fail ({tolerance.obstacle.value}), but the writes went on"
            raise Violation(experiment.at, NAME, text)


def check_disk_failure(experiment: Experiment) -> None:
    """Check that the failure of a disk does not stop a cluster that could lose its node (L6). Raises Violation."""
    if not experiment.went_on:
        text = f"node {experiment.failed[0]} may fail, but the failure of its disk stopped the writes"
        raise Violation(experiment.at, "L6", text)
