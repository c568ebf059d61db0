"""Tests the prediction of `status` at the end of a run: breaks the cluster by half, waits, and cuts the power.

Up to two lasting faults are drawn, such as a node that is off, a full disk, or an arbiter that some nodes cannot reach.
Once the cluster is stable, every member of one ring predicts what may fail. Then one of them, several, a site or
the arbiter lose power, and tests/sim/checkers/predictions.py compares the outcome. Sometimes only the disk of a node
that may fail does so, and the others must write all the same (L6).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random

from clusterd.config.sections import HANG_TIMEOUT
from clusterd.node.tolerance import ARBITER, Tolerance
from tests.sim.checkers import predictions
from tests.sim.checkers.predictions import Experiment
from tests.sim.cluster import Cluster
from tests.sim.fault_plan import Fault
from tests.sim.history import ACKED, Call
from transport.ids import NodeId

NEVER = 1e9  # seconds: the end of a lasting fault
FIRST = 300  # number of the first lasting fault
SETTLED = 4.0  # seconds until the cluster is stable, unless a probe must find the fault
PROBED = 38.0  # seconds until every disk has been probed, and a failed one has been given up
STEP = 0.25  # seconds between two attempts to write

NODE_FAULTS = {"kill": 4, "disk-full": 2, "disk-broken": 1, "disk-hung": 2, "blank": 1, "partition": 2, "partial": 1}
ARBITER_FAULTS = {"device-cut": 6, "device-one-way": 2, "device-power": 2, "device-disk": 3, "device-lost": 4}
DISK_FAILURES = ("", "", "", "", "disk-full", "disk-broken", "disk-hung")  # instead of a promised power failure
_ENDING = ("blank", "device-lost")  # the machine starts again, with an empty disk
_SLOW = ("disk-full", "disk-broken", "disk-hung", "device-disk", "device-lost")


def run(cluster: Cluster) -> int:
    """Break the cluster, and test one prediction. Return the number of predictions checked. Raises Violation."""
    plan, clock, random = cluster.plan, cluster.clock, cluster.plan.random("promised failure")
    awake = cluster.sleepers.put_some_to_sleep() if plan.sleeps else cluster.administrator.listed()
    faults = _draw_faults(random, awake, plan.settings.quorum.device, clock.now)
    cluster.faults.schedule(faults)
    lowering = plan.settings.quorum.last_man_standing_window if plan.settings.quorum.last_man_standing else 0.0
    stable = PROBED if any(fault.kind in _SLOW for fault in faults) else SETTLED + lowering
    stable += HANG_TIMEOUT * any(fault.kind == "disk-hung" for fault in faults)
    clock.run(clock.now + 1.0 + stable * plan.settings.slowness)
    predicted = predict(cluster, _choose_ring(cluster, random))
    if predicted:
        failed = _choose_site(cluster, predicted) or _choose_failure(random, predicted)
        disk = plan.random("failed disk").choice(DISK_FAILURES)
        if disk and len(failed) == 1 and all(failed[0] in tolerance.nodes for tolerance in predicted.values()):
            predictions.check_disk_failure(fail(cluster, predicted, failed, disk))
        else:
            predictions.check(fail(cluster, predicted, failed))
    return len(predicted)


def predict(cluster: Cluster, nodes: Sequence[NodeId]) -> dict[NodeId, Tolerance]:
    """Return the predictions of those nodes that are running."""
    hosts = [cluster.hosts[node] for node in nodes]
    return {host.me: host.node.predict_tolerance(host.now()) for host in hosts if host.node is not None}


def fail(
    cluster: Cluster, predicted: dict[NodeId, Tolerance], failed: tuple[NodeId, ...], disk: str = ""
) -> Experiment:
    """Cut the power of these nodes, and let the other predicting nodes try to write.

    disk: a kind of fault that strikes their disks instead.
    """
    clock, started = cluster.clock, cluster.clock.now
    cluster.log(f"predictions: {predicted}; {disk or 'power fails'}: {failed}")
    placed = {node: _sites_of_members(cluster, node, predicted) for node in predicted}
    lost = {node: site for node, sites in placed.items() if (site := _lost_site(sites, failed))}
    unplaced = any("" in sites.values() for sites in placed.values())
    for node in failed:
        if node == ARBITER:
            cluster.arbiter.kill(power=True)
        elif disk:
            storage = cluster.hosts[node].storage
            storage.store.full, storage.store.broken = disk == "disk-full", disk == "disk-broken"
            storage.hang(disk == "disk-hung")
        else:
            cluster.hosts[node].kill(power=True)
    survivors = [cluster.hosts[node] for node in predicted if node not in failed]
    end = started + predictions.WITHIN * cluster.plan.settings.slowness + (HANG_TIMEOUT if disk == "disk-hung" else 0.0)
    # The old ring and the arbiter's last vote last for a while, which must not be taken for success.
    clock.run(started + (predictions.WITHIN / 2 if ARBITER in failed else 2 * cluster.plan.settings.token))
    calls: list[Call] = []
    while survivors and clock.now < end and not any(call.outcome == ACKED for call in calls):
        if all(call.ended is not None for call in calls):
            able = [host for host in survivors if host.node is not None and host.node.replica.write_refusal() is None]
            calls += [cluster.workload.write_at(host.me) for host in able[:3]]
        clock.run(min(end, clock.now + STEP))
    members = {member for host in survivors if host.configured is not None for member in host.configured.members}
    went_on = any(call.outcome == ACKED for call in calls)
    # The prediction does not wait for a window of last_man_standing, which by default is longer than the promise.
    lowers = cluster.plan.settings.quorum.last_man_standing and any(each.concerns for each in predicted.values())
    hangs = any(host.storage.store.hung for host in survivors)  # nor does it wait for such a node to give way
    helped = lowers or hangs or not members <= predicted.keys()
    return Experiment(started, predicted, failed, went_on, helped, lost, unplaced)


def _sites_of_members(cluster: Cluster, node: NodeId, members: Iterable[NodeId]) -> dict[NodeId, str]:
    """Return the site of each member by the configuration of `node`; "" for none."""
    running = cluster.hosts[node].node
    assert running is not None
    sites = running.active_config.config.transport.sites
    return {member: sites.get(member, "") for member in members}


def _lost_site(sites: dict[NodeId, str], failed: tuple[NodeId, ...]) -> str:
    """Return the site whose members are the failed nodes, apart from those without a site; "" if there is none."""
    named = {sites.get(node, "?") for node in failed} - {""}
    whole = all(node in failed for node, site in sites.items() if site in named)
    return named.pop() if len(named) == 1 and whole and ARBITER not in failed else ""


def _choose_site(cluster: Cluster, predicted: dict[NodeId, Tolerance]) -> tuple[NodeId, ...]:
    """Return, in most runs with sites, the members of one site by some configuration, perhaps with those of none."""
    random = cluster.plan.random("failed site")
    sites = _sites_of_members(cluster, random.choice(sorted(predicted)), sorted(predicted))
    names = sorted(set(sites.values()) - {""})
    if not names or random.random() < 0.2:
        return ()
    lost = (random.choice(names), *[""] * random.randint(0, 1))
    return tuple(node for node, site in sites.items() if site in lost)


def _draw_faults(random: Random, nodes: Sequence[NodeId], has_arbiter: bool, now: float) -> list[Fault]:
    kinds = (NODE_FAULTS if len(nodes) > 1 else {}) | (ARBITER_FAULTS if has_arbiter else {})
    faults = []
    for number in range(random.choice((0, 1, 1, 1, 2, 2)) if kinds else 0):
        kind = random.choices(list(kinds), list(kinds.values()))[0]
        kinds = {other: often for other, often in kinds.items() if other != "blank"}
        shuffled = tuple(random.sample(nodes, len(nodes)))
        several = kind in ("partition", "device-cut", "device-one-way")
        size = random.randint(1, max(1, len(nodes) - 1)) if several else 1
        other = shuffled[size:] if kind == "partition" else shuffled[1:2] if kind == "partial" else ()
        at = now + random.uniform(0.01, 0.5)
        until = at + 0.3 if kind in _ENDING else NEVER
        faults.append(Fault(kind, at, until, shuffled[:size], other, float(random.random() < 0.5), FIRST + number))
    return faults


def _choose_ring(cluster: Cluster, random: Random) -> tuple[NodeId, ...]:
    """Return the members of a ring, preferably of one that can write."""
    hosts = [host for node in cluster.administrator.listed() if (host := cluster.hosts[node]).configured is not None]
    writing = [host for host in hosts if host.node is not None and host.node.replica.write_refusal() is None]
    ring = random.choice(writing or hosts).configured if hosts else None
    return () if ring is None else ring.members


def _choose_failure(random: Random, predicted: dict[NodeId, Tolerance]) -> tuple[NodeId, ...]:
    """Return one node or the arbiter, or sometimes as many nodes as a member says may fail at once."""
    count = max(tolerance.count for tolerance in predicted.values())
    if count > 1 and random.random() < 0.5:
        return tuple(sorted(random.sample(sorted(predicted), count)))
    if any(tolerance.arbiter is not None for tolerance in predicted.values()) and random.random() < 0.2:
        return (ARBITER,)
    return (random.choice(sorted(predicted)),)
