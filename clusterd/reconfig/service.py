"""Changes the configuration and the cluster keys of a running node.

Each task has its own module: agreement.py decides on changes, trial_coordinator.py keeps them or rolls them back, and
active_config.py holds the result. In addition, catchup.py updates nodes outside the ring, tree_copy.py updates the copy
of corosync.conf in the tree, and key_rotation.py replaces keys. When nodes are removed, drain.py drains them first, and
removed_nodes.py records their removal. This module applies a change to the other parts of the node. It does so within
one call, so the node never handles a message while a change is only partly applied.
"""

from __future__ import annotations

from collections.abc import Mapping, Set

from clusterd.config.parser import ConfigError
from clusterd.config.schema import NodeSelector, load_config, with_chosen_token
from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, SelfRemoved
from clusterd.reconfig.agreement import Agreement, ApplyChange, ChangeKind, ExclusionTimes, KeysOutside, ReformRing
from clusterd.reconfig.catchup import ConfigCatchup, SendToPeer
from clusterd.reconfig.context import NodeContext
from clusterd.reconfig.drain import Drain
from clusterd.reconfig.events import ReconfigEvent
from clusterd.reconfig.key_rotation import KeyRotation
from clusterd.reconfig.tree_copy import TreeCopy
from clusterd.reconfig.trial import KINDS as TRIALS
from clusterd.reconfig.trial_coordinator import TrialCoordinator
from clusterd.records.prepared import PreparedChanges
from clusterd.records.removed_nodes import RemovalsChanged, RemovedNode, RemovedNodes
from clusterd.records.trial_record import TrialRecord
from transport.config import NodeConfig
from transport.core import earliest
from transport.errors import ClusterError
from transport.events import ConfigurationChange, PeerMessage, Persist
from transport.ids import NodeId
from transport.security.key_exchange import ClusterKeyReceived
from transport.service import Multicast, Service


class ReconfigService(Service):
    """Handles the ring's configuration channel.

    The service's components are public attributes. They queue requests, which `advance` carries out.
    """

    name = "config"

    def __init__(
        self, context: NodeContext, removals: RemovedNodes, prepared: PreparedChanges, trial: TrialRecord
    ) -> None:
        """Create the service. `removals`, `prepared` and `trial` were read from the state files at startup."""
        active_config = context.active_config
        self._me = context.me
        self._endpoint = context.endpoint
        self._votequorum = context.votequorum
        self._replica = context.replica
        self._nodestatus = context.node_status
        self._active_config = active_config
        self._removals = removals
        self._prepared = prepared
        self._log = context.log
        self.events = context.events
        self._members: tuple[NodeId, ...] = ()  # of the ring
        self._now = 0.0
        self.refusal = ""
        """The reason why this node accepts no new configuration now; "" if it does."""
        self.draining = Drain(context.me, context.replica, lambda: active_config.config.votes)
        self.agreement = Agreement(
            context.me,
            lambda n: active_config.config.name_of(n),
            self._judge,
            active_config.describe_judged,
            prepared,
            context.entropy,
            context.log,
        )
        self.agreement.version = active_config.config.config_version
        self.agreement.text = active_config.config.text
        self.agreement.exclusion = active_config.config.transport.totem.token
        self.catchup = ConfigCatchup()
        self.key_rotation = KeyRotation(active_config, context.endpoint.security, self.agreement, removals)
        self.agreement.outside = self.key_rotation.outside
        self.tree_copy = TreeCopy(context.me, context.replica, active_config, context.log)
        self.trial_coordinator = TrialCoordinator(context, self.agreement, trial)

    def _judge(self, kind: ChangeKind, body: bytes, in_force: bool) -> list[str] | None:
        """Return the objections to a change, or None to postpone the vote (see agreement.Judge)."""
        if self.refusal and kind is ChangeKind.CONFIG and not in_force:
            return [self.refusal]
        reasons = self.trial_coordinator.find_objections(kind, body, in_force)
        if reasons != [] or kind is not ChangeKind.CONFIG or self.agreement.pending_text != body:
            return reasons
        listed = self._active_config.describe_judged(body)[1]
        if self._active_config.config.transport.nodes.keys() <= listed:
            return []
        self.draining.start(body, listed, self._now)
        return [] if self.draining.may_vote(self.agreement.missing_votes, self._now) else None

    def start(self, now: float) -> None:
        self.key_rotation.schedule(now)
        self.trial_coordinator.start(now)
        self._endpoint.srp.extend_exclusion(self._previous_exclusion(), now)

    def _previous_exclusion(self) -> float:
        """Return the longest token timeout that this node may have used before its restart, in seconds.

        The configuration file is not a reliable source. The daemon may have stopped in the middle of a change, or the
        file may have been edited since.
        """
        texts = self._prepared.texts
        if self.trial_coordinator.trial.is_open:
            texts.append(self.trial_coordinator.trial.record.previous)
        times = [self._prepared.exclusion]
        for text in texts:
            try:
                config = load_config(text, NodeSelector(id=self._me), active=True)
            except ConfigError:
                continue  # a change that this node could not have applied
            times.append(with_chosen_token(config, self._prepared.timeouts.token).transport.totem.token)
        return max(times)

    def use_chosen_token(self, seconds: float, now: float) -> None:
        """Apply the token timeout that the cluster has chosen, unless totem.token is set. It must be on disk."""
        before = self._active_config.config
        self._active_config.set_chosen_token(seconds)
        if self._active_config.config is not before:
            self._votequorum.set_exclusion(self._active_config.config.quorum.t_excl, now)
            self._replica.set_token_timeout(self._active_config.config.transport.totem.token, now)
            self.trial_coordinator.update_timing(now)

    @property
    def removed(self) -> frozenset[NodeId]:
        return frozenset(removal.node for removal in self._removals)

    # -- events of the ring ----------------------------------------------------------------------------------

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        """Handle a new ring."""
        self._members = change.members
        self.update_outside(now)
        self.agreement.on_configuration(change.members, change.ring_id)
        self.trial_coordinator.on_ring(change.members, change.ring_id.seq, now)

    def update_outside(self, now: float) -> None:
        """Handle a change in the set of reachable nodes or members."""
        self.catchup.set_outside(self._endpoint.links.reachable() - set(self._members), now)
        self.trial_coordinator.update_paths(now)

    def sync_state(self) -> bytes:
        """Return this node's report for the barrier: configuration version, key generation and changes in doubt."""
        return self.agreement.sync_state()

    def sync_process(self, states: dict[NodeId, bytes], now: float) -> None:
        """Adapt the timers and the store's feature level to the values that the members have reported.

        Also notify votequorum and `tree_copy` of which members have the active configuration.
        """
        self._set_exclusion_times(self.agreement.sync_exclusions(states), now)
        self._replica.set_levels(self.agreement.store_levels(states), now)
        newest = self.agreement.active_holders(states)
        self._votequorum.newest, self._votequorum.ahead = newest, self.agreement.is_ahead(states)
        self.tree_copy.set_holders(newest)

    def _set_exclusion_times(self, times: ExclusionTimes, now: float) -> None:
        """Adapt the quorum lease and the timers that renew it to the members' exclusion times.

        Both are changed in one step.
        """
        self._votequorum.limit_exclusion(times.shortest, now)
        self._endpoint.set_exclusion_times(times.shortest, times.longest, now)

    def sync_activate(self, states: dict[NodeId, bytes], now: float) -> None:
        """Bring all members to the active configuration, then synchronize the state of its trial (trial.py)."""
        self.on_keys_outside(self.agreement.newest_outside(states), now)
        running = self.agreement.active_holders(states)
        self.agreement.sync_activate(states)
        self.run_agreement(now)  # the active text is sent before messages about its trial
        self.trial_coordinator.on_synchronized(self.agreement.decode_reports(states), running, now)

    def on_verdict(self, quorate: bool, now: float) -> None:
        """Handle a new quorum verdict on this node."""
        self.agreement.on_verdict(quorate, self._replica.missing_writes())
        self.trial_coordinator.on_verdict(quorate, now)

    def on_store_status(self) -> None:
        """Recheck pending changes once the store has determined whether absent nodes may have newer data."""
        missing = self._replica.missing_writes()
        if missing is not None:
            self.agreement.on_verdict(self.agreement.was_quorate, missing)
            self.agreement.judge_again()

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Handle a configuration channel message. Any resulting changes take effect before the next message."""
        self._now = now
        if payload[1:2] and payload[1] in TRIALS:
            self.trial_coordinator.receive(sender, payload, now)
        else:
            self.agreement.receive(sender, payload, now)
        self.run_agreement(now)

    def on_saved(self, receipt: int, now: float) -> None:
        """Handle the completion of a write that a Persist event requested."""
        self.agreement.on_saved(receipt)
        self.trial_coordinator.on_saved(receipt, now)

    def on_peer_message(self, event: PeerMessage, now: float) -> None:
        """Handle a message from a node outside the ring."""
        ours, least = self._active_config.config, self.agreement.least_accepted()
        self.catchup.receive(event.sender, event.payload, now, ours.config_version, ours.text, least)

    def on_key_received(self, event: ClusterKeyReceived, now: float) -> None:
        """Handle a cluster key received from a peer."""
        name = self._active_config.config.name_of(event.sender)
        self.events.append(KeysChanged(f"cluster key generation {event.generation} received from {name}", step=True))
        self.key_rotation.schedule(now)
        self.agreement.judge_again()

    def on_keys_outside(self, generation: int, now: float) -> None:
        """Handle a report about the cluster keys that a removed node may hold."""
        self.key_rotation.on_key_outside(generation, now)
        self.agreement.outside = self.key_rotation.outside

    def next_timeout(self) -> float | None:
        parts = self.agreement, self.key_rotation, self.catchup, self.trial_coordinator, self.draining
        return earliest(*(part.next_timeout() for part in parts))

    def handle_timeout(self, now: float) -> None:
        self._rotate_if_due(now)
        self.catchup.handle_timeout(now, self._active_config.config.config_version, self._votequorum.quorate(now))
        for part in (self.agreement, self.trial_coordinator):
            due = part.next_timeout()
            if due is not None and now >= due:
                part.handle_timeout(now)

    def _rotate_if_due(self, now: float) -> None:
        """Retire old keys and, on the lowest-numbered member, replace a key that a removed node may hold."""
        due = self.key_rotation.next_timeout()
        if due is not None and now >= due:
            listed, members = self._active_config.config.transport.nodes.keys(), self._members
            first = min(members, default=0) == self._me and listed >= set(members)
            self.key_rotation.handle_timeout(now, ours=first and self._votequorum.quorate(now))

    # -- requests of the parts --------------------------------------------------------------------------------

    def advance(self, now: float) -> bool:
        """Process the pending work of this service's components. Return True if there was any."""
        moved = False
        if self.agreement.events:
            moved |= self.run_agreement(now)
        if self.catchup.events:
            moved |= self.run_catchup(now)
        if self.tree_copy.due:
            moved |= self.tree_copy.update(now)
        if self.draining.removal:
            moved |= self.run_drain(now)
        if self.key_rotation.events:
            self.report_keys()
        return moved

    @property
    def follows_store(self) -> bool:
        """True if this service is waiting on the store, so `advance` must be called after the store handles input."""
        return self.tree_copy.due or bool(self.draining.removal)

    def next_event(self) -> Multicast | ReconfigEvent | None:
        return self.events.popleft() if self.events else None

    def run_agreement(self, now: float) -> bool:
        """Process the events of the agreement protocol. Return True if there were any."""
        moved = False
        while (event := self.agreement.next_event()) is not None:
            moved = True
            if isinstance(event, Multicast):
                self.events.append(event)
            elif isinstance(event, ApplyChange):
                self._apply(event, now)
                self._endpoint.request_poll()
            elif isinstance(event, ExclusionTimes):
                self._set_exclusion_times(event, now)
            elif isinstance(event, ReformRing):
                self._endpoint.srp.reform_ring("the members use different token timeouts", now)
                self._endpoint.request_poll()
            elif isinstance(event, KeysOutside):
                self.on_keys_outside(event.generation, now)
            elif isinstance(event, Persist):
                self.events.append(event)
            else:
                self.key_rotation.on_concluded(event)
                self.trial_coordinator.on_concluded(event)
                self.events.append(event)
        return moved

    def run_drain(self, now: float) -> bool:
        """Continue draining the nodes that are being removed. Return True if this led to a vote."""
        self._now = now
        self.draining.update(self.agreement.pending_text, now)
        if self.draining.may_vote(self.agreement.missing_votes, now):
            self.agreement.judge_again()
        return self.run_agreement(now)

    def run_catchup(self, now: float) -> bool:
        """Process the events of the configuration catch-up. Return True if there were any."""
        moved = False
        while (event := self.catchup.next_event()) is not None:
            moved = True
            if isinstance(event, SendToPeer):
                self._endpoint.send_to_peer(event.peer, event.payload, now)
            else:
                self.agreement.on_text_received(event.sender, event.version, event.text)
                self.run_agreement(now)
        return moved

    def report_keys(self) -> None:
        while (event := self.key_rotation.next_event()) is not None:
            self.events.append(event)
            self._endpoint.request_poll()

    # -- applying a change ------------------------------------------------------------------------------------

    def _apply(self, change: ApplyChange, now: float) -> None:
        """Apply an agreed change to all parts of the node."""
        initiator = self._active_config.config.name_of(change.initiator)
        try:
            if change.kind is ChangeKind.KEY:
                self.key_rotation.apply(change.body, initiator, now)
                return
            before = self._active_config.config
            taken = self._active_config.activate(change.body)
            if taken is None:
                self.draining.on_removed()
                self.events.append(SelfRemoved(initiator))
                return
            loaded, difference = taken
            self._remove_unlisted(loaded.config.transport.nodes.keys(), before.transport.nodes, initiator, now)
            self.agreement.version, self.agreement.text = loaded.config.config_version, loaded.config.text
            # Do this first, so that the text to roll back to is on disk before the new one.
            self.trial_coordinator.on_change_applied(before, difference, change.late, now)
            self._endpoint.reconfigure(loaded.config.transport, loaded.resolve, now)
            self._votequorum.reconfigure(loaded.config.quorum, now, change.late)
            self.agreement.set_exclusion(loaded.config.transport.totem.token, now)
            self._replica.set_token_timeout(loaded.config.transport.totem.token, now)
            self._replica.set_nodes(loaded.config.votes, now)
            self._nodestatus.set_nodes(loaded.config.votes)
            self.events.append(ConfigApplied(loaded.config, difference, initiator))
            self.tree_copy.due = True
            self.key_rotation.schedule(now)  # after recording removals, which may require a new key
            self.trial_coordinator.update_paths(now)
        except ClusterError as error:
            self._log.error(f"config: cannot apply a change that all members have agreed to: {error}")

    def _remove_unlisted(
        self, listed: Set[NodeId], before: Mapping[NodeId, NodeConfig], initiator: str, now: float
    ) -> None:
        """Disconnect nodes that are no longer listed, and record their removal."""
        changed = self._removals.forget(sorted(listed))
        date, newest = self._active_config.date(), self._active_config.live_keys[-1].generation
        for node in sorted(before.keys() - listed):
            self._endpoint.security.remove(node, date, initiator, now)
            self._removals.add(RemovedNode(node, before[node].identity, date, newest, initiator))
            changed = True
        if changed:
            self.agreement.outside = self.key_rotation.outside
            self.events.append(RemovalsChanged(self._removals.encode()))
        if before.keys() - listed:
            self.agreement.send_outside()  # so that the lowest member makes a new key
