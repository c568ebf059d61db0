"""Runs all checkers at the end of a run, and counts what happened in it."""

from __future__ import annotations

from collections import Counter

from cfs.log.records import EpochKind
from clusterd.node.node import Node
from tests.sim import actions, effects
from tests.sim.checkers import (
    administration,
    departures,
    ended,
    evs,
    exactly_once,
    groups,
    guests,
    linearizability,
    mounts,
    one_component,
    pauses,
    planned_work,
    replay,
    routes,
    sleep,
    stable_rings,
    store,
    verdict_order,
    voter_set,
    watches,
)
from tests.sim.checkers.changes import DONE
from tests.sim.checkers.changes import REFUSED as REFUSED_CHANGE
from tests.sim.checkers.quiet_periods import QuietPeriods, Trouble
from tests.sim.cluster import Cluster
from tests.sim.effects import PACKETS
from tests.sim.fault_plan import ATTACKS
from tests.sim.history import ACKED, REFUSED, FinalStore
from tests.sim.host import SimulatedHost
from tests.sim.monitor import SAMPLE
from tests.sim.report import JUDGED
from tests.sim.workload import ASKED_FROM, ASKED_ON
from transport.ids import NodeId


class Judge:
    """The checks at the end of one run."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._judged: Counter[str] = Counter()  # number of checks per promise
        self._group_messages = 0
        self._undecided = self._watched = self._replayed = 0

    # -- checks ----------------------------------------------------------------------------------------------

    def finish(self) -> None:
        """Add the final state of nodes and disks to the history."""
        cluster, history = self._cluster, self._cluster.history
        logged: set[bytes] = set()
        listed = cluster.administrator.listed()
        cluster.recorder.finish({node: running for node in listed if (running := cluster.hosts[node].node)})
        for node, host in cluster.hosts.items():
            host.finish()
            logged |= host.storage.ever_logged
            for version, votes in host.storage.voter_sets:
                history.voter_sets.setdefault(version, set()).add(votes)
            for ring, record in sorted(host.storage.epochs.items()):
                history.epochs.setdefault(ring, record)
            for place, body in host.storage.records.items():
                history.records.setdefault(place, body)
            if node in listed:
                assert host.node is not None
                history.final.append(self._final(node, host, host.node))
        history.logged = frozenset(logged)

    def _final(self, node: NodeId, host: SimulatedHost, running: Node) -> FinalStore:
        state = running.replica.state
        outcomes: dict[bytes, tuple[str, int]] = {}
        history = self._cluster.history
        idents = dict.fromkeys(call.id for call in history.calls if not call.is_read)
        for ident in idents | dict.fromkeys(one.id for one in history.applied):  # nodes write by themselves too
            result = state.outcome(ident)
            if result is not None:
                outcomes[ident] = (result.code.name, result.revision)
        values = {entry.path: (bytes(entry.data), entry.revision) for entry in state.ls(recursive=True)}
        discarded, epoch = host.storage.discarded(), running.replica.log.end.epoch
        return FinalStore(node, state.revision, state.digest(), outcomes, values, discarded, epoch, state.index)

    def check_rings(self) -> None:
        """Run the checks that also apply to a cluster whose store waits for an operator. Raises Violation."""
        self._judged["E1-E15"] = evs.check(self._cluster.history)
        self._check_verdicts()

    def check(self, timely: bool = True) -> None:
        """Run all checks, after `finish`. Raises Violation. timely: include L2 to L4."""
        cluster, history, judged = self._cluster, self._cluster.history, self._judged
        judged["E1-E15"], judged["E13-E14"] = evs.check(history), evs.safe_deliveries(history)
        self._group_messages = groups.check(cluster.processes.lives, cluster.administrator.listed())
        judged["G1-G6"] = self._group_messages
        judged["K1-K3"], judged["K4"] = cluster.lock_load.leases.judged, cluster.lock_load.expiry.judged
        judged.update(administration.check(cluster.recorder.log, history, cluster.plan.one_line, cluster.plan.by_votes))
        if timely:
            self._check_quiet_periods()
        self._check_verdicts()
        judged.update(sleep.check(cluster.sleepers.fell_asleep, cluster.sleepers.woke))
        judged[planned_work.NAME] = planned_work.check(history)
        judged[routes.NAME] = self._check_routes()
        judged.update(store.check(history))
        judged["V1"] = guests.check(history)
        judged["voter set"] = voter_set.check(history)
        judged["watch"] = self._watched = watches.check(history)
        judged["once"] = exactly_once.check(history)
        if cluster.plan.mounts:
            judged[mounts.NAME] = mounts.check(cluster.clock.now, cluster.mounts.records, history)
        self._replayed = replay.check(history)
        judged["S4"] += self._replayed
        self._undecided = linearizability.check(history)
        judged["S2"] = sum(len(calls) for _, calls in linearizability.registers(history))
        judged["S2 of moves"] = sum(len(calls) for _, calls in linearizability.directories(history))
        judged["Q2"], judged["L1"] = cluster.verdicts.judged, 1
        judged["Q3"] += cluster.verdicts.barriers
        judged["Q4"] = cluster.monitor.leases.judged
        judged["Q4 after a pause"] = cluster.monitor.leases.woken
        judged["X1 of tables"] = cluster.monitor.tables
        judged["S6"] = sum(process.claims for process in history.processes)
        judged["Q5"] += sum(host.socket.accepted for host in cluster.hosts.values())

    def add_checks(self, promise: str, times: int) -> None:
        """Add the number of checks made during the run."""
        self._judged[promise] += times

    def _check_routes(self) -> int:
        cluster, checked = self._cluster, 0
        for host in cluster.hosts.values():
            node = host.node
            if (
                node is not None
                and node.endpoint.srp.phase == "operational"
                and node.endpoint.srp.members[0] == host.me
            ):
                sites = node.active_config.config.transport.sites
                checked += routes.check(cluster.clock.now, node.endpoint.srp.route, sites)
        return checked

    def _check_verdicts(self) -> None:
        history = self._cluster.history
        self._judged["Q1"] = one_component.check(history)
        self._judged["Q3"] = verdict_order.check(history)

    def _check_quiet_periods(self) -> None:
        plan, log = self._cluster.plan, self._cluster.recorder.log
        troubles = [Trouble(fault.kind, fault.at, fault.until) for fault in (*plan.faults, *plan.drills)]
        troubles += [Trouble("shutdown", plan.shutdown_at, plan.faults_end)] if plan.shutdown_at else []
        # When a hold-down ends, the node returns, although nothing else has changed.
        troubles += [Trouble("held-down", at - SAMPLE, at + 2 * SAMPLE) for at in self._cluster.history.held_down]
        changes = (
            [action.at for action in plan.actions] + [one.at for one in log.in_force] + [key.at for key in log.keys]
        )
        changes += [change.ended for change in log.changes] + self._cluster.history.opened_late
        quiet = QuietPeriods(self._cluster.history, troubles, changes, plan.tempo, self._cluster.clock.now)
        self._judged["L2"], self._judged["L3"] = departures.check(quiet), pauses.check(quiet)
        self._judged["L4"] = stable_rings.check(quiet)

    # -- figures ---------------------------------------------------------------------------------------------

    def counts(self) -> dict[str, float]:
        """Return the figures of the run by name. Those in TOTALS must not be zero over many runs."""
        cluster, calls = self._cluster, self._cluster.history.calls
        writes = [call for call in calls if not call.is_read]
        sums: dict[str, float] = {}
        log = cluster.recorder.log
        for host in cluster.hosts.values():
            for name, value in host.totals.items():
                sums[name] = sums.get(name, 0) + value
        sums.update(
            nodes=len(cluster.plan.nodes),
            seconds=cluster.clock.now,
            proposals=sum(c.attempts for c in calls if c.kind != "local") + cluster.processes.requests,
            asking=cluster.plan.faults_end + ASKED_ON - ASKED_FROM,
            faults=cluster.faults.started,
            acked=sum(1 for call in writes if call.outcome == ACKED),
            reads=sum(1 for call in calls if call.is_read and call.outcome == ACKED),
            writes_with_half_of_the_data=self._count_witnessed(),
            refused_writes=sum(1 for call in writes if call.outcome == REFUSED),
            unknown_writes=ended.unknown_writes(cluster.history),
            transfers=sum(host.storage.transfers for host in cluster.hosts.values()),
            datagrams=cluster.network.counts.sent,
            undecided=self._undecided,
            watched=self._watched,
            replayed=self._replayed,
            guests_taken=cluster.guests.count()["taken"],
            guests_marked=cluster.guests.count()["marked"],
            group_messages=self._group_messages,
            changes_applied=log.total(DONE) - log.total(DONE, "rotate"),
            changes_refused=log.total(REFUSED_CHANGE),
            rotations=log.total(DONE, "rotate"),
            removals=log.total(DONE, "remove"),
        )
        sums.update({JUDGED + name: count for name, count in self._judged.items()})
        sums.update({effects.KEY + name: count for name, count in self._effects().items()})
        return sums

    def _count_witnessed(self) -> int:
        """Return the number of writes acknowledged with half of the data and the arbiter's vote."""
        history = self._cluster.history
        witnessed = {ring for ring, epoch in history.epochs.items() if epoch.kind is EpochKind.WITNESSED}
        return sum(1 for ack in history.durable if ack.epoch in witnessed)

    def _effects(self) -> Counter[str]:
        """Return the effects of the faults, named as in tests/sim/effects.py."""
        cluster = self._cluster
        did, counts, log = Counter(cluster.faults.did), cluster.network.counts, cluster.recorder.log
        did.update(cluster.monitor.steps)
        did.update({f"guests {what}": count for what, count in cluster.guests.count().items()})
        did.update({name: getattr(counts, name) for name in PACKETS})
        for host in cluster.hosts.values():
            did["resumed with overdue timers"] += host.did["stale"]
            did["restarted in turn"] += host.did["restarted in turn"]
            did["shut down"] += host.did["shut down"]
            did["lame duck"] += host.did["lame duck"]
            did["restored with memory"] += host.did["restored with memory"]
            did["bit flipped in memory"] += host.did["bit flipped in memory"]
            did["writes lost before their fsync"] += host.storage.store.did["unsynced"]
            did["torn writes"] += host.storage.store.did["torn"]
            did["records torn inside"] += host.storage.store.did["torn inside"]
        for kind in actions.OVERRIDES:
            did["operator overrides"] += log.total(DONE, kind)
        did.update({name: count for name, count in cluster.attacker.did.items() if name not in ATTACKS})
        did["runs with strangers as the only fault"] = int(cluster.plan.attacked_alone)
        for kind in actions.COME_TO_BE:
            did[f"{kind} done"] += log.total(DONE, kind)
        for kind in actions.MUST_NOT:
            did[f"{kind} refused"] += log.total(REFUSED_CHANGE, kind)
        did["machines joined"] = log.total(DONE, "add")
        return did
