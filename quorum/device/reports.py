"""Builds the node lists that a node sends to its arbiter: the configuration, the membership and the quorum state.

The caller may update these in any order. `next_message` returns whatever has not yet been sent on the current
connection. The configuration is sent first, because corosync-qnetd requires that order.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from quorum.device.heuristics import Heuristics
from quorum.device.wire import ListedNode, ListType, Message, MessageKind, NodeState
from transport.ids import NO_RING, NodeId, RingId
from transport.witness import RecoveryClaim, Stores


@dataclass(frozen=True, slots=True)
class Membership:
    """The current ring and its members.

    stores: the state of the members' stores; None until it is known.
    """

    ring: RingId = NO_RING
    members: tuple[NodeId, ...] = ()
    stores: Stores | None = None


@dataclass(frozen=True, slots=True)
class _Verdict:
    quorate: bool
    nodes: tuple[ListedNode, ...]


@dataclass(frozen=True, slots=True)
class _Config:
    version: int
    nodes: tuple[NodeId, ...]


@dataclass(slots=True)
class _Sent:
    """The data already sent on this connection. `witness` is True if the arbiter needs the state of the stores."""

    witness: bool = False
    config: _Config | None = None
    membership: Membership | None = None
    verdict: _Verdict | None = None
    passed: bool | None = None


class Reports:
    """Tracks this node's configuration, membership and quorum state, and what has been sent to the arbiter."""

    def __init__(self, heuristics: Heuristics) -> None:
        self.heuristics = heuristics
        self.membership = Membership()
        self.confirmation: RecoveryClaim | None = None
        """An operator's recovery that the next list of members contains."""
        self.awaits_lease = False
        """True if the list of members is due, and only the lease on the ring is missing."""
        self._config: _Config | None = None
        self._verdict: _Verdict | None = None
        self._sent = _Sent()

    def set_config(self, version: int, nodes: Sequence[NodeId]) -> None:
        self._config = _Config(version, tuple(nodes))

    def set_verdict(self, quorate: bool, members: Sequence[NodeId], configured: Sequence[NodeId]) -> None:
        nodes = sorted({*members, *configured})
        states = (NodeState.MEMBER if node in members else NodeState.DEAD for node in nodes)
        self._verdict = _Verdict(quorate, tuple(map(ListedNode, nodes, states)))

    def withdraw_confirmation(self) -> bool:
        """Discard the operator's recovery request if it has not been sent yet. Return True if one was discarded."""
        confirmation, self.confirmation = self.confirmation, None
        return confirmation is not None

    def start_connection(self, witness: bool) -> None:
        """Mark all reports as unsent, because a new connection to the arbiter has started."""
        self._sent = _Sent(witness)

    @property
    def sent_ring(self) -> RingId:
        """The ring that was last reported on this connection. The arbiter's votes apply to this ring."""
        return self._sent.membership.ring if self._sent.membership is not None else NO_RING

    def next_message(self, has_lease: bool, hears_arbiter: bool) -> Message | None:
        """Return the next message to send to the arbiter, or None. The caller assigns its sequence number.

        has_lease:     True if this node is certain that all members are still in the ring. If False, the member list is
                       withheld from an arbiter that has the witness extension.
        hears_arbiter: True if the arbiter has answered a message that was sent since this node last lost its quorum. If
                       False, the member list is withheld from any arbiter.
        """
        sent, config, verdict, passed = self._sent, self._config, self._verdict, self.heuristics.passed
        if config is None:
            return None
        if config != sent.config:
            kind = ListType.INITIAL_CONFIG if sent.config is None else ListType.CHANGED_CONFIG
            sent.config = config
            nodes = tuple(map(ListedNode, config.nodes))
            return Message(MessageKind.NODE_LIST, list_type=kind, config_version=config.version, nodes=nodes)
        is_due = hears_arbiter and self._membership_is_due()
        self.awaits_lease = is_due and sent.witness and not has_lease
        if is_due and not self.awaits_lease:
            return self._membership_message()
        if sent.membership is not None and passed is not None and passed != sent.passed:
            sent.passed = passed
            return Message(MessageKind.HEURISTICS_CHANGE, heuristics=passed)
        if verdict is not None and verdict != sent.verdict:
            sent.verdict = verdict
            return Message(
                MessageKind.NODE_LIST, list_type=ListType.QUORUM, quorate=verdict.quorate, nodes=verdict.nodes
            )
        return None

    def _known_membership(self) -> Membership:
        """Return the membership to report. It includes the store states only if the arbiter is a witness."""
        return self.membership if self._sent.witness else replace(self.membership, stores=None)

    def _membership_is_due(self) -> bool:
        now, sent = self._known_membership(), self._sent
        if self.heuristics.pending or not now.members or (sent.witness and now.stores is None):
            return False
        return now != sent.membership or self.confirmation is not None

    def _membership_message(self) -> Message:
        now, sent = self._known_membership(), self._sent
        sent.membership, sent.passed = now, self.heuristics.passed
        confirmation, self.confirmation = self.confirmation, None
        return Message(
            MessageKind.NODE_LIST,
            list_type=ListType.MEMBERSHIP,
            ring=now.ring,
            nodes=tuple(map(ListedNode, now.members)),
            heuristics=sent.passed,
            stores=now.stores,
            confirmation=confirmation,
        )
