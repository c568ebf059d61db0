"""Builds the lists that a node sends to its arbiter: the configured nodes, the ring's members, and the quorum list.

The node sets its current data in any order. `next_message` returns what the arbiter has not yet received on this
connection. The configuration is sent first, because corosync-qnetd needs it before everything else.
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
    """The current ring. stores: the state of its members' stores; None until it is known."""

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
    """Tracks the node's data, and which of it has been sent to the arbiter."""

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
        """Start a new connection, on which all data must be sent again."""
        self._sent = _Sent(witness)

    @property
    def sent_ring(self) -> RingId:
        """The ring in the last list of members on this connection. Votes are for this ring."""
        return self._sent.membership.ring if self._sent.membership is not None else NO_RING

    def next_message(self, has_lease: bool) -> Message | None:
        """Return the next message that is due, without its sequence number, or None.

        has_lease: True if no member can have left the ring unnoticed. If False, no member list is sent to a witness.
        """
        sent, config, verdict, passed = self._sent, self._config, self._verdict, self.heuristics.passed
        if config is None:
            return None
        if config != sent.config:
            kind = ListType.INITIAL_CONFIG if sent.config is None else ListType.CHANGED_CONFIG
            sent.config = config
            nodes = tuple(map(ListedNode, config.nodes))
            return Message(MessageKind.NODE_LIST, list_type=kind, config_version=config.version, nodes=nodes)
        is_due = self._membership_is_due()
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
        """Return the current ring to report. The members' stores are included only for a witness."""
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
