"""Connects the quorum device to the rest of the node.

The arbiter's client (quorum/device/client.py) receives the ring membership, the quorum verdict and the state of the
members' stores. The arbiter's votes are passed on to votequorum and to the store. If no arbiter is configured, no
client is created.
"""

from __future__ import annotations

import math
from collections import deque

from cfs.replication.witness import DeviceVote
from clusterd.config.schema import ClusterConfig
from clusterd.node import arbiter_view
from clusterd.node.arbiter_view import ArbiterView
from clusterd.reconfig.context import NodeContext
from quorum.device.client import DeviceClient
from quorum.device.client_events import ShellRequest, VoteChanged
from quorum.device.types import Algorithm
from quorum.events import Verdict
from transport.config import TotemConfig
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.ids import NO_RING
from transport.service import Service
from transport.witness import RecoveryClaim

NAME = "Qdevice"
"""The device's name in corosync's tools."""


class NodeDevice(Service):
    """The quorum device of one node. It is a service, but sends no messages on the ring.

    client:        the connection to the arbiter; None if no arbiter is configured, or if this node has disconnected on
                   purpose (see `set_away` and `on_removal`).
    removed_since: the time at which this node disconnected because it was removed from the cluster; otherwise None.
    """

    def __init__(self, context: NodeContext, now: float) -> None:
        self.client: DeviceClient | None = None
        self._events: deque[ShellRequest] = deque()
        self._context = context
        self._votequorum, self._replica = context.votequorum, context.replica
        self._away = False
        self._is_refused = False  # in the current ring, by the arbiter or by the loss of the connection
        self.removed_since: float | None = None
        self._change: ConfigurationChange | None = None
        self._store_vote: tuple[DeviceVote, object] | None = None  # the vote that the store has received
        self._published: tuple[VoteChanged, bool] | None = None  # the facts in this node's ArbiterView
        self.on_config(context.active_config.config, now)

    # -- input from the node ---------------------------------------------------------------------------------

    def on_config(self, config: ClusterConfig, now: float) -> None:
        """Apply a new configuration, which must list this node."""
        self.removed_since = None
        self._update_client(config, now)

    def prepare_for(self, totem: TotemConfig, now: float) -> bool:
        """Tell the arbiter about timeouts that this node is about to use. Return True once it may use them.

        With longer ones, the members may count a vote that this node has shared for longer after it is lost.
        """
        if self.client is not None:
            self.client.set_hold(max(_hold(totem), _hold(self._context.active_config.config.transport.totem)), now)
        return self.client is None or self.client.is_hold_known

    def on_timing_changed(self, now: float) -> None:
        if self.client is not None:
            self.client.set_hold(_hold(self._context.active_config.config.transport.totem), now)

    def _update_client(self, config: ClusterConfig, now: float) -> None:
        self._replica.set_device(config.device is not None, now)
        if config.device is None or self._away or self.removed_since is not None:
            self._close(now)
            return
        context, hold = self._context, _hold(config.transport.totem)
        if self.client is None:
            name, lease = config.cluster_name, self._votequorum.has_ring_lease
            self.client = DeviceClient(context.me, name, config.device, hold, lease, context.entropy, now, context.log)
            self.on_store_status(now)
        else:
            self.client.set_options(config.device, hold, now)
        self.client.set_config(config.config_version, list(config.transport.nodes), now)

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        """Report a new ring to the arbiter. A vote for the previous ring does not carry over."""
        self._change, self._store_vote, self._is_refused = change, None, False
        if self.client is not None:
            self.client.set_membership(change.ring_id, change.members, None, now)

    def on_store_status(self, now: float) -> None:
        """Report the state of the members' stores to the arbiter if it has changed."""
        if self.client is not None and self._change is not None:
            stores = self._replica.device_stores()
            self.client.set_membership(self._change.ring_id, self._change.members, stores, now)

    def on_verdict(self, verdict: Verdict, now: float) -> None:
        if self.removed_since is not None and verdict.quorate:
            self.on_config(self._context.active_config.config, now)
        if self.client is not None:
            configured = self._context.active_config.config.votes
            self.client.set_quorum(verdict.quorate, verdict.members, list(configured), now)

    def set_away(self, away: bool, now: float) -> None:
        """Set whether this node has left the ring, for good or because of its disk (give_way.py).

        While away, the node is disconnected from the arbiter, so that the arbiter cannot vote for it.
        """
        self._away = away
        self._update_connection(now)

    def on_removal(self, now: float) -> None:
        """Disconnect from the arbiter, because this node has been removed from the cluster.

        Staying connected would block the other nodes: corosync-qnetd grants no new votes while its clients have
        different nodelists. This node reconnects once it is back in the nodelist, or once it belongs to a quorate
        partition despite its removal.
        """
        self.removed_since = None if self._votequorum.quorate(now) else self.removed_since or now
        self._update_connection(now)

    def _update_connection(self, now: float) -> None:
        had_client = self.client is not None
        self._update_client(self._context.active_config.config, now)
        if had_client and self.client is None:  # or the barrier of the next ring would wait for a vote
            self._votequorum.set_device(registered=True, alive=False, cast=False, name=NAME, ring_id=NO_RING, now=now)

    def _close(self, now: float) -> None:
        """Close the connection to the arbiter, because this node is leaving or no longer has an arbiter."""
        if self.client is not None:
            self.client.close(now)
            self.advance(now)
            self.client = None
            self._context.node_status.update_value(arbiter_view.KEY, b"", now)

    def confirm_recovery(self, claim: RecoveryClaim, now: float) -> None:
        """Ask the arbiter to record an operator's recovery. Do nothing if no arbiter is configured.

        Raises Refused if the arbiter is not connected or keeps no records.
        """
        if self.client is not None:
            self.client.confirm(claim, now)

    def has_recorded(self, claim: RecoveryClaim) -> bool:
        """Return True if the arbiter has stored this recovery request on its disk."""
        answer = None if self.client is None else self.client.vote.answer
        return answer is not None and answer.record == claim.record

    # -- output ----------------------------------------------------------------------------------------------

    @property
    def is_deciding(self) -> bool:
        """True if the arbiter is connected, and has neither voted for the current ring nor refused it."""
        vote = None if self.client is None else self.client.vote
        return vote is not None and vote.connected and not vote.cast and not self._is_refused

    def next_timeout(self) -> float | None:
        return None if self.client is None else self.client.next_timeout()

    def handle_timeout(self, now: float) -> None:
        if self.client is not None:
            self.client.handle_timeout(now)

    def advance(self, now: float) -> bool:
        """Process the pending events of the arbiter's client in order. Return True if there were any."""
        client = self.client
        if client is None:
            return False
        moved = False
        while (event := client.next_event()) is not None:
            moved = True
            if isinstance(event, VoteChanged):
                self._on_vote(event, now)
            else:
                self._events.append(event)
        self._publish_view(client.vote, now)
        return self._inform_store(client.vote, now) or moved

    def next_event(self) -> ShellRequest | None:
        return self._events.popleft() if self._events else None

    def _on_vote(self, vote: VoteChanged, now: float) -> None:
        if self._context.active_config.config.device is None:
            return  # votequorum has already removed the device
        if vote.broken:
            self._is_refused = True
            self._replica.on_device_trouble(now)
        try:
            self._votequorum.set_device(
                registered=True,
                alive=True,
                cast=vote.cast,
                name=NAME,
                ring_id=NO_RING if vote.pending else vote.ring_id,  # the barrier may wait for a pending vote
                now=now,
                valid_until=vote.valid_until if vote.cast else math.inf,
                shared=vote.witness,
            )
        except Refused as error:
            self._context.log.warning(f"device: the arbiter's vote does not count: {error}")

    def _inform_store(self, vote: VoteChanged, now: float) -> bool:
        """Pass the arbiter's vote to the store, and return True if the vote has changed.

        The vote counts regardless of which member received it from the arbiter.
        """
        voter = self._votequorum.device_voter
        kind = DeviceVote.NONE
        if voter:
            kind = DeviceVote.WITNESS if voter != self._context.me or vote.witness else self._kind_of_foreign_vote()
        if (kind, vote.answer) == self._store_vote:
            return False
        self._store_vote = kind, vote.answer
        self._replica.set_device_vote(kind, now, vote.answer)
        return True

    def _publish_view(self, vote: VoteChanged, now: float) -> None:
        """Publish this node's ArbiterView to the other members, provided that the arbiter votes for this ring.

        An old view need not be withdrawn, because the members ignore views that belong to earlier rings.
        """
        known = vote, self._replica.unbroken
        if known == self._published:
            return
        self._published = known
        if vote.cast and (vote.answer is not None or not vote.witness):
            view = ArbiterView(vote.ring_id, self._replica.unbroken, vote.answer)
            self._context.node_status.update_value(arbiter_view.KEY, view.encode(), now)

    def _kind_of_foreign_vote(self) -> DeviceVote:
        device = self._context.active_config.config.device
        informs = device is not None and device.algorithm == Algorithm.FFSPLIT
        return DeviceVote.FOREIGN if informs else DeviceVote.UNANNOUNCED


def _hold(totem: TotemConfig) -> float:
    """Return the seconds in which a ring delivers a message, or a new one forms."""
    return 2 * (totem.token + totem.consensus)
