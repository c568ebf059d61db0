"""Runs the phases of a scenario: faults, recovery, and the checks after it.

tests/sim/checkers/liveness.py defines what a cluster must achieve after recovery, and the time limits.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from clusterd.node.node import Node
from tests.sim import drills, promised_failure, restarts
from tests.sim.checkers import attack, liveness, memory, predictions
from tests.sim.cluster import Cluster
from tests.sim.fault_plan import STRANGERS
from tests.sim.judge import Judge
from tests.sim.mounts import SETTLED
from tests.sim.other_cluster import THEIRS
from tests.sim.recovery import recover
from tests.sim.shutdown import ClusterShutdown
from tests.sim.workload import ASKED_FROM, ASKED_ON, last_path
from transport.ids import NodeId

VOTED_WITHIN = 25.0  # seconds until an arbiter that has just started votes for half of the data
STEP = 0.1  # seconds between two looks at the stores
REST_WITHIN = 1.0  # seconds after the end in which pending messages arrive; E7 covers the others


class Scenario:
    """The scenario of one cluster. It can run once."""

    def __init__(self, cluster: Cluster, judge: Judge) -> None:
        self._cluster = cluster
        self._judge = judge
        self._plan = cluster.plan
        self._clock = cluster.clock
        self._samples: dict[NodeId, attack.Sample] = {}

    def run(self) -> None:
        """Run all phases. Raises Violation for the first broken promise."""
        cluster, plan, clock = self._cluster, self._plan, self._clock
        self._start()
        clock.run(plan.faults_end)
        cluster.heal()
        slowness = plan.settings.slowness
        if plan.overridden:
            clock.at(plan.faults_end + liveness.RING_WITHIN * slowness / 2, cluster.administrator.end_override)
        clock.run(plan.faults_end + ASKED_ON)
        self._check_attack()
        cluster.workload.stop()
        cluster.tree_load.stop()
        cluster.lock_load.stop()
        cluster.mounts.stop()
        cluster.guests.end()
        cluster.processes.stop()
        cluster.adopt_timeouts()
        plan = self._plan = replace(cluster.plan, faults_end=clock.now) if plan.quiet else plan
        slowness = plan.settings.slowness
        within = max(liveness.RING_WITHIN * slowness, plan.tempo.settled)
        clock.run(plan.faults_end + within)
        late = self._wait_for_sleepers(within)
        late += self._wait_for_quorum(within)
        late = self._wait_for_trials(within) or self._wait_for_added(within) or late
        late = self._wait_for_hold_downs(within) or late
        listed = cluster.administrator.listed()
        if (
            self._has_two_histories()
        ):  # the configurations may differ too, so one may list nodes that the other does not
            return
        liveness.check_ring(clock.now, listed, cluster.node_states())
        clock.run(plan.faults_end + late + max(liveness.STORE_WITHIN * slowness, within))
        late += self._recover_lost_half()
        if self._has_two_histories():
            return
        liveness.check_store(clock.now, cluster.node_states())
        last = [cluster.workload.write_at(node) for node in listed]
        if plan.one_line:
            cluster.administrator.start_final_changes()
        clock.run(plan.seconds + late)
        cluster.rest(plan.seconds + late + REST_WITHIN)
        members = cluster.administrator.listed()  # a removal may have ended since
        liveness.check_last_writes(clock.now, [call for call in last if call.node in members])
        cluster.administrator.check_final_changes(clock.now)
        cluster.lock_load.check_end(members)
        if plan.memory_rot:
            self._rot_in_memory()
        for kind, strangers in cluster.other_clusters.items():
            attack.check_strangers(clock.now, STRANGERS[kind], strangers.members, THEIRS)
        self._run_drills()
        restarts.restart_undisturbed(cluster)
        for watcher in cluster.watchers:
            watcher.check_up_to_date(clock.now, cluster.administrator.listed())
        if plan.mounts:
            clock.run(clock.now + SETTLED)
            cluster.rest(clock.now + REST_WITHIN)
            cluster.mounts.check_settled(cluster.administrator.listed())
        self._judge.finish()
        self._judge.check()
        if plan.promised_failure:
            self._judge.add_checks(predictions.NAME, promised_failure.run(cluster))

    def _start(self) -> None:
        """Start all nodes, loads and scheduled events."""
        cluster, plan, clock = self._cluster, self._plan, self._clock
        cluster.log(str(plan))
        for node in plan.nodes:
            clock.at(cluster.random.uniform(0.0, 0.3), cluster.hosts[node].start)
        cluster.workload.start(ASKED_FROM)
        cluster.tree_load.start(0.6)
        cluster.processes.start(0.7)
        cluster.lock_load.start(0.8)
        cluster.mounts.start(0.8)
        cluster.guests.begin(events=True)
        for watcher in cluster.watchers:
            watcher.start()
        cluster.faults.schedule(plan.faults)
        if plan.attacked_alone:
            clock.at(plan.faults[0].at - 0.01, self._save_samples)
        cluster.administrator.schedule(plan.actions)
        restarts.RollingRestart(cluster).schedule()
        ClusterShutdown(cluster).schedule()
        cluster.monitor.start()

    def _wait_for_sleepers(self, within: float) -> float:
        """Wake all nodes, and wait until they have their votes. Return the additional seconds."""
        if not self._cluster.sleepers.wake_all():
            return 0.0
        self._clock.run(self._clock.now + within)
        return self._clock.now - within - self._plan.faults_end

    def _wait_for_quorum(self, within: float) -> float:
        """Wait for the arbiter if no node is quorate without its vote. Return the additional seconds.

        This happens only if the quorum device has at least as many votes as all nodes together.
        """
        for state in self._cluster.node_states():
            if state.quorate or not ("the arbiter" in state.reason or "clusterctl recover" in state.reason):
                return 0.0
        waited = self._recover_lost_half()
        if not waited:
            return 0.0
        self._clock.run(self._clock.now + within)  # new holders of the data form another ring
        return waited + within

    def _wait_for_added(self, within: float) -> float:
        """Wait for machines that were added and started after the last fault. Return the additional seconds."""
        cluster, plan, clock = self._cluster, self._plan, self._clock
        if not plan.members_move:
            return 0.0
        latest = plan.faults_end + 2 * within
        while (started := min(cluster.history.processes[-1].started, latest)) + within > clock.now:
            clock.run(started + within)
        return clock.now - within - plan.faults_end

    def _wait_for_hold_downs(self, within: float) -> float:
        """Wait until nodes that failed repeatedly have had time to rejoin. Return the additional seconds."""
        cluster, clock, waited = self._cluster, self._clock, False
        while (end := cluster.monitor.last_hold_down_end()) + within > clock.now:
            clock.run(end + within)
            waited = True
        return clock.now - within - self._plan.faults_end if waited else 0.0

    def _wait_for_trials(self, within: float) -> float:
        """Wait until unconfirmed configurations are confirmed or rolled back (A5). Return the additional seconds.

        Until then nodes may search for each other with two configurations in turn.
        """
        cluster, clock = self._cluster, self._clock
        if not cluster.is_unconfirmed():
            return 0.0
        self._recover_lost_half()  # until then, no configuration is rolled back
        cluster.finish_trials()
        clock.run(clock.now + within)
        return clock.now - within - self._plan.faults_end

    def _recover_lost_half(self) -> float:
        """Wait for the arbiter if half of the data was lost with a disk. Return the additional seconds.

        If nobody else had the newest writes, an operator decides to continue without them.
        """
        cluster, clock, started = self._cluster, self._clock, self._clock.now
        if not self._plan.settings.quorum.device or not cluster.history.disk_losses:
            return 0.0
        closed = 0
        while clock.now < started + VOTED_WITHIN:
            waiting = [s for s in cluster.node_states() if not s.writable or s.store != "synced"]
            if len(waiting) < closed:
                cluster.history.opened_late.append(clock.now)
            closed = len(waiting)
            if not waiting:
                break
            if all("clusterctl recover" in state.reason for state in waiting):
                chosen = next((s.node for s in waiting if not recover(clock, cluster.hosts[s.node])), None)
                cluster.history.opened_late.append(clock.now)
                if chosen is not None:
                    cluster.history.recoveries.append(clock.now)
                cluster.log(f"an operator makes the tree of node {chosen} authoritative")
            clock.run(clock.now + STEP)
        if clock.now > started:  # another ring then proves to the arbiter that the filled nodes have all data
            clock.run(clock.now + liveness.STORE_WITHIN * self._plan.settings.slowness)
        return clock.now - started

    def _has_two_histories(self) -> bool:
        """Return True if two committed histories have met, between which only an operator can choose. The run then
        ends.

        This is allowed in two cases. With `durability: memory`, a power failure may leave acknowledged writes on a
        single disk, while the other nodes continue without that disk. An old copy of a disk also goes unrecognized if
        all nodes that have seen the newer state are absent.
        """
        cluster, history = self._cluster, self._cluster.history
        if not any("both committed by a data majority" in condition.reason for condition in cluster.node_states()):
            return False
        put_back = any(fault.kind in ("rollback", "snapshot") for fault in self._plan.faults)
        if not put_back and not (history.in_memory and history.power_losses):
            return False
        cluster.log("two histories have met, which is allowed here; an operator would have to choose, so the run ends")
        cluster.rest(self._plan.seconds)
        self._judge.check_rings()
        return True

    # -- after recovery --------------------------------------------------------------------------------------

    def _rot_in_memory(self) -> None:
        """Flip a bit in one node's tree. The members compare their trees during writes, and this node must be resynced
        (S4)."""
        cluster, clock = self._cluster, self._clock
        listed, random = cluster.administrator.listed(), self._plan.random("memory rot")
        rotten = cluster.hosts[random.choice(listed)]
        if len(listed) < 3:
            return
        writer = next(node for node in listed if node != rotten.me)
        assert rotten.node is not None
        path = rot_in_memory(rotten.node, random, spared=last_path(writer))
        if path is None:
            return
        rotten.socket.rotten = True
        cluster.log(f"a bit of {path} flips in the memory of node {rotten.me}")
        before = {node: cluster.hosts[node].storage.transfers for node in listed}
        last = cluster.workload.write_at(writer)
        clock.run(clock.now + memory.COMPARED_WITHIN * self._plan.settings.slowness)
        resynced = [node for node in listed if cluster.hosts[node].storage.transfers > before[node]]
        memory.check(clock.now, rotten.me, resynced)
        liveness.check_store(clock.now, cluster.node_states())
        liveness.check_last_writes(clock.now, [last])
        rotten.did["bit flipped in memory"] += 1

    def _run_drills(self) -> None:
        """Cause single faults in a quiet cluster, and check that it recovers."""
        cluster, plan, clock = self._cluster, self._plan, self._clock
        if not plan.drills:
            return
        cluster.faults.schedule(plan.drills)
        clock.run(drills.end_time(plan.drills, plan.tempo))
        self._wait_for_hold_downs(max(liveness.RING_WITHIN * plan.settings.slowness, plan.tempo.settled))
        listed = cluster.administrator.listed()
        liveness.check_ring(clock.now, listed, cluster.node_states())
        cluster.rest(clock.now + liveness.STORE_WITHIN * plan.settings.slowness)
        liveness.check_store(clock.now, cluster.node_states())

    # -- runs with strangers as the only fault (X1) ------------------------------------------------------------

    def _save_samples(self) -> None:
        self._samples = {look.node: look for look in self._take_samples()}

    def _take_samples(self) -> list[attack.Sample]:
        now, hosts = self._clock.now, self._cluster.hosts.values()
        return [attack.take_sample(now, h.me, h.process_number, h.node, h.log.lines) for h in hosts if h.node and h.log]

    def _check_attack(self) -> None:
        if not self._plan.attacked_alone:
            return
        cluster = self._cluster
        for after in self._take_samples():
            by_all = (cluster.attacker.arrived, *(strangers.arrived for strangers in cluster.other_clusters.values()))
            arrived = sum(arrived[after.node, after.process] for arrived in by_all)
            attack.check_only_strangers(self._samples[after.node], after, arrived)
            self._judge.add_checks("X1", 1)
        attack.check_answers(self._clock.now, cluster.attacker.amplified())


def rot_in_memory(node: Node, random: Random, spared: str) -> str | None:
    """Flip a bit of a file in this node's tree in memory. Return the file's path, or None if there is no file except
    the spared one."""
    tree = node.replica.state._tree
    files = sorted(path for path, entry in tree.entries.items() if entry.data and path != spared)
    if not files:
        return None
    entry = tree.entries[random.choice(files)]
    data = bytearray(entry.data[:])
    data[random.randrange(len(data))] ^= 1 << random.randrange(8)
    entry.data = bytes(data)
    return entry.path
