"""Draws the administrator's actions in a run, and their times. tests/sim/admin.py carries them out."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from tests.sim.fault_plan import Fault
from tests.sim.settings import Settings
from transport.ids import NodeId

# kind -> relative frequency
KINDS = {
    "votes": 3,
    "expected": 2,
    "option": 2,
    "token": 3,
    "priority": 3,
    "address": 3,
    "link-add": 2,
    "link-remove": 2,
    "add": 4,
    "remove": 5,
    "rejoin": 3,
    "rotate": 6,
    "two-rotations": 3,
    "two-changes": 4,
    "wrong": 2,
    "stale": 2,
    "set-expected": 2,
    "set-votes": 2,
    "cancel-wait": 1,
}
# Invalid for one node only. The node that receives the request accepts the change, so another member must refuse it.
ELSEWHERE = "wrong-elsewhere"
# Several nodes are added and removed in one change, and the network splits while it is being agreed on.
RESHAPE = "reshape"
# A node gets another site, or none (tests/sim/sites.py).
SITE = "site"
# These leave votes, keys and members of every component unchanged, whatever options decide which one is quorate.
HARMLESS = ("priority", "token", "two-changes", "wrong", "stale", "cancel-wait", ELSEWHERE)
# Overrides by an operator. Afterwards Q1 is not guaranteed, and two components may both change the cluster.
OVERRIDES = ("set-expected", "set-votes")
# These change the votes needed, or the votes of nodes.
MOVING = ("votes", "expected", "add", "remove", "rejoin", "sleep", RESHAPE, *OVERRIDES)
# These change the list of nodes.
MEMBERS = ("add", "remove", "rejoin", RESHAPE)
# These change the data nodes or their votes. Excluded if a disk is lost too, or power with data in memory (S1).
DATA = ("votes", "remove", "rejoin", RESHAPE)
SLEEPING = 0.15  # share of the runs in which nodes sleep, if their options and faults allow it
# After two of these, a node that was absent could not find the others any more.
ONCE = (("address", "link-add", "link-remove"),)
# Over many runs each of these must happen: a change that is done or, if a member must refuse it, refused.
COME_TO_BE = (*(kind for kind in KINDS if kind not in ("rejoin", "two-rotations", "wrong", "stale")), RESHAPE, SITE)
MUST_NOT = ("wrong", "stale", ELSEWHERE)
NUMBER = 900  # number of the partition that belongs to RESHAPE among the faults of its seed
SPARES = 2  # machines outside the cluster that can be added
RETIRE = (0.5, 0.5, 1.0, 30.0)  # seconds until an old cluster key is retired, per run; the last value is the product's


@dataclass(frozen=True, slots=True)
class Action:
    """An action of the administrator. crash: seconds after which a node loses power, or 0 for never."""

    kind: str
    at: float
    crash: float = 0.0


def is_careful(random: Random, settings: Settings) -> bool:
    """Return True if the administrator changes the cluster only while all nodes are in one ring.

    If the options allow two quorate components, this applies to half of the runs, so that their changes still form a
    single sequence.
    """
    return not allows_one_component(settings) and random.random() < 0.5


def draw(
    random: Random, settings: Settings, faults: frozenset[str], careful: bool, first: float, last: float
) -> tuple[Action, ...]:
    """Return 2 to 7 actions between the times `first` and `last`, or none. faults: the kinds of faults in this run."""
    if random.random() < 0.3:
        return ()
    kinds = dict(KINDS)
    if careful:
        kinds = {kind: often for kind, often in kinds.items() if kind not in OVERRIDES}
    elif not allows_one_component(settings):
        kinds = {kind: often for kind, often in kinds.items() if kind in HARMLESS}
    elif random.random() < 0.12:
        kinds = {kind: often for kind, often in kinds.items() if kind in (*HARMLESS, *OVERRIDES)}
    else:
        kinds = {kind: often for kind, often in kinds.items() if kind not in OVERRIDES}
    forgetful = settings.durability == "memory" and "power" in faults
    if _loses_data(settings, faults):
        kinds = {kind: often for kind, often in kinds.items() if kind not in DATA}
    if forgetful:  # only the initial nodes lose power, so an added one would have the only good store
        kinds = {kind: often for kind, often in kinds.items() if kind != "add"}
    actions = []
    for _ in range(random.randint(2, 7)):
        kind = random.choices(list(kinds), list(kinds.values()))[0]
        for group in ONCE:
            if kind in group:
                kinds = {name: often for name, often in kinds.items() if name not in group}
        crash = random.choice((0.0005, 0.002, 0.005, 0.02, 0.1)) if random.random() < 0.2 else 0.0
        actions.append(Action(kind, random.uniform(first, last - 1.5), crash))
    return tuple(sorted(actions, key=lambda action: action.at))


def _loses_data(settings: Settings, faults: frozenset[str]) -> bool:
    forgetful = settings.durability == "memory" and "power" in faults
    return forgetful or bool(faults & {"blank", "rot", "rollback", "snapshot"})


def sleeps(
    random: Random, settings: Settings, faults: frozenset[str], done: tuple[Action, ...], first: float, last: float
) -> tuple[Action, ...]:
    """Return, in some runs, requests to put nodes to sleep and to wake them (tests/sim/sleep.py).

    Some come at the same moment, and some are interrupted by a power failure. done: the other actions.
    """
    overridden = any(action.kind in OVERRIDES for action in done)
    is_possible = allows_one_component(settings) and not settings.quorum.auto_tie_breaker and not overridden
    if not is_possible or not 1 < len(settings.quorum.votes) < 10 or _loses_data(settings, faults):
        return ()
    if random.random() >= SLEEPING:
        return ()
    actions, at = list[Action](), random.uniform(first - 0.5, first + 1.0)
    while at < last - 1.5:
        kind = "sleep" if not actions or random.random() < 0.65 else "wake"
        crash = random.choice((0.002, 0.02, 0.15, 0.3, 2.1, 2.2)) if random.random() < 0.2 else 0.0
        actions.append(Action(kind, at, crash if at + crash < last - 1.0 else 0.0))
        at += random.choice((0.0, 0.001, 0.1, 0.5, 1.0, 2.5, 3.0))
    return tuple(actions)


def mistakes(random: Random, done: tuple[Action, ...], nodes: int, first: float, last: float) -> tuple[Action, ...]:
    """Return, in half of the runs with other actions (`done`), a change that only another member can refuse.

    Return nothing if `done` changes addresses or links, because this change also gives a member another address.
    """
    moved = any(action.kind in group for action in done for group in ONCE)
    if not done or moved or nodes < 2 or random.random() >= 0.5:
        return ()
    return (Action(ELSEWHERE, random.uniform(first, last - 1.5)),)


def reshaped(
    random: Random, done: tuple[Action, ...], nodes: tuple[NodeId, ...], delay: float, first: float, last: float
) -> tuple[Action, Fault] | None:
    """Return, in some runs that remove nodes (`done`), a change of several nodes and a partition that starts while the
    change is being agreed on.

    delay: packet delay in seconds.
    """
    if len(nodes) < 3 or not any(action.kind in ("remove", "rejoin") for action in done) or random.random() >= 0.3:
        return None
    at = random.uniform(first, last - 1.5)
    cut = at + random.uniform(0.5, 12.0) * (delay + 0.0003)
    mixed = random.sample(nodes, len(nodes))
    part = random.randint(1, len(nodes) - 1)
    until = min(last, cut + random.uniform(1.0, 2.5))
    return Action(RESHAPE, at), Fault("partition", cut, until, tuple(mixed[:part]), tuple(mixed[part:]), number=NUMBER)


def allows_one_component(settings: Settings) -> bool:
    """Return True if two components are never quorate at the same time, because of the votes alone or the arbiter's
    record, so changes form a single sequence."""
    q = settings.quorum
    foreign = q.device and not settings.arbiter.is_witness
    special = q.two_node or foreign or q.last_man_standing or q.allow_downscale or q.expected_votes_tracking
    return settings.one_component and not special
