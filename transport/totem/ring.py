"""Processes the token on one ring: message ordering, retransmission, flow control and acknowledgements.

Source: Amir et al., "The Totem Single-Ring Ordering and Membership Protocol", 1995, section 4. There are two
extensions. The token carries a separate aru ("all received up to") for each member, and a member may forward the token
before its last multicasts (accelerated ring). The operational phase and recovery both use this module. Times are in
seconds on the caller's clock.

A *visit* is the time during which this member holds the token. It starts with start_visit() and ends with
forward_token(). In between, multicast() and flush() may be called any number of times.

Invariants between calls:
    window.released <= min(stable, delivered)     delivered <= window.aru     stable <= window.aru
    arus[i] never decreases, and member i has every message up to arus[i]
"""

from __future__ import annotations

from collections import deque
from typing import Protocol

from transport.config import LONGEST_REST, TotemConfig
from transport.ids import NodeId, RingId
from transport.totem import flow
from transport.totem.claims import claims_head
from transport.totem.messages import (
    CONTINUES,
    MCAST_HEAD,
    REST_TURN,
    REST_UNIT,
    RTR_MAX,
    SAFE,
    Token,
    mcast_sender,
    pack_mcast,
    pack_ring,
)
from transport.totem.packing import Backlog, Submitted
from transport.totem.stats import Send, Stats
from transport.totem.window import LIMIT_LEAST, LIMIT_WINDOWS, SPAN, Window

ACCELERATE_FROM = 8
"""With at least this many datagrams, counting every copy, multicasts are sent after the token, so that the next member
can send at the same time. With fewer datagrams, sending the token first would only delay stability."""
ACCELERATED_WINDOW = 16  # the most multicasts sent after the token
STRETCH = 64
"""The maximum number of datagrams per multicast while nothing is lost. Larger multicasts reduce overhead."""
TRAIN_BYTES = 63_000  # with the headers of its datagrams, a multicast of this size fits into one train
FRAGMENT_HEAD = 16  # bytes that the links add to each datagram, rounded up
REQUEST_INTERVAL = 0.002  # seconds before the same gap is requested again; doubles if no progress is made
REQUEST_INTERVAL_MAX = 0.064


class Source(Protocol):
    """A source of multicast bodies: the send queue or, during recovery, the old ring's messages."""

    waiting: int

    def next_body(self, room: int) -> tuple[int, list[bytes | memoryview]] | None: ...


class Ring:
    """A member's state on one ring. Frames to send are appended to `out` in order.

    members: sorted by id, like `arus` and `claims`. `index` is this member's place in them.
    route:   the members in the order in which the token passes them (route.py). `turn` is this member's place in it.
    """

    __slots__ = (
        "_accelerated",
        "_last_backlog",
        "_last_bytes",
        "_others_bytes",
        "_out",
        "_previous_seq",
        "_request_interval",
        "_requested_aru",
        "_requested_at",
        "_requested_upto",
        "_rested",
        "_rotation_window",
        "_stats",
        "_stretch",
        "_stuck_aru",
        "_top_sender",
        "_top_seq",
        "_visit_started",
        "accelerate",
        "arrived",
        "aru_cap",
        "arus",
        "claims",
        "config",
        "delivered",
        "forwarded_at",
        "forwarded_seq",
        "frame_budget",
        "fresh",
        "head",
        "held",
        "hold",
        "index",
        "lost_at",
        "max_rotation_time",
        "me",
        "members",
        "missing_since",
        "my_claim",
        "others",
        "resend_at",
        "resend_frame",
        "ring_id",
        "rotation_time",
        "route",
        "safe_seq",
        "seq",
        "stable",
        "submitted",
        "successor",
        "token_seq",
        "turn",
        "visit_bytes",
        "window",
        "wire_id",
    )

    def __init__(
        self,
        me: NodeId,
        ring_id: RingId,
        members: tuple[NodeId, ...],
        config: TotemConfig,
        frame_budget: int,
        out: deque[Send],
        stats: Stats,
        now: float,
        route: tuple[NodeId, ...] = (),
    ) -> None:
        count = len(members)
        self.me = me
        self.ring_id = ring_id
        self.wire_id = pack_ring(ring_id)
        self.members = members
        self.index = members.index(me)
        self.route = route or members
        self.turn = self.route.index(me)
        self.successor = self.route[(self.turn + 1) % count]
        self.others = tuple(node for node in members if node != me)
        self.frame_budget = frame_budget
        self.window = Window()
        self.hold = config.hold  # longest rest of an idle token on this ring
        self.configure(config)
        self.arus = [0] * count
        self.claims: list[int | None] = [None] * count
        self.head = 0
        self.my_claim: int | None = None
        self.stable = 0  # every member has everything up to this seq
        self.delivered = 0
        self.aru_cap: int | None = None  # recovery: report at most this aru until the ring is installed
        self.accelerate = False
        self.seq = 0  # highest seq known to be assigned
        self.safe_seq = 0  # highest seq of a safe multicast
        self.token_seq = 0
        self.arrived: Token | None = None  # waiting until all other received frames have been processed
        self.held: Token | None = None
        self.fresh: list[bytes] = []  # numbered in this visit but not yet sent
        self.submitted: dict[int, Submitted] = {}  # seq -> own split message that ends there, until its delivery
        self.visit_bytes = 0
        self.lost_at = now + config.token
        self.resend_at: float | None = None
        self.resend_frame = b""
        self.forwarded_at: float | None = None
        self.forwarded_seq = 0
        self._visit_started = now  # start of the current or last visit
        self._rested = 0  # the token's `rested` when it was forwarded
        self._out = out
        self._stats = stats
        stats.bursts.start_ring()
        self._top_seq = 0  # highest seq of a received or sent multicast, and its sender
        self._top_sender = ring_id.rep
        self._last_bytes = 0
        self._last_backlog = 0
        self._others_bytes = 0
        self._accelerated = False
        self._previous_seq = 0
        self._requested_at = 0.0
        self._requested_aru = -1
        self._request_interval = REQUEST_INTERVAL
        self._requested_upto = 0
        self.missing_since: float | None = None
        """The time since which this member has kept requesting the same multicast; None if nothing is missing."""
        self._stuck_aru = 0
        self._stretch = 1  # datagrams that a large multicast may use
        self._rotation_window = flow.initial_window(config, count - 1)  # bytes that all members may send in a rotation
        self.max_rotation_time = 0.0
        """An upper bound on the last rotation's duration in seconds, excluding the rests counted by the token."""
        self.rotation_time: float | None = None
        """The last rotation's exact duration, or None if the token may have rested longer than its counter can show."""

    def configure(self, config: TotemConfig) -> None:
        """Apply new settings. A longer token hold time takes effect only at the next call of `limit_rest`."""
        self.config = config
        self.hold = min(self.hold, config.hold)
        self.window.limit = max(LIMIT_LEAST, LIMIT_WINDOWS * config.window_bytes)

    def limit_rest(self, exclusion: float) -> None:
        """Limit how long an idle token may be held, so that it rotates often enough to renew the quorum leases.

        exclusion: the shortest time after which any member excludes a silent node, in seconds.
        """
        self.hold = min(self.config.hold, LONGEST_REST * exclusion)

    def first_token(self) -> Token:
        """Return the first token of this ring, which its representative issues."""
        count = len(self.members)
        return Token(
            ring_id=self.ring_id,
            token_seq=self.token_seq + 1,
            seq=0,
            head=0,
            install=0,
            fcc=0,
            backlog=0,
            pending=count,
            ready=0,
            accelerated=0,
            arus=[0] * count,
            claims=[None] * count,
        )

    def accept_token(self, token: Token, now: float) -> bool:
        """Store a received token for start_visit(). Return False if the token is ignored.

        A token is ignored in these cases:
        - It is a duplicate, or belongs to another ring.
        - Its token_seq shows that it is another member's turn. Frames do not name their receiver, so an attacker could
          copy the token to a second member.
        - It has made a full rotation that this member has no record of. That happens only after this machine is
          restored from a memory snapshot.
        - Its seq is further ahead than flow control allows. Accepting it would permanently block this member's sends.
        """
        count = len(self.members)
        if (
            token.ring_id != self.ring_id
            or token.token_seq <= self.token_seq
            or (self.arrived is not None and token.token_seq <= self.arrived.token_seq)
            or len(token.arus) != count
            or (token.token_seq - 1 - self.turn) % count  # another member's turn
            or token.token_seq > self.token_seq + count
            or not self.seq <= token.seq <= self.window.aru + SPAN
        ):
            self._stats.tokens_ignored += 1
            return False
        self.arrived = token
        self.lost_at = now + self.config.token
        self.resend_at = None
        return True

    def receive_mcast(self, seq: int, frame: bytes) -> bool:
        """Store a multicast of this ring. The caller must have checked its header.

        Return False if the multicast is a duplicate or too far ahead. Also return False if this member has the token
        and `seq` is higher than the token's.
        """
        token = self.arrived or self.held
        if (token is not None and seq > token.seq) or not self.window.add(seq, frame):
            self._stats.duplicates += 1
            if mcast_sender(frame) == self.me:  # another member has resent it, so the token will not show the loss
                self._stats.returned += 1
                self._stretch = 1
            return False
        if seq > self.seq:
            self.seq = seq
        if frame[1] & SAFE and seq > self.safe_seq:
            self.safe_seq = seq
        if seq > self._top_seq:
            self._top_seq, self._top_sender = seq, mcast_sender(frame)
        if seq > self.forwarded_seq:
            self.resend_at = None  # a later member has had the token, so it was not lost
        self._stats.mcasts_received += 1
        return True

    def start_visit(self, now: float) -> None:
        """Start processing the received token.

        Take over the members' acknowledgements and progress values, and resend the multicasts that the token requests.
        Then add requests for the multicasts that this member lacks.
        """
        token = self.arrived
        assert token is not None
        self._measure_rotation(token, now)
        self.arrived = None
        self.held = token
        self._visit_started = now
        self.token_seq = token.token_seq
        self._stats.tokens += 1
        self.seq = token.seq
        self._others_bytes = max(0, token.fcc - self._last_bytes)
        self.visit_bytes = 0
        self._stats.bursts.on_token(self.members, self.me, token.arus)
        self._merge_token(token)
        if token.rtr:
            self._stretch = 1
            self._resend_requested(token)
        elif self._stretch < STRETCH:
            self._stretch *= 2
        if self.window.aru < token.seq:
            self._request_missing(token, now)
        elif self.missing_since is not None:
            self.missing_since = None
        self._previous_seq = token.seq

    def _measure_rotation(self, token: Token, now: float) -> None:
        """Measure the time since the token was forwarded, excluding the time for which other members held it."""
        if self.forwarded_at is None:
            return
        away = now - self.forwarded_at
        self.max_rotation_time = max(0.0, away - REST_UNIT * ((token.rested - self._rested) % REST_TURN))
        self.rotation_time = self.max_rotation_time if away < REST_UNIT * (REST_TURN - len(self.members)) else None
        self._rotation_window = flow.next_window(
            self.config, len(self.others), self._rotation_window, token.fcc, self.max_rotation_time
        )

    def _merge_token(self, token: Token) -> None:
        arus, me = self.arus, self.index
        for i, aru in enumerate(token.arus):
            if aru > arus[i] and i != me:
                arus[i] = aru
        claims = self.claims
        for i, claim in enumerate(token.claims):
            if i != me:
                known = claims[i]
                claims[i] = claim if claim is None or known is None or claim > known else known
        self.update_own_entries()
        self.head = claims_head(claims, self.my_claim)

    def merge_report(self, node: NodeId, aru: int, claim: int | None) -> None:
        """Update a member's entries in `arus` and `claims` from a progress report that it sent directly."""
        i = self.members.index(node)
        if aru > self.seq:
            return  # this node has not yet seen that seq assigned
        if aru > self.arus[i]:
            self.arus[i] = aru
        known = self.claims[i]
        if claim is None or known is None or claim > known:
            self.claims[i] = claim
        self.update_own_entries()

    def update_own_entries(self) -> None:
        """Update this member's entries in `arus` and `claims`.

        Also free the frames that have been delivered here and received by all members.
        """
        aru = self.window.aru
        if self.aru_cap is not None and aru > self.aru_cap:
            aru = self.aru_cap
        self.arus[self.index] = aru
        self.claims[self.index] = self.my_claim
        self.stable = min(self.arus)
        upto = self.stable if self.stable < self.delivered else self.delivered
        if upto > self.window.released:
            self.window.release(upto)

    def _resend_requested(self, token: Token) -> None:
        """Resend the requested multicasts that this member has, and leave the other requests in the token.

        This runs before any new multicasts are sent. Overlapping requests are merged, so no frame is sent twice.
        """
        left: list[tuple[int, int]] = []
        window = self.window
        budget = self.config.max_visit_bytes
        for first, length in merge_ranges(token.rtr):
            end = first + length
            seq = unanswered = max(first, window.released + 1)
            while seq < end and seq <= window.high and self.visit_bytes < budget:
                frame = window.get(seq)
                if frame is not None:
                    self.visit_bytes += len(frame)
                    self._stats.answered += 1
                    self._out.append(Send(self.others, frame, "mcast", redundant=True))
                    if unanswered < seq:
                        left.append((unanswered, seq - unanswered))
                    unanswered = seq + 1
                seq += 1
            if unanswered < end:
                left.append((unanswered, end - unanswered))
        token.rtr = left[:RTR_MAX]  # members repeat any requests cut off here

    def _request_missing(self, token: Token, now: float) -> None:
        """Add retransmission requests to the token for the multicasts that this member lacks.

        If a member sent multicasts after the token, they may still be in transit. In that case, request only multicasts
        from before the token's previous visit to this member.
        """
        upto = token.seq if token.accelerated == 0 else min(token.seq, self._previous_seq)
        aru = self.window.aru
        if self.missing_since is None or aru > self._stuck_aru:
            self.missing_since, self._stuck_aru = now, aru
        gaps = self.window.gaps(upto, RTR_MAX)
        if now - self._requested_at < self._request_interval:
            gaps = [gap for gap in gaps if gap[0] > self._requested_upto]
        else:
            if aru > self._requested_aru:
                self._request_interval = REQUEST_INTERVAL
            else:
                self._request_interval = min(2 * self._request_interval, REQUEST_INTERVAL_MAX)
            self._requested_at, self._requested_aru = now, aru
        if not gaps:
            return
        self._requested_upto = upto
        self._stats.asked += sum(length for _, length in gaps)
        token.rtr = merge_ranges(token.rtr + gaps)[:RTR_MAX]

    def is_starving(self, seconds: float, now: float) -> bool:
        """Return True if a multicast has been missing for at least `seconds`, despite retransmission requests."""
        since = self.missing_since
        return since is not None and now - since >= seconds and self.window.aru == self._stuck_aru

    @property
    def others_backlog(self) -> int:
        """The total number of bytes queued at the other members, as reported in the token."""
        assert self.held is not None
        return max(0, self.held.backlog - self._last_backlog)

    def allowance(self, backlog: int) -> int:
        """Return how many more bytes this member may send before it forwards the token."""
        token = self.held
        assert token is not None
        window = self.window
        return (
            flow.allowance(
                self.config,
                self._rotation_window,
                self._others_bytes,
                self.others_backlog,
                backlog,
                token.seq - self.stable,
                window.bytes,
                self.frame_budget,
            )
            - self.visit_bytes
        )

    def multicast(self, source: Source) -> int:
        """Take as many messages from `source` as flow control allows, number them, and store them for sending.

        Return the number of multicast frames created.
        """
        token = self.held
        assert token is not None
        limit = self.allowance(source.waiting)
        sent = 0
        room = self.frame_budget - MCAST_HEAD
        large = min(self._stretch, TRAIN_BYTES // self.frame_budget) * (self.frame_budget - FRAGMENT_HEAD) - MCAST_HEAD
        window, fresh, seq = self.window, self.fresh, token.seq
        while limit > 0:
            item = source.next_body(max(room, min(large, limit)))
            if item is None:
                break
            seq += 1
            frame = pack_mcast(self.wire_id, seq, self.me, item[0], *item[1])
            window.add(seq, frame)
            fresh.append(frame)
            if (
                item[0] & CONTINUES
                and isinstance(source, Backlog)
                and (completed := source.take_completed()) is not None
            ):
                self.submitted[seq] = completed
            if frame[1] & SAFE:
                self.safe_seq = seq
            limit -= len(frame)
            self.visit_bytes += len(frame)
            self._stats.bytes_sent += len(frame)
            sent += 1
        token.seq = self.seq = seq
        if sent:
            self._top_seq, self._top_sender = seq, self.me
        self._stats.mcasts_sent += sent
        return sent

    def flush(self) -> None:
        """Send the multicasts that `multicast` has prepared, but keep the token."""
        others = self.others
        if others:
            self._record_burst(False)
            for frame in self.fresh:
                self._out.append(Send(others, frame, "mcast"))
        self.fresh.clear()

    def forward_token(self, backlog: int, now: float) -> None:
        """Update this member's entries in the token, and send the token together with any unsent multicasts."""
        token = self.held
        assert token is not None
        token.rested = self._rested = (token.rested + round((now - self._visit_started) / REST_UNIT)) % REST_TURN
        self.update_own_entries()
        token.arus = self.arus[:]
        token.claims = self.claims[:]
        token.head = self.head = claims_head(self.claims, self.my_claim)
        token.fcc = self._others_bytes + self.visit_bytes
        self._last_bytes = self.visit_bytes
        token.backlog = self.others_backlog + backlog
        self._last_backlog = backlog
        self.held = None
        fresh, others, out = self.fresh, self.others, self._out
        after = 0
        datagrams = len(fresh) + sum(map(len, fresh)) // self.frame_budget  # a large multicast needs several datagrams
        if self.accelerate and datagrams * len(others) >= ACCELERATE_FROM:
            after = min(len(fresh), ACCELERATED_WINDOW)
        token.accelerated = max(0, token.accelerated - self._accelerated) + (after > 0)
        self._accelerated = after > 0
        self._stats.accelerated += after
        self._record_burst(after > 0)
        before = len(fresh) - after
        for frame in fresh[:before]:
            out.append(Send(others, frame, "mcast"))
        token.token_seq = self.token_seq = token.token_seq + 1
        self.resend_frame = token.encode()
        out.append(Send((self.successor,), self.resend_frame, "token"))
        for frame in fresh[before:]:
            out.append(Send(others, frame, "mcast"))
        fresh.clear()
        self.forwarded_at = now
        self.forwarded_seq = token.seq
        self.resend_at = now + self.config.token_retransmit
        self.lost_at = now + self.config.token
        self._check()

    def _record_burst(self, accelerated: bool) -> None:
        fresh = self.fresh
        if fresh and self.aru_cap is None:  # during recovery, members report a lower aru
            self._stats.bursts.on_sent(self.seq - len(fresh) + 1, fresh, self.frame_budget, accelerated)

    def resend_token(self, now: float) -> None:
        """Resend the token on every path, because there is no evidence that the successor has it."""
        self._stats.tokens_resent += 1
        self._out.append(Send((self.successor,), self.resend_frame, "token", redundant=True))
        self.resend_at = now + self.config.token_retransmit

    def last_sender(self) -> NodeId:
        """Return the sender of the latest multicast, or 0 if unknown. That member holds the token while it is idle."""
        return self._top_sender if self._top_seq == self.seq else 0

    def _check(self) -> None:
        window = self.window
        assert window.released <= self.delivered <= window.aru <= window.high, "delivery skipped a gap"
        assert window.released <= self.stable <= window.aru, "released a frame that a member may lack"


def merge_ranges(ranges: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """Merge ranges of numbers into sorted, disjoint (first, count) ranges of at most 65535 numbers each."""
    if len(ranges) < 2:
        return ranges
    merged: list[tuple[int, int]] = []
    covered = 0  # the end of the last merged range
    for first, length in sorted(ranges):
        start, end = max(first, covered), first + length
        if start >= end:
            continue
        if merged and start == covered and end - merged[-1][0] <= 0xFFFF:
            start = merged.pop()[0]
        merged.append((start, end - start))
        covered = end
    return merged
