"""Draws everything that a seed determines: the cluster, its network, its load and its faults.

Each aspect has its own Random, named by the seed and the aspect. A new choice in one aspect does not affect the others,
so a seed keeps its meaning as far as possible while the simulator grows.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from random import Random

from quorum.options import QuorumOptions
from tests.sim import actions, drills, settings, timeouts
from tests.sim.actions import RETIRE, SPARES, Action
from tests.sim.arbiter import setup
from tests.sim.aspects import aspect
from tests.sim.checkers.quiet_periods import Tempo
from tests.sim.fault_plan import (
    ATTACKS,
    DEVICE,
    KINDS,
    PAIRS,
    STRANGERS,
    WARM,
    Fault,
    draw_attacks,
    draw_faults,
    draw_hanging_disk,
    draw_host_events,
)
from tests.sim.network import Conditions
from tests.sim.settings import Settings
from tests.sim.sites import NO_SITES, Sites, draw_changes
from tests.sim.sites import draw as draw_sites
from transport.ids import LinkId, NodeId

REST = 1.2  # seconds until the drills start
CALM = 5.0  # seconds after the last fault within which everything must converge; longer where the token is slow
MOUNTED = 0.25  # share of all runs
TWO_AND_ARBITER = 0.12  # share of all runs with the most common cluster: two nodes and an arbiter, by default options
WITH_GUESTS = 0.5  # share of the runs with up to nine nodes whose votes and store allow protected guests
PROMISED_FAILURE = 0.5  # share of the runs with up to nine nodes
RESTARTED = 0.15  # share of the runs with restarts in turn, during the faults and after them
SHUT_DOWN = 0.08  # share of the runs with up to nine nodes in which the cluster is shut down; twice that with guests
SHUTDOWN_WITHIN = 3.0  # the longest deadline of a shutdown, in seconds
EVACUATED = 0.4  # share of the runs with guests in which nodes are put into maintenance
CONFIRM = (0, 5, 5, 7)  # seconds; the smallest values the product accepts, so that some windows end during the faults
SIZES = {1: 1, 2: 6, 3: 36, 4: 16, 5: 30, 6: 6, 7: 5, 8: 3, 9: 2, 16: 0.6, 32: 0.25}  # nodes -> relative frequency


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that is decided before a run.

    votes:       node -> votes.
    rate:        operations per second of all clients.
    skew:        offset and rate of each clock.
    lengths:     delay of each link, as a multiple of the usual one.
    mtus:        of each link, if they differ from the configured one (netmtu, which is in `conditions`).
    wake_delay:  seconds from a datagram's arrival until the process reads it, with all that have arrived by then.
    memory_rot:  flip a bit in one node's tree in memory after recovery.
    drills:      single faults at the end.
    pace:        rate of other requests (trees, process groups), as a share of the usual one.
    careful:     the administrator makes changes only while all nodes are in one ring.
    locks:       processes take leases, and others create locks that expire.
    mounts:      nodes with a mounted tree and programs on it.
    guests:      the number of protected guests.
    confirm:     seconds in which all nodes must confirm a changed configuration, 0 for no confirmation.
    promised_failure: at the very end, the prediction of what may fail is put to the test.
    restarts_from: the time from which the nodes are restarted in turn during the faults; 0 for never.
    quiet_restarts: the number of nodes that are restarted in turn after the drills, which nobody may notice.
    shutdown_at: the time at which a shutdown of the whole cluster is requested; 0 for never.
    evacuations: nodes are put into maintenance, and their guests move away and back.
    quiet:       seconds after which a cluster that chooses its timeouts lowers them; 0 if totem.token is set.
    luck:        another number changes everything that is not planned: delays, losses, and actions of clients.
    """

    seed: int
    nodes: tuple[NodeId, ...]
    votes: dict[NodeId, int] = field(hash=False)
    links: tuple[LinkId, ...]
    lengths: tuple[float, ...]
    settings: Settings
    rate: float
    keys: int
    value_bytes: int
    conditions: Conditions
    wake_delay: float
    skew: dict[NodeId, tuple[float, float]] = field(hash=False)
    faults: tuple[Fault, ...]
    faults_end: float
    actions: tuple[Action, ...] = ()
    retire_after: float = RETIRE[-1]
    luck: int = 0
    memory_rot: bool = False
    drills: tuple[Fault, ...] = ()
    pace: float = 1.0
    careful: bool = False
    mtus: tuple[int, ...] = ()
    locks: bool = False
    mounts: tuple[NodeId, ...] = ()
    confirm: int = 0
    promised_failure: bool = False
    restarts_from: float = 0.0
    quiet_restarts: int = 0
    guests: int = 0
    sites: Sites = NO_SITES
    quiet: float = 0.0
    shutdown_at: float = 0.0
    evacuations: bool = False

    def random(self, name: str) -> Random:
        """Return the Random for one aspect of the events while this plan runs."""
        return aspect(self.seed, f"{name} {self.luck}" if self.luck else name)

    @property
    def spares(self) -> tuple[NodeId, ...]:
        """Machines that are not nodes at the start."""
        return tuple(range(len(self.nodes) + 1, len(self.nodes) + 1 + SPARES)) if self.actions else ()

    @property
    def attacked_alone(self) -> bool:
        """True if attackers and other clusters are the only faults of this run."""
        return bool(self.faults) and all(fault.kind in (*ATTACKS, *STRANGERS) for fault in self.faults)

    @property
    def overridden(self) -> bool:
        """True if an operator sets votes at runtime. Afterwards the options guarantee nothing."""
        return any(action.kind in actions.OVERRIDES for action in self.actions)

    @property
    def one_line(self) -> bool:
        """True if two components can never change the cluster at the same time."""
        return (self.careful or actions.allows_one_component(self.settings)) and not self.overridden

    @property
    def by_votes(self) -> bool:
        """True if a quorate ring has more than half of the votes in its active configuration."""
        return actions.allows_one_component(self.settings) and not self.overridden

    @property
    def exclusive(self) -> bool:
        """True if two components are never quorate at the same time (Q1)."""
        moved = self.moving and not actions.allows_one_component(self.settings)
        return self.settings.one_component and not self.overridden and not moved

    @property
    def moving(self) -> bool:
        """True if votes, or the votes needed, change during the run."""
        return any(action.kind in actions.MOVING for action in self.actions)

    @property
    def members_move(self) -> bool:
        """True if the list of nodes changes during the run. There are no drills then."""
        return any(action.kind in actions.MEMBERS for action in self.actions)

    @property
    def sleeps(self) -> bool:
        """True if nodes are put to sleep."""
        return any(action.kind == "sleep" for action in self.actions)

    @property
    def seconds(self) -> float:
        return self.faults_end + CALM * self.settings.slowness

    @property
    def tempo(self) -> Tempo:
        """The timing that L2 to L4 are measured by."""
        token, net = self.settings.token, self.conditions
        lowered = any(action.kind in ("token", "two-changes") for action in self.actions)
        hop = net.delay * max(self.lengths) + net.jitter + self.wake_delay + 0.0005 + self.sites.round_trip / 2
        least = (settings.TOKEN_MS / 1000 if self.quiet else token) * (0.75 if lowered else 1.0)
        return Tempo(token, least, self.settings.slowness, hop * len(self.nodes), net.loss == 0.0)

    def __str__(self) -> str:
        votes = "" if set(self.votes.values()) == {1} else f" with votes {list(self.votes.values())}"
        links = f"{len(self.links)} link{'s' * (len(self.links) > 1)}"
        kinds = ", ".join(fault.kind for fault in self.faults)
        done = ", ".join(action.kind for action in self.actions)
        confirmed = f", confirmation within {self.confirm} s" if self.confirm else ""
        administrator = f"; {'careful ' * self.careful}administrator: {done}{confirmed}" if done else ""
        drills = f"; then {', '.join(fault.kind for fault in self.drills)}" if self.drills else ""
        load = f"{self.rate:g} operations/s on {self.keys} keys of {self.value_bytes} bytes"
        net = self.conditions
        mtu = f"netmtu {net.mtu}, MTU {' '.join(map(str, self.mtus))}" if self.mtus else f"MTU {net.mtu}"
        network = f"{mtu}, {net.delay * 1000:g} ms" + (f", {net.loss * 100:g} % loss" if net.loss else "")
        mounted = f"; mounted on {' '.join(map(str, self.mounts))}" if self.mounts else ""
        what = (
            f"{len(self.nodes)} node{'s' * (len(self.nodes) > 1)}{votes}, {links}, {network}, {self.settings}; {load}"
        )
        drills += f"; restarts in turn from {self.restarts_from:.1f} s" if self.restarts_from else ""
        drills += f"; {self.quiet_restarts} quiet restarts" if self.quiet_restarts else ""
        drills += f"; a shutdown at {self.shutdown_at:.1f} s" if self.shutdown_at else ""
        drills += "; a promised failure" if self.promised_failure else ""
        rot = "; a bit flips in memory" if self.memory_rot else ""
        what += str(self.sites)
        what += f"; chosen timeouts, lowered after {self.quiet:g} s" if self.quiet else ""
        what += "; leases and locks" if self.locks else ""
        what += f"; {self.guests} protected guests" if self.guests else ""
        what += " and node maintenance" if self.evacuations else ""
        return f"{what}; faults: {kinds or 'none'}{administrator}{rot}{mounted}{drills}"


def draw(seed: int, nodes: int | None = None) -> tuple[Plan, Random]:
    """Return the plan of a seed, and the Random for the events in it."""
    count = nodes or aspect(seed, "size").choices(list(SIZES), list(SIZES.values()))[0]
    ids = tuple(range(1, count + 1))
    with_arbiter = nodes is None and aspect(seed, "two nodes and an arbiter").random() < TWO_AND_ARBITER
    if with_arbiter:
        count, ids = 2, (1, 2)
    random = aspect(seed, "votes")
    weighted = random.random() < 0.15 and not with_arbiter
    votes = {node: random.choice((1, 1, 2)) if weighted else 1 for node in ids}
    random = aspect(seed, "without a vote")
    if count >= 3 and random.random() < 0.06:
        votes[random.choice(ids)] = 0
    random = aspect(seed, "links")
    links = tuple(range(random.choice((1, 2, 2, 2, 3)) if count < 10 else random.choice((1, 2))))
    lengths = tuple(random.choice((1.0, 1.0, 1.0, 1.5, 3.0)) for _ in links)
    drawn = settings.draw(aspect(seed, "settings"), aspect(seed, "rare settings"), votes, links)
    if with_arbiter:
        drawn = replace(drawn, quorum=QuorumOptions(votes=votes, device=True, device_votes=1))
    if drawn.quorum.device:
        drawn = replace(drawn, arbiter=setup.draw(aspect(seed, "arbiter"), count))
    random = aspect(seed, "network")
    base = Conditions(delay=random.choice((0.0002, 0.0005, 0.001, 0.002)), jitter=random.choice((0.0001, 0.0005)))
    base.mtu = random.choice((1500, 1500, 1500, 1400, 9000))
    if random.random() < 0.3:
        base.loss = random.choice((0.001, 0.01))
    wake_delay = random.choice((50e-6, 100e-6, 200e-6))
    random = aspect(seed, "MTUs")
    mtus = tuple(random.choice((1280, 1400, 1500, 9000)) for _ in links) if random.random() < 0.12 else ()
    random = aspect(seed, "load")
    rate, keys = random.choice((15.0, 20.0, 20.0, 40.0)), random.choice((4, 8, 16))
    value_bytes = random.choice((16, 100, 1000, 6000))
    random = aspect(seed, "clocks")
    skew = {node: (random.uniform(0.0, 1000.0), random.uniform(0.995, 1.005)) for node in range(1, count + 3)}
    last = WARM + aspect(seed, "length").uniform(9.0, 12.0)
    kinds = {kind: often for kind, often in KINDS.items() if count > 1 or kind not in PAIRS}
    if drawn.quorum.device:
        kinds |= DEVICE
    if drawn.may_be_narrow and "partition" in kinds:
        kinds["partition"] *= 4
    faults = draw_faults(seed, ids, votes, links, last, kinds, halves=drawn.may_be_narrow, witness=drawn.has_witness)
    faults += draw_hanging_disk(seed, ids, last) + draw_host_events(seed, ids, links, last)
    unfriendly, alone = draw_attacks(seed, last)
    if alone:
        faults, base.loss = (), 0.0
    faults += unfriendly
    faults = tuple(sorted(faults, key=lambda fault: (fault.at, fault.kind)))
    random = aspect(seed, "administrator")
    retire_after = random.choice(RETIRE)
    kinds_drawn = frozenset(fault.kind for fault in faults)
    careful = actions.is_careful(aspect(seed, "careful"), drawn)
    done = actions.draw(random, drawn, kinds_drawn, careful, WARM, last) if not alone else ()
    done += actions.mistakes(aspect(seed, "mistakes"), done, count, WARM, last)
    if several := actions.reshaped(aspect(seed, "reshape"), done, ids, base.delay, WARM, last):
        done += several[:1]
        faults = tuple(sorted((*faults, several[1]), key=lambda fault: (fault.at, fault.kind)))
    if not alone:
        done += actions.sleeps(aspect(seed, "members that sleep at night"), drawn, kinds_drawn, done, WARM, last)
    sites = draw_sites(aspect(seed, "sites"), ids)
    done += draw_changes(aspect(seed, "changes of sites"), sites, WARM, last) if not alone else ()
    random = aspect(seed, "mounts")
    mounts = sorted(random.sample(ids, min(count, random.randint(1, 3)))) if random.random() < MOUNTED else ()
    plan = Plan(
        seed=seed,
        nodes=ids,
        votes=votes,
        links=links,
        lengths=lengths,
        settings=drawn,
        rate=rate,
        keys=keys,
        value_bytes=value_bytes,
        conditions=base,
        wake_delay=wake_delay,
        skew=skew,
        faults=faults,
        faults_end=last,
        mtus=mtus,
        sites=sites,
        mounts=tuple(mounts),
        actions=tuple(sorted(done, key=lambda action: action.at)),
        retire_after=retire_after,
        careful=careful and bool(done),
        promised_failure=count <= 9 and aspect(seed, "promised failure").random() < PROMISED_FAILURE,
        locks=aspect(seed, "locks").random() < 0.4,
        memory_rot=count >= 3 and aspect(seed, "memory rot").random() < 0.06,
        confirm=aspect(seed, "confirm").choice(CONFIRM) if done else 0,
    )
    random = aspect(seed, "guests")
    is_safe = plan.by_votes and drawn.durability == "disk" and sum(votes.values()) + drawn.quorum.votes_of_device >= 3
    if is_safe and 2 <= count <= 9 and random.random() < WITH_GUESTS:
        plan = replace(plan, guests=random.randint(count, count + 2))
    if count > 1 and not alone and drawn.token * 1000 == settings.TOKEN_MS and (quiet := timeouts.draw_quiet(seed)):
        faults = timeouts.add_faults(seed, ids, plan.faults, last)
        plan = replace(plan, quiet=quiet, faults=faults, promised_failure=False)
    # after an override, fewer votes may be present than are waited for, each time quorum is lost
    waits = plan.overridden and drawn.quorum.waits_for_all
    if not (plan.memory_rot or plan.members_move or plan.confirm or plan.quiet or waits):
        plan = replace(plan, drills=drills.draw(seed, ids, plan.tempo, plan.seconds + REST))
    plan = _with_shutdown(_with_restarts(plan))
    plan = replace(plan, evacuations=plan.guests > 0 and aspect(seed, "evacuations").random() < EVACUATED)
    return plan, plan.random("run")


def _with_shutdown(plan: Plan) -> Plan:
    """Return the plan with a shutdown in some runs. It is over before the faults end."""
    random = aspect(plan.seed, "shutdown")
    if len(plan.nodes) > 9 or plan.attacked_alone or random.random() >= SHUT_DOWN * (2 if plan.guests else 1):
        return plan
    return replace(plan, shutdown_at=random.uniform(WARM, plan.faults_end - SHUTDOWN_WITHIN - 1.5))


def _with_restarts(plan: Plan) -> Plan:
    """Return the plan with planned restarts in some runs, and more often beside an arbiter."""
    random = aspect(plan.seed, "planned restarts")
    share = RESTARTED * (3 if plan.settings.quorum.device else 1) if 1 < len(plan.nodes) <= 9 else 0.0
    if random.random() < share and not plan.attacked_alone:
        plan = replace(plan, restarts_from=random.uniform(WARM, plan.faults_end - 2.0))
    if random.random() < share and plan.tempo.lossless and not plan.overridden:
        plan = replace(plan, quiet_restarts=2)
    return plan
