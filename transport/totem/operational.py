"""Runs an operational ring: passes, holds and requests the token, reports progress and delivers messages.

The token circulates while any member has something to send. If members are replying to each other's messages, it keeps
circulating for another LINGER seconds. After that, the last sender holds the token and can multicast new messages
immediately. This period is called a *rest*.

A rest ends in any of these cases:
- The holder has had no new messages for QUIET seconds, or the rest has lasted `hold` seconds.
- Another member requests the token by sending a *want* message.
- Half of the flow control window is used. Messages that all members have acknowledged do not count, so a single sender
  of large messages rarely has to wait for a token rotation.

Rests are short while a member is missing a message or its progress value lags behind. They grow longer if the token
returns unchanged. On an idle ring, each rest lasts `hold` seconds and is followed by one rotation, which renews the
quorum leases.
"""

from __future__ import annotations

from math import inf

from transport.core import earliest, sooner
from transport.events import Beat, Progress
from transport.ids import NodeId
from transport.totem.context import Installed, RingContext
from transport.totem.messages import CUT, ENCAPSULATED, SAFE, ProgressReport, Token, Want
from transport.totem.recovery import deliver_next
from transport.totem.stats import Send

LINGER = 0.002  # seconds of further circulation after members answered each other, so that replies need no want
QUIET = 0.002  # seconds without new messages after which a rest ends while other members lack information
QUIET_MAX = 0.010  # upper limit of that time, which is extended for members that send at longer intervals
SHARE_DELAY = 0.020  # longest rest while other members lack information, even with new messages
SAFE_DELAY = 0.0005  # longest rest if others wait for a safe message; not 0, because reports often arrive together
CLAIM_DELAY = 0.003  # the same after a new claim, which those who need it most have received directly
REPORT_DELAY = 0.004  # seconds after a multicast before a member reports its aru, if no token arrives
MAX_WAITING = 3  # members to which a claim is sent directly; if more are waiting, the token costs less
REST_WINDOWS = 2  # windows of stable messages after which a rest ends, because only the token lets others release them
WANT_INTERVAL = 0.005  # seconds before a want is repeated; doubles each time
BEAT_SPACING = 0.010
LIGHT = 16384  # bytes; a rotation with more shows the load rather than the distance
LAG_WARNING = 2048  # messages; a member that lags by this many for LAG_TIME is logged
LAG_TIME = 1.0
LAG_LOG_EVERY = 10.0
_FAR = 1 << 62


class Operational:
    """The operational phase, from the installation of a ring to the next gather."""

    __slots__ = (
        "_beat_at",
        "_busy",
        "_ctx",
        "_first_rest_seq",
        "_lag_logged",
        "_lag_since",
        "_last_claims",
        "_last_forwarded",
        "_others_at",
        "_others_until",
        "_quiet",
        "_report_at",
        "_reported",
        "_rest_end",
        "_rest_latest",
        "_rest_until",
        "_rotation",
        "_sending_interval",
        "_sent_at",
        "_share_upto",
        "_stable_bytes",
        "_unreported_bytes",
        "_want_at",
        "_want_interval",
        "_want_seq",
        "installed",
        "ring",
    )

    def __init__(self, ctx: RingContext, installed: Installed, now: float) -> None:
        self._ctx = ctx
        self.installed = installed
        ring = self.ring = installed.ring
        self._first_rest_seq = ring.token_seq + 2 * len(ring.members)  # by then, all members have installed the ring
        self._others_at = now  # when this node last noticed that others had sent messages
        self._others_until = now  # the token does not rest before this time
        self._busy = False  # messages were waiting when the token left, so it is unlikely to rest
        self._quiet = QUIET
        self._sending_interval = 0.0  # estimated seconds between this node's messages; 0 if they are far apart
        self._sent_at = now
        self._rest_until = self._rest_latest = self._rest_end = 0.0
        self._share_upto = 0  # the rest ends at `_rest_latest` unless everything up to this seq is stable
        self._stable_bytes = 0  # sent during this rest, and reported by all members
        self._unreported_bytes = 0  # received since this member's last visit or report
        self._last_forwarded: tuple[int, list[int], list[int | None]] = (0, [], [])
        self._want_seq = -_FAR  # the highest token_seq received in a want
        self._want_at: float | None = None
        self._want_interval = WANT_INTERVAL
        self._report_at: float | None = None
        self._reported: tuple[int, int | None] = (0, None)
        self._rotation = ring.max_rotation_time or 0.001  # estimated duration of a rotation without rests, in seconds
        self._beat_at = now - BEAT_SPACING
        self._last_claims: list[int | None] = [None] * len(ring.members)
        self._lag_since: dict[NodeId, float] = {}
        self._lag_logged = now - LAG_LOG_EVERY
        if len(ring.members) == 1:
            token = ring.first_token()
            ring.held, ring.token_seq = token, token.token_seq

    # Input

    def on_mcast(self, flags: int, size: int, now: float) -> None:
        """Schedule a progress report for a received multicast of `size` bytes, in case the token does not arrive soon.

        The report is urgent if the sender has requested safe delivery, or has used half of `max_visit_bytes`.
        """
        self._unreported_bytes += size
        if 2 * self._unreported_bytes >= self.ring.config.max_visit_bytes and not (flags & CUT or self._busy):
            self._report_at = now
        elif self._report_at is None and not flags & ENCAPSULATED:
            delay = 0.0 if flags & SAFE else REPORT_DELAY
            self._report_at = max(now + delay, self._expected_return())
        elif flags & SAFE and self._report_at is not None:
            self._report_at = min(self._report_at, max(now, self._expected_return()))

    def on_want(self, want: Want) -> None:
        """Handle another member's request for the token.

        The request is ignored if its `token_seq` is more than one rotation ahead of this member's.
        """
        ring = self.ring
        if want.ring_id == ring.ring_id and self._want_seq < want.token_seq <= ring.token_seq + len(ring.members):
            self._want_seq = want.token_seq

    def on_progress_report(self, sender: NodeId, report: ProgressReport, now: float) -> None:
        """Handle a member's progress report."""
        ring = self.ring
        if report.ring_id != ring.ring_id or sender not in ring.members or sender == ring.me:
            return
        ring.merge_report(sender, report.aru, report.claim)
        self._emit_progress()
        token = ring.held
        if token is None:
            return
        if ring.window.bytes < ring.visit_bytes:  # the window has released what all members have
            self._stable_bytes += ring.visit_bytes - ring.window.bytes
            ring.visit_bytes = ring.window.bytes
        news = self._has_news()
        if ring.stable >= self._share_upto and not news:
            self._rest_latest, self._share_upto = min(now + SHARE_DELAY, self._rest_end), ring.seq
        if news or self._is_unsettled(token):
            self._shorten_rest(now, news)

    def set_claim(self, value: int | None, waiting: tuple[NodeId, ...], now: float) -> None:
        """Set this member's progress value.

        waiting: the members that are waiting for the value. If there are only a few, it is sent to them directly.
        """
        ring = self.ring
        ring.my_claim = value
        ring.update_own_entries()
        self._emit_progress()
        direct = 0 < len(waiting) <= MAX_WAITING
        if direct:
            self._report_to(waiting)
        if ring.held is not None:
            self._shorten_rest(now, self._has_news())
        elif direct and ring.last_sender() in waiting:
            self._report_at, self._unreported_bytes, self._reported = None, 0, (ring.window.aru, value)
        elif direct:
            self._report_at = sooner(self._report_at, max(now + REPORT_DELAY, self._expected_return()))
        elif ring.others:
            self._report_at = max(now, self._expected_return())

    # The token

    def advance(self, now: float) -> None:
        """Process the token if this member has it. Otherwise, send any token request or progress report that is due."""
        ring = self.ring
        if ring.arrived is not None:
            self._start_visit(now)
            return
        if ring.held is not None:
            self._continue_rest(now)
            return
        first_round = ring.token_seq < self._first_rest_seq - len(ring.members)  # the token arrives without a want
        if self._ctx.backlog.waiting and self._want_at is None and not first_round:
            self._want_at = max(now, self._earliest_want())
        if self._want_at is not None and now >= self._want_at:
            self._send_want(now)
        if self._report_at is not None and now >= self._report_at:
            self._send_report()

    def _start_visit(self, now: float) -> None:
        ring = self.ring
        token = ring.arrived
        assert token is not None
        if token.seq != ring.forwarded_seq:
            if now - self._others_at < 2 * LINGER:  # members answer each other, so keep the token circulating
                self._others_until = now + LINGER
            self._others_at = now
        sent_at = ring.forwarded_at
        ring.start_visit(now)
        if sent_at is not None:
            if token.fcc <= LIGHT:
                rested = 0.0 if ring.last_sender() == ring.me else ring.hold
                self._ctx.rotation.record(max(0.0, now - sent_at - rested), now)
            took = ring.max_rotation_time
            if token.token_seq <= self._first_rest_seq - len(ring.members):  # the first round, without rests
                self._rotation = took
            elif ring.rotation_time is not None or took < self._rotation:
                # A single delay barely changes the estimate, but a slow network changes it over time.
                self._rotation += (min(took, 2 * self._rotation + 0.001) - self._rotation) / 8
        if sent_at is not None and now - self._beat_at >= BEAT_SPACING:
            self._emit_beat(sent_at, now)
        self.continue_visit(now >= self._others_until, now)

    def continue_visit(self, alone: bool, now: float) -> None:
        """Send the queued messages, then forward the token or hold it. Call this after Ring.start_visit().

        alone: False if other members are actively sending. The token is then never held.
        """
        ring, backlog = self.ring, self._ctx.backlog
        token = ring.held
        assert token is not None
        self._want_at = self._report_at = None
        self._want_interval = WANT_INTERVAL
        self._stable_bytes = self._unreported_bytes = 0
        self._reported = (ring.window.aru, ring.my_claim)
        if backlog.waiting:
            ring.multicast(backlog)
            self._note_sent(now)
        self._emit_progress()
        if not ring.others:
            self._finish_alone()
            return
        if not (alone and self._may_rest(token)):
            self._forward(now)
            return
        ring.flush()
        state = (token.seq, ring.arus, ring.claims)
        if not (self._is_unsettled(token) or self._has_news()):
            self._quiet = ring.hold
        elif state != self._last_forwarded:
            self._quiet = self._quiet_time()
        else:
            self._quiet = min(2 * self._quiet, ring.hold)
        self._rest_latest = self._rest_end = now + ring.hold
        self._rest_until = now + min(self._quiet, ring.hold)
        self._ctx.stats.rests += 1

    def _may_rest(self, token: Token) -> bool:
        ring = self.ring
        return (
            not self._ctx.backlog.waiting
            and not ring.others_backlog
            and not token.rtr
            and ring.window.aru == token.seq
            and token.token_seq >= self._first_rest_seq
            and not self._is_wanted(token)
            and 2 * ring.visit_bytes < ring.config.window_bytes
            and ring.last_sender() == ring.me
        )

    def _is_wanted(self, token: Token) -> bool:
        return token.token_seq < self._want_seq + len(self.ring.members)

    def _is_unsettled(self, token: Token) -> bool:
        ring = self.ring
        return ring.stable < token.seq or any(claim is not None and claim < ring.head for claim in ring.claims)

    def _has_news(self) -> bool:
        """Return True if the token has information that the other members may not have seen yet.

        That is the case if a progress value has changed since this member last forwarded the token. It is also the case
        if a multicast that requires safe delivery had not reached all members at that time. Members cannot deliver
        such a multicast until they learn that everyone has it.
        """
        _, arus, claims = self._last_forwarded
        return self.ring.claims != claims or self.ring.safe_seq > min(arus, default=0)

    def _continue_rest(self, now: float) -> None:
        """Send new messages immediately while this member holds the token, and forward the token when it is due."""
        ring, backlog = self.ring, self._ctx.backlog
        token = ring.held
        assert token is not None
        if backlog:
            ring.multicast(backlog)
            ring.update_own_entries()
            if not ring.others:
                self._finish_alone()
                return
            self._note_sent(now)
            if now + SHARE_DELAY < self._rest_latest:
                self._rest_latest, self._share_upto = now + SHARE_DELAY, ring.seq
            self._quiet = self._quiet_time()
            self._rest_until = min(now + self._quiet, self._rest_latest)
            if backlog or self._is_last_of_rest(now):
                self._forward(now)
                return
        if ring.others and (now >= self.forward_early_at or self._is_wanted(token)):
            self._forward(now)
        elif ring.fresh:
            ring.flush()

    def _is_last_of_rest(self, now: float) -> bool:
        """Return True if this member should stop holding the token once the current messages are sent.

        Forwarding the token now lets it return in time for this member's next message.
        """
        window = self.ring.config.window_bytes
        return (
            2 * self.ring.visit_bytes >= window
            or self._stable_bytes >= REST_WINDOWS * window
            or now + self._sending_interval >= self._rest_latest
        )

    @property
    def forward_early_at(self) -> float:
        """The earliest time at which the idle token may be forwarded; infinity if this node does not hold it.

        This time may be slightly before the deadline. An idle node can then forward the token when it wakes up to send
        pings, which halves the number of wake-ups.
        """
        if self.ring.held is None:
            return inf
        hold = self.ring.hold
        return self._rest_until - (hold / 4 if self._quiet == hold else 0.0)

    def _finish_alone(self) -> None:
        """Finish processing the token in a ring that has only this member."""
        ring = self.ring
        ring.fresh.clear()
        ring.visit_bytes = 0
        ring.update_own_entries()

    def _forward(self, now: float) -> None:
        ring = self.ring
        self._busy = bool(self._ctx.backlog.waiting or ring.others_backlog)
        ring.forward_token(self._ctx.backlog.waiting, now)
        self._last_forwarded = (ring.seq, ring.arus[:], ring.claims[:])
        self._log_lag(now)

    def _shorten_rest(self, now: float, news: bool) -> None:
        """Shorten the time for which this member holds the token, so that the others get new information sooner.

        news: True if other members may be waiting for that information. If so, and one of them has recently sent a
              message, this member forwards the token soon even if it is still sending.
        """
        self._quiet = self._quiet_time()
        if news and now - self._others_at < SHARE_DELAY:
            urgent = self.ring.safe_seq > min(self._last_forwarded[1], default=0)
            self._rest_latest = min(self._rest_latest, now + (SAFE_DELAY if urgent else CLAIM_DELAY))
        self._rest_until = min(self._rest_until, now + self._quiet, self._rest_latest)

    def _note_sent(self, now: float) -> None:
        gap, self._sent_at = now - self._sent_at, now
        self._sending_interval = 0.0 if gap > QUIET_MAX else self._sending_interval + (gap - self._sending_interval) / 4

    def _quiet_time(self) -> float:
        """Return how long to wait for this member's next message before forwarding the token."""
        return min(max(QUIET, 2 * self._sending_interval), QUIET_MAX)

    def _expected_return(self) -> float:
        """Return the time by which the token should be back, unless another member is holding it."""
        sent = self.ring.forwarded_at
        return sent + 1.5 * self._rotation + 0.0002 if sent is not None else 0.0

    def _earliest_want(self) -> float:
        """Return the earliest time at which this member may request the token.

        An idle token stops at the member that sent the last multicast. The request is timed to reach that member at the
        same moment as the token, so that the token does not stop.
        """
        ring = self.ring
        sent, holder = ring.forwarded_at, ring.last_sender()
        if sent is None or holder in (0, ring.me) or sent < self._others_until:  # the token does not rest
            return self._expected_return()
        count = len(ring.members)
        hops = (ring.route.index(holder) - ring.turn) % count
        return sent + self._rotation * (hops - 1) / count

    def _send_want(self, now: float) -> None:
        ring = self.ring
        if not self._ctx.backlog or not ring.others:
            self._want_at = None
            return
        frame = Want(ring.ring_id, ring.token_seq).encode()
        again = self._want_interval > WANT_INTERVAL
        holder = ring.last_sender()
        to = ring.others if again or holder in (0, ring.me) else (holder,)
        self._ctx.out.append(Send(to, frame, "want", redundant=again))
        self._ctx.stats.wants_sent += 1
        self._want_at = now + max(self._want_interval, 1.5 * self._rotation)  # the token takes longer in a large ring
        self._want_interval = min(2 * self._want_interval, ring.config.token_retransmit)

    def _send_report(self) -> None:
        self._report_at = None
        self._unreported_bytes = 0
        ring = self.ring
        values = (ring.window.aru, ring.my_claim)
        holder = ring.last_sender()
        if values == self._reported or holder in (0, ring.me):
            return
        self._reported = values
        self._report_to((holder,))

    def _report_to(self, members: tuple[NodeId, ...]) -> None:
        ring = self.ring
        frame = ProgressReport(ring.ring_id, ring.window.aru, ring.my_claim).encode()
        self._ctx.out.append(Send(members, frame, "progress", session=True))
        self._ctx.stats.progress_sent += len(members)

    # Output

    def deliver_one(self) -> bool:
        """Deliver the next multicast. Return False if none can be delivered yet."""
        return deliver_next(self._ctx, self.installed, _FAR)

    def _emit_progress(self) -> None:
        ring = self.ring
        if ring.claims != self._last_claims:
            self._last_claims = ring.claims[:]
            values = {ring.members[at]: claim for at, claim in enumerate(ring.claims) if claim is not None}
            self._ctx.events.append(Progress(ring.ring_id, values))

    def _emit_beat(self, sent_at: float, now: float) -> None:
        self._beat_at = now
        ring = self.ring
        if ring.others:
            self._ctx.events.append(Beat(ring.others, ring.ring_id, sent_at))

    def _log_lag(self, now: float) -> None:
        """Log members that have been lagging for a while, at most once every LAG_LOG_EVERY seconds."""
        ring = self.ring
        if ring.seq - ring.stable < LAG_WARNING:
            if self._lag_since:
                self._lag_since.clear()
            return
        behind = {
            node: ring.seq - aru
            for node, aru in zip(ring.members, ring.arus, strict=True)
            if ring.seq - aru >= LAG_WARNING
        }
        self._lag_since = {node: self._lag_since.get(node, now) for node in behind}
        if now - self._lag_logged >= LAG_LOG_EVERY and now - min(self._lag_since.values()) >= LAG_TIME:
            self._lag_logged = now
            lagging = ", ".join(f"{self._ctx.name(node)} by {lag} messages" for node, lag in sorted(behind.items()))
            self._ctx.log.warning(f"membership: lagging members are slowing down all others: {lagging}")

    def next_timeout(self, now: float) -> float | None:
        """Return the time of the next action: forwarding the token, requesting it, or sending a progress report.

        Return None if nothing is scheduled.
        """
        if not self.ring.others:
            return now if self._ctx.backlog else None
        if self.ring.held is not None:
            return self._rest_until
        return earliest(self._want_at, self._report_at)
