"""Handles one client connection on the arbiter: checks the order and content of messages, and sends the replies.

The client must send PREINIT and STARTTLS, complete the TLS handshake, and send INIT before any other message.

If a message is refused, the arbiter replies with an error and keeps the connection open, as corosync-qnetd does. TLS
and a certificate issued to the cluster are always required.
"""

from __future__ import annotations

from collections import deque

from quorum.device.cluster import Member, RingReport
from quorum.device.clusters import RULES, Clusters
from quorum.device.events import Close, Enroll, EnrollReply, Event, Send, StartTls
from quorum.device.frames import MAX_FRAME, Frame, FrameSplitter
from quorum.device.rules import VotingRule
from quorum.device.types import SILENT_HEARTBEATS, Algorithm, TieBreaker, Vote, WitnessOffer
from quorum.device.wire import (
    KINDS,
    SUPPORTED_MESSAGES,
    SUPPORTED_OPTIONS,
    ErrorCode,
    ListType,
    Message,
    MessageKind,
    Tls,
    echo_reply,
    encode,
)
from transport.core import Log
from transport.errors import WireError
from transport.ids import NO_RING
from transport.token_bucket import TokenBucket

MIN_HEARTBEAT_MS, MAX_HEARTBEAT_MS = 1000, 120_000
INIT_TIMEOUT = 30.0
"""Seconds without a message after which a connection is closed before INIT."""
BURST = 100
"""Messages that a connection may send at once."""
PER_SECOND = 10.0
"""Messages per second after a burst. A connection with more is closed. A node sends about two."""
_FROM_ARBITER = frozenset(
    (
        *(
            MessageKind.PREINIT_REPLY,
            MessageKind.INIT_REPLY,
            MessageKind.SERVER_ERROR,
            MessageKind.SET_OPTION_REPLY,
            MessageKind.ECHO_REPLY,
        ),
        *(
            MessageKind.NODE_LIST_REPLY,
            MessageKind.ASK_FOR_VOTE_REPLY,
            MessageKind.VOTE_INFO,
            MessageKind.HEURISTICS_CHANGE_REPLY,
        ),
        MessageKind.ENROLL_REPLY,
    )
)
_EXPENSIVE = frozenset(
    (MessageKind.SET_OPTION, MessageKind.NODE_LIST, MessageKind.ASK_FOR_VOTE, MessageKind.HEURISTICS_CHANGE)
)


class ClientSession:
    """The arbiter's side of one client connection.

    alias:   if not empty, the cluster that the node joins instead of the one named in its certificate.
    is_open: False once the connection has been closed.
    member:  the connected node; None before INIT.
    """

    __slots__ = (
        "_certified",
        "_clusters",
        "_credit",
        "_enrolling",
        "_events",
        "_log",
        "_name",
        "_received_at",
        "_reported",
        "_rule",
        "_splitter",
        "_starts_tls",
        "address",
        "alias",
        "client",
        "is_open",
        "member",
    )

    def __init__(
        self, client: int, address: str, clusters: Clusters, events: deque[Event], log: Log, now: float
    ) -> None:
        self.client = client
        self.address = address
        self.is_open = True
        self.member: Member | None = None
        self._rule: VotingRule | None = None
        self._clusters = clusters
        self._events = events
        self._log = log
        self._splitter = FrameSplitter(KINDS)
        self._name: str | None = None  # the cluster's name, from PREINIT
        self._certified: str | None = None  # the name in the certificate, "" without one; None before TLS
        self.alias = ""
        self._starts_tls = False
        self._enrolling: int | None = None  # the number of the request that waits for its certificate
        self._received_at = now
        self._credit = TokenBucket(PER_SECOND, BURST, now)
        self._reported = False

    @property
    def silent_at(self) -> float:
        """The time at which the connection is closed unless a message arrives."""
        return self._received_at + (SILENT_HEARTBEATS * self.member.heartbeat if self.member else INIT_TIMEOUT)

    def next_timeout(self) -> float:
        """Return the earliest deadline of this connection or of its cluster's voting rule.

        The voting rule is included even if the node has just disconnected.
        """
        decision = self._rule.next_timeout() if self._rule else None
        return self.silent_at if decision is None else min(self.silent_at, decision)

    def receive(self, data: bytes, now: float) -> None:
        if self._starts_tls:
            self.close("data in clear after STARTTLS", now)
            return
        self._splitter.feed(data)
        while self.is_open and not self._starts_tls and (frame := self._splitter.next_frame()) is not None:
            self._on_frame(frame, now)

    def on_secured(self, certified: str, now: float, alias: str = "") -> None:
        self._certified, self.alias, self._starts_tls, self._received_at = certified, alias, False, now

    def close(self, reason: str, now: float) -> None:
        """Close the connection, and remove the node from its cluster's connected nodes."""
        if self.is_open:
            self._events.append(Close(self.client, reason))
            self.on_disconnected(now)

    def on_disconnected(self, now: float) -> None:
        self.is_open = False
        if self._rule is not None and self.member is not None:
            self._clusters.leave(self._rule, self.member, now)
        self.member = None

    def answer_enrollment(self, reply: EnrollReply) -> None:
        seq, self._enrolling = self._enrolling, None
        if seq is None:
            return
        message = Message(
            MessageKind.ENROLL_REPLY, seq=seq, clock_ms=round(reply.date * 1000), stage=reply.stage or None
        )
        if reply.refusal:
            message.refusal = reply.refusal
        else:
            message.certificate, message.authority = reply.certificate, reply.authority
        self._send(message)

    # --- checks ------------------------------------------------------------------------------------------------------

    def _on_frame(self, frame: Frame, now: float) -> None:
        if not self._credit.take(now):
            self._complain("too many messages")
            self.close("too many messages", now)
            return
        if frame.kind not in KINDS:
            self._refuse(None, ErrorCode.UNSUPPORTED_MESSAGE)
            return
        if frame.skipped:
            self._refuse(None, ErrorCode.MESSAGE_TOO_LONG)
            return
        message = Message(MessageKind(frame.kind))
        if self.member is not None and self._rule is not None:
            self._received_at = now
            self._rule.on_message(self.member, now)
        try:
            message.read(frame.body)
        except WireError:
            self._refuse(message.seq, ErrorCode.DECODING)
            return
        error = self._handle(message, frame, now)
        if error != ErrorCode.NO_ERROR:
            self._refuse(message.seq, error)

    def _handle(self, message: Message, frame: Frame, now: float) -> ErrorCode:
        """Check if the message is allowed now, then process it."""
        kind = message.kind
        if kind in _FROM_ARBITER:
            return ErrorCode.UNEXPECTED_MESSAGE
        if kind == MessageKind.PREINIT:
            return self._on_preinit(message)
        if kind == MessageKind.STARTTLS:
            return self._on_starttls()
        if self._certified is None:
            return ErrorCode.TLS_REQUIRED
        if kind == MessageKind.ENROLL:
            return self._on_enroll(message, self._certified)
        if not self._certified or self._certified.casefold() != (self._name or "").casefold():
            self._complain(f"no certificate of cluster {(self._name or '')[:64]!r}")
            self.close("no certificate of this cluster", now)
            return ErrorCode.NO_ERROR
        if kind in _EXPENSIVE and self._rule is not None and not self._rule.cluster.may_decide(now):
            self._complain("too many decisions about one cluster")
            self.close("too many decisions about one cluster", now)
            return ErrorCode.NO_ERROR
        if kind == MessageKind.INIT:
            self._on_init(message, self.alias or self._certified, now)
            return ErrorCode.NO_ERROR
        if self.member is None or self._rule is None:
            return ErrorCode.INIT_REQUIRED
        if message.missing() is not None:
            return ErrorCode.OPTION_MISSING
        return self._on_request(message, frame, self.member, self._rule, now)

    # --- the steps until INIT ----------------------------------------------------------------------------------------

    def _on_preinit(self, message: Message) -> ErrorCode:
        if message.cluster is None:
            return ErrorCode.OPTION_MISSING
        self._name = message.cluster
        self._send(Message(MessageKind.PREINIT_REPLY, seq=message.seq, tls=Tls.REQUIRED, certificate_required=True))
        return ErrorCode.NO_ERROR

    def _on_starttls(self) -> ErrorCode:
        if self._name is None:
            return ErrorCode.PREINIT_REQUIRED
        if self._certified is not None:
            return ErrorCode.UNEXPECTED_MESSAGE
        self._starts_tls = True
        self._events.append(StartTls(self.client, self._splitter.take_rest()))
        return ErrorCode.NO_ERROR

    def _on_enroll(self, message: Message, certified: str) -> ErrorCode:
        if message.missing() is not None:
            return ErrorCode.OPTION_MISSING
        if self._enrolling is not None:
            return ErrorCode.UNEXPECTED_MESSAGE
        cluster = message.cluster or ""
        authorized = certified != "" and certified.casefold() == cluster.casefold()
        self._enrolling = message.seq
        token, request, former = message.token or b"", message.request or b"", message.certificate or b""
        self._events.append(Enroll(self.client, cluster, authorized, token, request, message.stage or 0, former))
        return ErrorCode.NO_ERROR

    def _on_init(self, message: Message, cluster: str, now: float) -> None:
        error = _check_init(message)
        if error == ErrorCode.NO_ERROR and self.member is not None:
            error = ErrorCode.DUPLICATE_NODE_ID  # a second node could never leave the cluster
        if error == ErrorCode.NO_ERROR:
            error = self._join(message, cluster, now)
        if error != ErrorCode.NO_ERROR:
            self._complain(f"node {message.node} of cluster {cluster} refused: {error.name}")
        self._send(
            Message(
                MessageKind.INIT_REPLY,
                seq=message.seq,
                error=error,
                messages=SUPPORTED_MESSAGES,
                options=SUPPORTED_OPTIONS,
                max_request=MAX_FRAME,
                max_reply=MAX_FRAME,
                algorithms=tuple(sorted(RULES)),
                witness=WitnessOffer() if message.witness else None,
            )
        )

    def _join(self, message: Message, cluster: str, now: float) -> ErrorCode:
        member = Member(
            client=self.client,
            address=self.address,
            node=message.node or 0,
            ring=message.ring or NO_RING,
            heartbeat=(message.heartbeat_ms or 0) / 1000,
            since=now,
            witness=message.witness,
        )
        rule = self._clusters.join(
            cluster, member, Algorithm(message.algorithm or 0), message.tie_breaker or TieBreaker()
        )
        if isinstance(rule, ErrorCode):
            return rule
        self.member, self._rule, self._received_at = member, rule, now
        rule.on_message(member, now)
        return ErrorCode.NO_ERROR

    # --- requests of a node ------------------------------------------------------------------------------------------

    def _on_request(self, message: Message, frame: Frame, member: Member, rule: VotingRule, now: float) -> ErrorCode:
        """Process a request from a connected node. The message has already passed all checks."""
        kind, seq = message.kind, message.seq or 0
        if kind == MessageKind.ECHO_REQUEST:
            if message.release:
                rule.on_release(member, now)
            self._events.append(Send(self.client, echo_reply(frame)))
        elif kind == MessageKind.SET_OPTION:
            return self._on_option(message, member, rule, now)
        elif kind == MessageKind.NODE_LIST:
            return self._on_node_list(message, member, rule, now)
        elif kind == MessageKind.VOTE_INFO_REPLY:
            rule.on_vote_received(member, seq, now)
        elif kind == MessageKind.ASK_FOR_VOTE:
            vote = rule.on_vote_requested(member, now)
            if isinstance(vote, ErrorCode):
                return vote
            member.record_vote(vote, now)
            self._send(Message(MessageKind.ASK_FOR_VOTE_REPLY, seq=seq, vote=vote, ring=member.ring))
        elif kind == MessageKind.HEURISTICS_CHANGE:
            member.heuristics = message.heuristics
            vote = rule.on_heuristics(member, now)
            passed = message.heuristics
            self._send(
                Message(MessageKind.HEURISTICS_CHANGE_REPLY, seq=seq, vote=vote, ring=member.ring, heuristics=passed)
            )
        return ErrorCode.NO_ERROR

    def _on_option(self, message: Message, member: Member, rule: VotingRule, now: float) -> ErrorCode:
        if message.heartbeat_ms is not None:
            if not MIN_HEARTBEAT_MS <= message.heartbeat_ms <= MAX_HEARTBEAT_MS:
                return ErrorCode.INVALID_HEARTBEAT
            member.heartbeat = message.heartbeat_ms / 1000
        if message.keep_active_partition is not None:
            member.keep_active = message.keep_active_partition
        if message.witness is not None and member.witness is not None:
            member.witness = message.witness
        rule.on_option(member, now)
        reply = Message(MessageKind.SET_OPTION_REPLY, seq=message.seq, heartbeat_ms=message.heartbeat_ms)
        reply.keep_active_partition = message.keep_active_partition
        self._send(reply)
        return ErrorCode.NO_ERROR

    def _on_node_list(self, message: Message, member: Member, rule: VotingRule, now: float) -> ErrorCode:
        kind, seq = message.list_type or ListType.INITIAL_CONFIG, message.seq or 0
        nodes = tuple(dict.fromkeys(listed.node for listed in message.nodes))
        error = rule.refuse_list(member, kind, nodes)
        if error != ErrorCode.NO_ERROR:
            return error
        vote: Vote | None
        if kind == ListType.MEMBERSHIP:
            ring = message.ring or NO_RING
            vote = rule.on_membership(
                member, RingReport(seq, ring, nodes, message.heuristics, message.stores, message.confirmation), now
            )
        elif kind == ListType.QUORUM:
            vote = rule.on_quorum_list(member, now)
        else:
            member.config, member.config_version = nodes, message.config_version
            vote = rule.on_config(member, kind == ListType.INITIAL_CONFIG, now)
        if vote is not None:
            member.record_vote(vote, now)
            self._send(
                Message(
                    MessageKind.NODE_LIST_REPLY,
                    seq=seq,
                    list_type=kind,
                    ring=member.ring,
                    vote=vote,
                    answer=member.answer,
                )
            )
        return ErrorCode.NO_ERROR

    # --- replies -----------------------------------------------------------------------------------------------------

    def _send(self, message: Message) -> None:
        self._events.append(Send(self.client, encode(message)))

    def _refuse(self, seq: int | None, error: ErrorCode) -> None:
        self._complain(f"message refused: {error.name}")
        self._send(Message(MessageKind.SERVER_ERROR, seq=seq, error=error))

    def _complain(self, text: str) -> None:
        """Log `text` as a warning, unless one has already been logged for this connection."""
        if not self._reported:
            self._reported = True
            self._log.warning(f"arbiter: {text}", address=self.address)


def _check_init(message: Message) -> ErrorCode:
    """Return the error that corosync-qnetd would send for this INIT message, or NO_ERROR.

    If several checks fail, a later error may override an earlier one.
    """
    error = ErrorCode.NO_ERROR if message.node is not None and message.ring is not None else ErrorCode.OPTION_MISSING
    if error == ErrorCode.NO_ERROR and message.heartbeat_ms is None:
        error = ErrorCode.OPTION_MISSING
    elif not MIN_HEARTBEAT_MS <= (message.heartbeat_ms or 0) <= MAX_HEARTBEAT_MS:
        error = ErrorCode.INVALID_HEARTBEAT
    if error == ErrorCode.NO_ERROR and (message.tie_breaker is None or message.algorithm is None):
        error = ErrorCode.OPTION_MISSING
    return error if (message.algorithm or 0) in RULES else ErrorCode.UNSUPPORTED_ALGORITHM
