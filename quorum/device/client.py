"""Connects a node to its arbiter, reports the node's state, and receives the arbiter's votes.

A connection starts with a greeting (PREINIT), the TLS handshake and an introduction (INIT). The client retries forever
and waits a little longer after each failure. When a new ring forms, it retries at once.

A vote is valid for one ring and for a limited time (heartbeat.py). When a new ring forms, the vote ends at once, and
the arbiter must vote again.

An arbiter with the witness extension (a *witness*) also learns which members have the newest writes. It votes for other
nodes only after its previous vote has expired, so a vote survives a short disconnection. An arbiter without the
extension is a corosync-qnetd. It receives only what corosync-qdevice would send, and its vote ends with the connection.

A witness treats a membership report as proof that the members are still together. If this process was paused, however,
the other members may have formed a new ring and kept writing. This node therefore reports a ring only while its lease
on that ring is valid.

A node that can send but receives nothing must not report its ring to either kind of arbiter. It could win the vote
without learning it, and the other nodes would have to assume that it has written. Such a node loses its quorum before
it forms a ring. So after losing quorum, this node reports a ring only once the arbiter has answered a message sent
since then. The report of the loss is such a message, and its answer usually arrives before the next ring has formed.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Literal

from quorum.device.client_events import ClientEvent, Connect, Disconnect, RunHeuristics, Send, StartTls, VoteChanged
from quorum.device.frames import FrameSplitter
from quorum.device.heartbeat import GIVE_UP, Heartbeat
from quorum.device.heuristics import Heuristics
from quorum.device.options import DeviceOptions
from quorum.device.refusals import describe_refusal
from quorum.device.reports import Membership, Reports
from quorum.device.types import SILENT_HEARTBEATS, Vote, WitnessOffer
from quorum.device.wire import (
    KINDS,
    SUPPORTED_MESSAGES,
    SUPPORTED_OPTIONS,
    ErrorCode,
    Message,
    MessageKind,
    Tls,
    decode,
    encode,
)
from quorum.rate_limited_log import RateLimitedLog
from transport.core import Entropy, Log, earliest
from transport.errors import Refused, WireError
from transport.ids import NodeId, RingId
from transport.token_bucket import TokenBucket
from transport.witness import RecoveryClaim, Stores, WitnessAnswer

FIRST_PAUSE, LONGEST_PAUSE, LONGEST_IF_NEEDED = 0.25, 10.0, 1.0
"""The longest wait in seconds: before the first attempt, before later ones, and while this node has no quorum."""
MAX_BYTES, BYTES_PER_SECOND = 65536, 4096
"""The bytes that an arbiter may send at once, and on average. It needs less than a tenth of that."""
MOST_VOTES = 100
"""The maximum number of votes between two echo requests. Each may cause a message to all members."""
KEEP_ACTIVE_PARTITION = 23
"""The number of this option in an arbiter's list. Arbiters before corosync-qnetd 3.0.1 lack it."""
_REPLIES = {
    MessageKind.SET_OPTION_REPLY,
    MessageKind.ECHO_REPLY,
    MessageKind.NODE_LIST_REPLY,
    MessageKind.HEURISTICS_CHANGE_REPLY,
    MessageKind.VOTE_INFO,
}


class Step(Enum):
    """The steps of a connection attempt."""

    CONNECTING = "connecting"
    GREETING = "waiting for its greeting"
    SECURING = "starting TLS"
    INTRODUCING = "waiting to be accepted"


@dataclass(slots=True)
class Pause:
    """The wait before the next connection attempt."""

    until: float


@dataclass(slots=True)
class Attempt:
    """A connection that the arbiter has not accepted yet."""

    step: Step
    deadline: float


@dataclass(slots=True)
class Established:
    """The state of a connection that the arbiter has accepted.

    witness: True if the arbiter supports the witness extension.
    echo_at: when to send the next echo request.
    votes:   the number of votes that the arbiter has sent since the last echo request.
    """

    witness: bool
    echo_at: float
    votes: int = 0


@dataclass(slots=True)
class Ballot:
    """The arbiter's vote for the current ring.

    pending: True if the arbiter has not answered yet.
    until:   when the vote expires. This is infinity unless the arbiter is reconsidering its vote or the connection has
             been lost.
    """

    cast: bool = False
    pending: bool = False
    witness: bool = False
    until: float = math.inf


@dataclass(frozen=True, slots=True)
class ClientStatus:
    """The state of the connection to the arbiter, for status output.

    state:      "connected", "connecting", or "refused" (the arbiter answers but does not accept this node).
    since:      when the state last changed.
    reason:     why there is no connection; "" if there is one.
    heuristics: whether the heuristics commands passed in their last run; None if they have not run.
    """

    state: Literal["connected", "connecting", "refused"]
    since: float
    reason: str = ""
    heartbeat: float = 0.0
    round_trip: float = 0.0
    heuristics: bool | None = None


class DeviceClient:
    """The connection of one node to its arbiter."""

    def __init__(
        self,
        me: NodeId,
        cluster: str,
        options: DeviceOptions,
        hold: float,
        has_lease: Callable[[float], bool],
        entropy: Entropy,
        now: float,
        log: Log,
    ) -> None:
        """Create the client. It connects once the first ring has formed.

        hold:      how many seconds the other members may need to learn that this node has lost the arbiter's vote.
        has_lease: a function that returns True if no member can have left the ring by the given time.
        """
        self.me = me
        self.options = options
        self.events: deque[ClientEvent] = deque()
        self.vote = VoteChanged()
        """The last event about the vote."""
        self._cluster = cluster
        self._hold = hold
        self._hold_seq = self._offered_seq = 0  # of the first request with this hold; of the last one that was answered
        self._has_lease = has_lease
        self._entropy = entropy
        self._log = RateLimitedLog(log)
        self._phase: Pause | Attempt | Established = Pause(math.inf)  # until the first ring has formed
        self._failures = 0
        self._quorate = True
        self._quorum_lost_at = -math.inf
        self._problem = ""  # as logged; "" once the arbiter has answered a heartbeat
        self._seq = 0
        self._heartbeat = Heartbeat(now)
        self._splitter = FrameSplitter(KINDS)
        self._allowance = TokenBucket(BYTES_PER_SECOND, MAX_BYTES, now)
        self._reports = Reports(Heuristics(options.heuristics))
        self._ballot = Ballot()
        self._answer: WitnessAnswer | None = None
        self._status = ClientStatus("connecting", now)

    # -- the connection --------------------------------------------------------------------------------------

    def on_connected(self, now: float) -> None:
        """Handle an established TCP connection."""
        if self._step is Step.CONNECTING:
            self._heartbeat = Heartbeat(now, self._heartbeat.samples)
            self._splitter = FrameSplitter(KINDS)
            self._allowance = TokenBucket(BYTES_PER_SECOND, MAX_BYTES, now)
            self._request(Message(MessageKind.PREINIT, cluster=self._cluster), now)
            self._enter(Attempt(Step.GREETING, now + self.options.connect_timeout), now)

    def on_secured(self, now: float) -> None:
        """Handle a completed TLS handshake. The arbiter may still refuse this node's certificate."""
        if self._step is not Step.SECURING:
            return
        self._splitter = FrameSplitter(KINDS)  # anyone could have sent the rest of the clear text
        interval = self._heartbeat.interval
        introduction = Message(
            MessageKind.INIT,
            messages=SUPPORTED_MESSAGES,
            options=SUPPORTED_OPTIONS,
            node=self.me,
            algorithm=self.options.algorithm,
            heartbeat_ms=round(interval * 1000),
            tie_breaker=self.options.tie_breaker,
            ring=self._ring,
            witness=self._offer(interval),
        )
        self._request(introduction, now)
        self._enter(Attempt(Step.INTRODUCING, now + self.options.connect_timeout), now)

    def on_disconnected(self, reason: str, now: float) -> None:
        """Handle a failed connection attempt or a lost connection.

        reason: a short description, without a final period.
        """
        if self._step is Step.INTRODUCING:  # arbiters close the connection if they reject a certificate
            self.on_rejected(f"it probably rejects this cluster's certificate ({reason})", now)
        elif not isinstance(self._phase, Pause):
            self._lose(reason, now)

    def on_rejected(self, reason: str, now: float) -> None:
        """Handle a connection failure that will recur until the arbiter is set up again.

        reason: a short description, without a final period.
        """
        if not isinstance(self._phase, Pause):
            self._lose(reason, now, "refused")

    def receive(self, data: bytes, now: float) -> None:
        """Handle bytes from the arbiter: plain text before TLS starts, and decrypted data afterwards."""
        if not self._allowance.take(now, len(data)) and not isinstance(self._phase, Pause):
            self._close("it sends too much data", now)
            return
        self._splitter.feed(data)
        while not isinstance(self._phase, Pause) and (frame := self._splitter.next_frame()) is not None:
            try:
                self._on_message(decode(frame), now)
            except WireError as error:
                self._close(f"invalid message: {error}", now)
        self._report(now)

    def reconnect(self, reason: str, now: float) -> None:
        """Close the connection and start a new one at once, for example with new credentials."""
        if not isinstance(self._phase, Pause):
            self._close(reason, now)
        if self._status.state == "refused":  # that was the answer to the previous credentials or settings
            self._status = ClientStatus("connecting", now, reason)
        self._hurry(now)

    def close(self, now: float) -> None:
        """Shut down the client, because this node is leaving or no longer has a quorum device.

        This node stops counting the arbiter's vote at once.
        """
        phase = self._phase
        if isinstance(phase, Established):
            self._ballot = Ballot()
            self._publish(now)
            if phase.witness:
                self._request(Message(MessageKind.ECHO_REQUEST, release=True), now)
        if not isinstance(phase, Pause):
            self._close("this node no longer needs it", now)
        self._phase = Pause(math.inf)

    # -- the node's data -------------------------------------------------------------------------------------

    def set_membership(self, ring_id: RingId, members: Sequence[NodeId], stores: Stores | None, now: float) -> None:
        """Set the current ring. If the ring has changed, the arbiter's previous vote no longer counts.

        stores: the state of the members' stores; None until it is known.
        """
        is_new = ring_id != self._ring
        current = stores if stores is not None and stores.ring == ring_id else None
        self._reports.membership = Membership(ring_id, tuple(members), current)
        if is_new:
            self._ballot, self._answer = Ballot(pending=True), None
            self._run_heuristics(now)
            self._hurry(now)
            self._publish(now)
        self._report(now)

    def set_quorum(self, quorate: bool, members: Sequence[NodeId], configured: Sequence[NodeId], now: float) -> None:
        """Report this node's quorum state to the arbiter, with the current members and the configured nodes."""
        if self._quorate and not quorate:
            self._quorum_lost_at = now
            self._hurry(now)
        self._quorate = quorate
        self._reports.set_verdict(quorate, members, configured)
        self._report(now)

    def set_config(self, version: int, nodes: Sequence[NodeId], now: float) -> None:
        """Set the configured nodes, in the order of the nodelist."""
        self._reports.set_config(version, nodes)
        self._report(now)

    def set_options(self, options: DeviceOptions, hold: float, now: float) -> None:
        """Apply new quorum device settings. Reconnect unless the change affects only the heuristics."""
        old, self.options = self.options, options
        self.set_hold(hold, now)
        if options.heuristics != old.heuristics:
            self._reports.heuristics = Heuristics(options.heuristics)
            self._run_heuristics(now)
        if replace(options, heuristics=old.heuristics) != old:
            if (options.host, options.port) != (old.host, old.port):
                self._ballot = Ballot()  # the new arbiter does not know this vote
                self._publish(now)
            self.reconnect("the settings of the quorum device have changed", now)
        self._report(now)

    def set_hold(self, hold: float, now: float) -> None:
        """Change the `hold` of the constructor, without losing the connection or the vote."""
        if hold != self._hold:
            self._hold, self._hold_seq = hold, self._seq + 1
            if isinstance(self._phase, Established) and self._phase.witness:
                self._request(Message(MessageKind.SET_OPTION, witness=self._offer(self._heartbeat.longest)), now)
            elif self._step is Step.INTRODUCING:
                self.reconnect("the token timeout has changed", now)

    @property
    def is_hold_known(self) -> bool:
        """True if this node has no vote, and can get none, that the arbiter gave with a previous `hold` in mind."""
        is_connected = isinstance(self._phase, Established) and self._phase.witness
        return self._offered_seq >= self._hold_seq or not (is_connected or (self.vote.cast and self.vote.witness))

    def on_lease(self, now: float) -> bool:
        """Send any membership report that was held back until this node's lease on the ring was renewed.

        Return True if the client has events for the caller to process.
        """
        if self._reports.awaits_lease:
            self._report(now)
        return bool(self.events)

    def on_heuristics(self, passed: bool, now: float) -> None:
        """Handle the result of the commands that RunHeuristics has started."""
        self._reports.heuristics.on_result(passed, now)
        self._report(now)

    def confirm(self, confirmation: RecoveryClaim, now: float) -> None:
        """Ask the arbiter to record that an operator is recovering the cluster from one node's data.

        The new record arrives as `VoteChanged.answer`. Raises Refused if no arbiter with the witness extension is
        connected, or if the state of the members' stores is not known yet.
        """
        if not isinstance(self._phase, Established) or not self._phase.witness:
            raise Refused("the arbiter is not connected, but must record the recovery: try again later")
        self._reports.confirmation = confirmation
        self._report(now)
        if self._reports.withdraw_confirmation():  # never send it later, when the operator has given up
            raise Refused("the members have not reported the states of their stores yet: try again")

    # -- output ----------------------------------------------------------------------------------------------

    def next_event(self) -> ClientEvent | None:
        return self.events.popleft() if self.events else None

    def next_timeout(self) -> float | None:
        phase = self._phase
        if isinstance(phase, Established):
            due = min(phase.echo_at, self._heartbeat.lost_at, self._reports.heuristics.due_at)
        else:
            due = phase.until if isinstance(phase, Pause) else phase.deadline
        when = earliest(due, self._vote_until if self.vote.cast else None)
        return None if when == math.inf else when

    def handle_timeout(self, now: float) -> None:
        self._log.now = now
        if self.vote.cast and now >= self._vote_until:
            self._publish(now, broken=True)  # the vote counts again if a late reply renews it
        phase = self._phase
        if isinstance(phase, Established):
            self._check_session(phase, now)
        elif isinstance(phase, Attempt) and now >= phase.deadline:
            self._close(f"no answer within {self.options.connect_timeout:.0f} s while {phase.step.value}", now)
        elif isinstance(phase, Pause) and now >= phase.until:
            self._enter(Attempt(Step.CONNECTING, now + self.options.connect_timeout), now)
            self.events.append(Connect(self.options))

    def _check_session(self, session: Established, now: float) -> None:
        if now >= self._heartbeat.lost_at:
            self._close(f"no answer for {GIVE_UP:.0f} heartbeats of {self._heartbeat.interval:.0f} s", now)
            return
        if now >= session.echo_at:
            session.echo_at, session.votes = now + self._heartbeat.interval / 2, 0
            self._request(Message(MessageKind.ECHO_REQUEST), now)
        if now >= self._reports.heuristics.due_at:
            self._run_heuristics(now, regular=True)

    def status(self) -> ClientStatus:
        heartbeat = self._heartbeat
        passed = self._reports.heuristics.passed
        return replace(self._status, heartbeat=heartbeat.interval, round_trip=heartbeat.round_trip, heuristics=passed)

    # -- messages --------------------------------------------------------------------------------------------

    def _on_message(self, message: Message, now: float) -> None:
        phase, kind = self._phase, message.kind
        self._heartbeat.on_reply(kind, message.seq, now)
        if kind == MessageKind.SERVER_ERROR:
            self._refuse(message.error or 0, now)
        elif isinstance(phase, Established):
            self._on_session_message(phase, message, now)
        elif self._step is Step.GREETING and kind == MessageKind.PREINIT_REPLY and message.seq == self._seq:
            self._start_tls(message.tls, now)
        elif self._step is Step.INTRODUCING and kind == MessageKind.INIT_REPLY and message.seq == self._seq:
            self._start_session(message, now)
        else:
            self._close(f"unexpected message {kind.name}", now)

    def _start_tls(self, tls: Tls | None, now: float) -> None:
        if tls == Tls.UNSUPPORTED:
            self._close("it does not offer TLS", now, "refused")
            return
        self._request(Message(MessageKind.STARTTLS), now)
        self.events.append(StartTls())
        self._enter(Attempt(Step.SECURING, now + self.options.connect_timeout), now)

    def _start_session(self, reply: Message, now: float) -> None:
        if reply.error != ErrorCode.NO_ERROR:
            self._refuse(reply.error or 0, now)
            return
        witness, self._offered_seq = reply.witness is not None, self._hold_seq
        if not witness:
            self._ballot = Ballot(pending=True)
        self._reports.start_connection(witness)
        self._enter(Established(witness, now + self._heartbeat.interval / 2), now)
        self._status = ClientStatus("connected", now)
        if not self._problem:
            self._log_connection(witness)
        if KEEP_ACTIVE_PARTITION in (reply.options or ()):
            self._request(
                Message(MessageKind.SET_OPTION, keep_active_partition=self.options.keep_active_partition), now
            )
        self._publish(now)

    def _on_session_message(self, session: Established, message: Message, now: float) -> None:
        kind = message.kind
        session.votes += message.vote is not None
        if kind not in _REPLIES or session.votes > MOST_VOTES:
            self._close(f"{'unexpected message' if kind not in _REPLIES else 'too many messages'} {kind.name}", now)
            return
        if message.answer is not None:
            self._answer = message.answer
        refused = False
        if message.vote is not None and message.ring is not None:
            refused = self._on_vote(session, message.vote, message.ring)
        if kind == MessageKind.SET_OPTION_REPLY:
            self._offered_seq = max(self._offered_seq, message.seq or 0)
        if kind == MessageKind.SET_OPTION_REPLY and message.heartbeat_ms is not None:
            self._heartbeat.on_confirmed(message.heartbeat_ms / 1000)
        elif kind == MessageKind.ECHO_REPLY:
            self._failures = 0
            if self._problem:
                self._problem = ""
                self._log_connection(session.witness)
            self._adapt_heartbeat(now)
        self._publish(now, broken=refused)
        if kind == MessageKind.VOTE_INFO:  # only now: the reply proves that the vote has taken effect
            self._send(Message(MessageKind.VOTE_INFO_REPLY, seq=message.seq), now)

    def _on_vote(self, session: Established, vote: Vote, ring: RingId) -> bool:
        """Apply a vote from the arbiter, and return True if the vote is a refusal (NACK) for the current ring.

        The vote is ignored if it is for another ring, or if this node has not yet reported the current ring's members.
        """
        if self._reports.sent_ring != self._ring or ring[:2] != self._ring[:2]:
            return False
        if vote == Vote.ACK:
            self._ballot = Ballot(cast=True, witness=session.witness)
        elif vote == Vote.NACK:
            self._ballot = Ballot()
        elif vote != Vote.NO_CHANGE:
            self._ballot.pending = False
            self._ballot.until = self._vote_until
        return vote == Vote.NACK

    def _adapt_heartbeat(self, now: float) -> None:
        """Request a different heartbeat interval if the round-trip time to the arbiter has changed."""
        if interval := self._heartbeat.next_interval():
            request = Message(
                MessageKind.SET_OPTION, heartbeat_ms=round(interval * 1000), witness=self._offer(interval)
            )
            self._request(request, now)

    # -- implementation --------------------------------------------------------------------------------------

    @property
    def _ring(self) -> RingId:
        return self._reports.membership.ring

    @property
    def _step(self) -> Step | None:
        return self._phase.step if isinstance(self._phase, Attempt) else None

    @property
    def _vote_until(self) -> float:
        return min(self._ballot.until, self._heartbeat.valid_until)

    def _offer(self, interval: float) -> WitnessOffer:
        return WitnessOffer(hold=SILENT_HEARTBEATS * interval + self._hold)

    def _enter(self, phase: Pause | Attempt | Established, now: float) -> None:
        self._log.now = now
        self._phase = phase

    def _report(self, now: float) -> None:
        """Send all changes that the arbiter has not received yet."""
        has_lease = self._has_lease(now)
        hears_arbiter = self._heartbeat.answered >= self._quorum_lost_at
        while isinstance(self._phase, Established):
            message = self._reports.next_message(has_lease, hears_arbiter)
            if message is None:
                return
            self._request(message, now)

    def _run_heuristics(self, now: float, regular: bool = False) -> None:
        if timeout := self._reports.heuristics.start(regular):
            self.events.append(RunHeuristics(timeout))

    def _publish(self, now: float, broken: bool = False) -> None:
        """Emit VoteChanged if the vote has changed or `broken` is set.

        broken: True if the arbiter may have given its vote to other nodes.
        """
        session, ballot = self._phase if isinstance(self._phase, Established) else None, self._ballot
        cast = ballot.cast and now < self._vote_until
        vote = VoteChanged(
            ring_id=self._ring,
            cast=cast,
            valid_until=self._vote_until if cast else 0.0,
            connected=session is not None,
            pending=session is not None and ballot.pending,
            witness=ballot.witness if cast else session is not None and session.witness,
            answer=self._answer,
        )
        if broken or vote != self.vote:
            self.vote = vote
            self.events.append(replace(vote, broken=broken))

    def _request(self, message: Message, now: float) -> None:
        self._seq += 1
        message.seq = self._seq
        self._heartbeat.on_sent(message.kind, self._seq, now)
        self._send(message, now)

    def _send(self, message: Message, now: float) -> None:
        self.events.append(Send(encode(message)))

    def _refuse(self, code: int, now: float) -> None:
        self._close(describe_refusal(code, self.options), now, "refused")

    def _close(self, reason: str, now: float, state: Literal["connecting", "refused"] = "connecting") -> None:
        self.events.append(Disconnect(reason))
        self._lose(reason, now, state)

    def _lose(self, reason: str, now: float, state: Literal["connecting", "refused"] = "connecting") -> None:
        """Handle a lost connection or a failed attempt, and schedule the next attempt."""
        was_connected = isinstance(self._phase, Established)
        self._ballot = replace(self._ballot, until=self._vote_until) if self._ballot.witness else Ballot(pending=True)
        longest = min(FIRST_PAUSE * 2**self._failures, LONGEST_PAUSE if self._quorate else LONGEST_IF_NEEDED)
        self._failures = min(self._failures + 1, 16)
        self._enter(Pause(now + longest * (0.5 + self._entropy(1)[0] / 512)), now)
        if (state, reason) != (self._status.state, self._status.reason):
            since = self._status.since if state == self._status.state else now
            self._status = ClientStatus(state, since, reason)
        if reason != self._problem:
            self._problem = reason
            self._log.warning(f"device: no connection to the arbiter {self.options.host}: {reason}; retrying")
        self._answer = None
        self._publish(now, broken=was_connected)

    def _log_connection(self, witness: bool) -> None:
        self._log.info(f"device: connected to the arbiter {self.options.host}: {_KINDS_OF_ARBITERS[witness]}")

    def _hurry(self, now: float) -> None:
        """Skip the delay before the next connection attempt, because the arbiter's vote may be needed now."""
        if isinstance(self._phase, Pause):
            self._failures = 0
            self._enter(Pause(now), now)


_KINDS_OF_ARBITERS = {
    True: "it keeps a record of the newest writes",
    False: "it is a corosync-qnetd, which keeps no record",
}
