"""Records the changes in a run's cluster, and the nodes' reactions, for the checkers.

The administrator (tests/sim/admin.py) makes the requests, and the nodes report what they activate.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from clusterd.config.schema import ClusterConfig
from clusterd.node.node import Node
from clusterd.paths import CONFIGURATION
from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, SelfRemoved
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import TrialEnded, TrialStarted
from clusterd.reconfig.tree_requests import KEPT_FROM
from tests.sim.build import SharedSetup
from tests.sim.checkers.changes import DONE, REFUSED, UNKNOWN, Activated, Change, ChangeLog, Keys, Notice, Trial
from tests.sim.clock import Clock
from tests.sim.config_text import votes_in
from transport.ids import NodeId
from transport.security.key_exchange import RemovalNotice
from transport.security.session_table import SILENCE_TIMEOUT

if TYPE_CHECKING:
    from tests.sim.host import SimulatedHost

CALL = 4.0  # seconds in which a removed node that starts must be informed
WOKEN = SILENCE_TIMEOUT + 2.0  # the same for one with earlier sessions, which must expire first


class ChangeRecorder:
    """The recorder of one run.

    log:       the records for the checkers.
    cannot:    texts, each with the machine that lacks the address listed for it.
    in_force:  called when a host activates a text, by agreement or from other members.
    """

    def __init__(
        self,
        clock: Clock,
        hosts: Mapping[NodeId, SimulatedHost],
        recipe: SharedSetup,
        log: Callable[[str], None],
        in_force: Callable[[SimulatedHost, bytes], None],
    ) -> None:
        self._clock = clock
        self._hosts = hosts
        self._recipe = recipe
        self._log = log
        self._in_force = in_force
        self._pending: dict[bytes, Change] = {}
        self._unsaved: list[Change] = []  # active; reported as done once the files of the requested node are on disk
        self.cannot: dict[bytes, NodeId] = {}
        self.log = ChangeLog(recipe.text)

    def on_accepted(self, change_id: bytes, change: Change) -> None:
        """Record that the node has accepted the request and will report its outcome with this id."""
        self._pending[change_id] = change

    def is_pending(self, text: bytes) -> bool:
        """Return True if a request for this configuration has no answer yet."""
        return any(change.body == text for change in (*self._pending.values(), *self._unsaved))

    def has_pending(self) -> bool:
        """Return True if any request has no answer yet."""
        return any(not change.outcome for change in self.log.changes)

    def text_at(self, node: NodeId) -> bytes:
        """Return the text that the node activated last."""
        return next(one.text for one in reversed(self.log.in_force) if one.node == node)

    def start_change(self, host: SimulatedHost, what: str) -> Change:
        """Record a request to this host."""
        change = Change(self._clock.now, host.me, host.process_number, what)
        self.log.changes.append(change)
        return change

    def finish_change(self, change: Change, outcome: str, why: str = "") -> None:
        """Record the outcome of a request."""
        change.ended, change.outcome, change.why = self._clock.now, outcome, why
        self._log(f"administrator at node {change.node}: {change.what} {outcome} {why}".rstrip())
        if outcome == DONE and change.then is not None:
            change.then()

    # -- events of the hosts ---------------------------------------------------------------------------------

    def on_process_start(self, host: SimulatedHost, node: Node) -> None:
        """Record the configuration and keys of a process that has started."""
        self._record_config(host, node, node.active_config.config, started=True)
        self._record_keys(host, node)

    def on_event(self, host: SimulatedHost, node: Node, event: object) -> None:
        """Record an event of the node on this host."""
        match event:
            case ChangeConcluded():
                change = self._pending.pop(event.change_id, None)
                if change is not None:
                    change.generation = node.endpoint.security.current_key.generation
                    outcome = DONE if not event.reasons else UNKNOWN if event.unknown else REFUSED
                    if outcome == DONE and host.storage.is_writing():
                        self._unsaved.append(change)
                    else:
                        self.finish_change(change, outcome, "; ".join(event.reasons))
            case ConfigApplied():
                self._record_config(host, node, event.config)
            case KeysChanged():
                self._record_keys(host, node)
            case TrialStarted() | TrialEnded(kept=True):
                self.log.trials.append(Trial(self._clock.now, host.me, event.version, isinstance(event, TrialEnded)))
            case SelfRemoved() | RemovalNotice():
                self.log.notices.append(Notice(self._clock.now, host.me, isinstance(event, SelfRemoved)))
            case _:
                pass

    def on_files_saved(self, host: SimulatedHost) -> None:
        """Report pending changes as done, now that all small files of this host are on disk."""
        mine = [change for change in self._unsaved if (change.node, change.process) == (host.me, host.process_number)]
        for change in mine:
            self._unsaved.remove(change)
            self.finish_change(change, DONE)

    def on_process_end(self, host: SimulatedHost) -> None:
        """Record pending requests as unknown, because the process is gone."""
        for change in [one for one in self._unsaved if (one.node, one.process) == (host.me, host.process_number)]:
            self._unsaved.remove(change)
            self.finish_change(change, UNKNOWN, "the process is gone")
        for change_id, change in list(self._pending.items()):
            if (change.node, change.process) == (host.me, host.process_number):
                del self._pending[change_id]
                self.finish_change(change, UNKNOWN, "the process is gone")

    def _record_config(self, host: SimulatedHost, node: Node, config: ClusterConfig, started: bool = False) -> None:
        ring = node.endpoint.srp.ring_id
        if (
            stranded := self.cannot.pop(config.text, None)
        ) is not None:  # agreed without that machine: give it the address
            self._log(f"administrator: node {stranded} gets its configured address")
            self._recipe.given.add(stranded)
        version, text = config.config_version, config.text
        members = host.configured.members if host.configured is not None else ()
        if not started:
            self._in_force(host, text)
        self.log.in_force.append(
            Activated(self._clock.now, host.me, host.process_number, version, text, ring, started, members)
        )

    def _record_keys(self, host: SimulatedHost, node: Node) -> None:
        current, live = node.endpoint.security.current_key, node.active_config.live_keys
        self.log.keys.append(Keys(self._clock.now, host.me, host.process_number, current, tuple(live)))

    def finish(self, running: Mapping[NodeId, Node]) -> None:
        """Record the final state."""
        for node in sorted(running):
            self._record_keys(self._hosts[node], running[node])
            config = running[node].active_config.config
            self.log.final[node] = (config.config_version, config.text)
            state = running[node].replica.state
            if state.limits.level >= KEPT_FROM:
                copy = state.get(CONFIGURATION)
                self.log.copies[node] = bytes(copy.data) if copy is not None else b""
        self.log.settled = self._recipe.plan.retire_after <= 1.0
        out = [host for node, host in sorted(self._hosts.items()) if node not in running and host.process is not None]
        self.log.called = tuple(
            host.me
            for host in out
            if host.process
            and host.node is not None
            and had_time(host.process.started, host.woke_at, self._removed_at(host.me), self._clock.now)
        )

    def _removed_at(self, node: NodeId) -> float:
        """Return the time when the last member activated a configuration without this node, or 0.0 if none did."""
        found, before = 0.0, dict[NodeId, bytes]()
        for one in self.log.in_force:
            was = before.get(one.node, self._recipe.text)
            if node in votes_in(was) and node not in votes_in(one.text):
                found = one.at
            before[one.node] = one.text
        return found


def had_time(started: float, woke_at: float, left_out_at: float, now: float) -> bool:
    """Return True if a removed process had time to contact the cluster and be informed.

    woke_at:     end of its last pause, 0.0 without one.
    left_out_at: time of its removal, 0.0 without one.
    """
    silent_from = max(woke_at, left_out_at if left_out_at > started else 0.0)
    return now >= started + CALL and (not silent_from or now >= silent_from + WOKEN)
