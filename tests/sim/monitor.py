"""Monitors the nodes during a run: checks conditions that must hold at every moment, and records facts that are not
visible later.

These are Q1 and Q4 (quorate verdicts), S1 (disks that hold an acknowledged write), S3 (time until an answer), X1
(tables that strangers can fill), and samples of every store.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from quorum.device.types import SILENT_HEARTBEATS
from tests.sim.checkers import attack, ended, leases, quiet_periods, verdicts
from tests.sim.checkers.leases import ReportedVerdict
from tests.sim.clock import Clock
from tests.sim.history import Acknowledgement, Call, History
from tests.sim.host import SimulatedHost
from tests.sim.plan import Plan
from tests.sim.trace import Trace
from transport.ids import NodeId, RingId

LEASE_CHECK = 0.05  # seconds between checks of the verdicts; each change is checked too
SAMPLE = 0.2  # seconds between samples of every store


class Monitor:
    """Checks all nodes periodically from `start` on, and at certain events. Every check may raise Violation."""

    def __init__(
        self, plan: Plan, clock: Clock, hosts: Mapping[NodeId, SimulatedHost], history: History, trace: Trace
    ) -> None:
        self._plan = plan
        self._clock = clock
        self._hosts = hosts
        self._history = history
        self._trace = trace
        self.longest_token = plan.settings.token  # that any node has chosen
        self.steps: Counter[str] = Counter()  # of the chosen timeouts
        self._tokens: dict[NodeId, float] = {}
        self.tables = 0  # number of checks of a node's tables (X1)
        self.leases = leases.Leases(
            dict.fromkeys(history.votes, 0) if plan.moving else history.votes,
            self._quorum_answer,
            self._installed,
            plan.exclusive,
        )

    def _quorum_answer(self, node: NodeId) -> ReportedVerdict | None:
        """Return the node's verdict, or None in local mode, in which a node is quorate regardless of the others."""
        host = self._hosts[node]
        return None if host.process is not None and host.process.alone else host.socket.quorum_answer()

    def start(self) -> None:
        self._clock.at(LEASE_CHECK, self._check_leases_again)
        self._clock.at(SAMPLE, self._sample_again)

    def _installed(self, node: NodeId) -> tuple[RingId, tuple[NodeId, ...]] | None:
        change = self._hosts[node].configured
        return (change.ring_id, change.members) if change is not None else None

    def _check_leases_again(self) -> None:
        self.check_leases()
        self._clock.after(LEASE_CHECK, self._check_leases_again)

    def _sample_again(self) -> None:
        for host in self._hosts.values():
            if host.can_connect():
                host.socket.sample()
            if host.node is not None:
                attack.check_tables(self._clock.now, host.me, attack.tables(host.node))
                self.tables += 1
                self._note_token(host.me, host.node.timeouts.choice.token)
        if self.hold_down_left():
            self._history.held_down.append(self._clock.now)
        self._clock.after(SAMPLE, self._sample_again)

    def _note_token(self, node: NodeId, token: float) -> None:
        before, self._tokens[node] = self._tokens.get(node, token), token
        self.longest_token = max(self.longest_token, token)
        if token != before:
            self.steps["timeouts raised" if token > before else "timeouts lowered"] += 1

    def hold_down_left(self) -> float:
        """Return for how many seconds the members will still lack a node that failed repeatedly, or gave way."""
        left = 0.0
        for host in self._hosts.values():
            if host.node is not None:
                ends = [host.node.endpoint.srp.held_down_until(other) for other in self._hosts]
                ends.append(host.node.give_way.returns_at)
                left = max([left, *(end - host.now() for end in ends if end is not None)])
        return left

    def last_hold_down_end(self) -> float:
        """Return the time at which the members admit, or have admitted, the last node that failed repeatedly.

        An end in the past is up to SAMPLE seconds late. Without any such node, return 0.0.
        """
        if left := self.hold_down_left():
            return self._clock.now + left
        return self._history.held_down[-1] + SAMPLE if self._history.held_down else 0.0

    # -- events ----------------------------------------------------------------------------------------------

    def check_leases(self) -> None:
        """Check the verdicts of all nodes, after one has changed."""
        self.leases.check(self._clock.now)

    def on_resumed(self, node: NodeId, slept: float) -> None:
        """Check the verdict of a process that was paused for this many seconds."""
        settings, q = self._plan.settings, self._plan.settings.quorum
        running = self._hosts[node].node
        lease = verdicts.SHARE * max(settings.token, running.timeouts.choice.token if running is not None else 0.0)
        client = running.device.client if running is not None else None
        if client is not None:
            lease = max(lease, SILENT_HEARTBEATS * client.status().heartbeat)
        self.leases.check_resumed(self._clock.now, node, slept, lease * quiet_periods.CLOCKS, q.device)

    def on_acked(self, node: NodeId, call: Call) -> None:
        """Record the disks that hold an operation at the moment of its acknowledgement."""
        now, hosts = self._clock.now, self._hosts
        holders = tuple(n for n, host in hosts.items() if host.storage.holds(call.id))
        votes = hosts[node].storage.voter_set_of(call.id) or self._plan.votes
        failing = tuple(n for n, host in hosts.items() if host.storage.known_bad)
        lately = {n for at, n in self._history.disk_losses if call.invoked <= at <= now}
        lost = tuple(n for n in sorted(lately - {*holders}) if call.id in hosts[n].storage.ever_logged)
        self._history.durable.append(Acknowledgement(now, call.id, node, holders, votes, call.epoch, failing, lost))

    def on_call_ended(self, call: Call) -> None:
        """Check the deadline of S3 for a call."""
        self._trace.count_frequent(
            self._clock.now,
            call.node,
            f"calls {call.outcome}",
            lambda: f"client {call.client}, requested at {call.sent_at:.3f}: {call}",
        )
        paused = ended.paused_time(self._history, call.node, call.sent_at, call.ended or call.sent_at)
        ended.check_deadline(call, paused)
