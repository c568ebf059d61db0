"""Tracks the state, remote address and statistics of a path: the connection to one peer over one link.

Times are in seconds on the caller's clock. A path is up only while both directions work. It comes up once pong_count
consecutive pongs have arrived and the peer's latest ping confirms that it receives this node's pings. It goes down if:

- no ping was answered for ping_timeout plus one interval;
- the peer reports that it no longer receives this node's pings;
- the local kernel has no route to the peer; or
- the peer's host refused a datagram, and then also refused a follow-up ping.

Refusals are ICMP messages and can be forged, which is why a ping verifies them. They have no effect while the peer
still answers. A pong counts only if it answers an outstanding ping that is at most ping_timeout old. A process that was
stalled therefore ignores the old pongs in its socket buffer. A late pong still shows how slow the path is.

Each time a path flaps, it must stay up for longer before traffic returns to it (`hold_down_until`). The same applies to
a path that intermittently drops all but small packets. Such a path stays up, but other paths are preferred (peer.py).
"""

from __future__ import annotations

import math

from transport.config import LinkConfig
from transport.floor import Floor
from transport.link.events import Address
from transport.link.mtu import PathMtu
from transport.link.packets import Ping
from transport.link.quality import Grade, Quality
from transport.link.reasons import NOT_YET, SILENT, SLOW, PathCode, PathReason
from transport.link.restore_detector import RestoreDetector
from transport.link.trains import TrainCheck

NEVER = math.inf
_STEADY_GAP = 0.24  # least seconds between the additional pings of a large cluster (see `Path._steady_gap`)
_PROBE_INTERVAL = 0.1  # longest ping interval while the path MTU is being probed
_SLOW_AFTER, _SLOW_EVERY = 10.0, 0.25  # a path that has been down and silent for 10 s is pinged every 0.25 s
_HOLD_FIRST, _HOLD_MAX, _HOLD_FORGET = 0.5, 5.0, 30.0  # hold-down before traffic returns; reset after 30 s of uptime
_TICK_LAG = 1 / 16  # fraction of an interval by which other nodes tick after the first one
_MAX_IN_FLIGHT = 64  # limit on pings in flight, never reached in normal operation
_CANDIDATE_TRIES = 10  # pings sent to a new address after the peer has pinged from it
_REFUSED_WAIT = 0.020  # a ping sent after a refusal must be answered within this time plus four round trips
_REASON_LIFE = (
    5.0  # a path that is down no longer counts as refused if this much time has passed since the last refusal
)
_OUTAGE = 10  # ping timeouts without an answer after which a path has failed, and is not just losing packets
_PINGS_PER_CONFIGURED = 10  # while a path is up at another address, every tenth ping also tries the configured one

# A ping in flight: send time, address, and whether it counts for loss and timeout (pings that try an address do not).
_SentPing = tuple[float, Address, bool]


class Path:
    """Tracks the state of one path.

    The caller must call `tick` when the time `due` is reached. To detect state changes, it compares the `up` attribute
    before and after each method call.
    """

    __slots__ = (
        "_candidate",
        "_candidate_tries",
        "_down_at",
        "_first_in_row",
        "_grace_until",
        "_hold",
        "_in_flight",
        "_last_handshake_configured",
        "_mtu_questioned_at",
        "_next_ping",
        "_next_probe",
        "_overdue",
        "_peer_stopped",
        "_phase",
        "_ping_sent_at",
        "_pings",
        "_pongs_in_row",
        "_refused_at",
        "_refused_pinged",
        "_refused_reason",
        "_silent_since",
        "address",
        "answered_ping_at",
        "configured",
        "disabled",
        "down_by_refusal",
        "hold_down_until",
        "link",
        "mtu",
        "name",
        "peer_opens_trains",
        "peer_receives",
        "ping_received_at",
        "quality",
        "reason",
        "reason_until",
        "restore_detector",
        "restore_suspected",
        "round_trip",
        "round_trip_at",
        "rx_bytes",
        "rx_packets",
        "since",
        "timing",
        "trains",
        "tx_bytes",
        "tx_packets",
        "up",
    )

    def __init__(
        self, name: str, timing: LinkConfig, address: Address, cap: int, first_id: int, phase: float, now: float
    ) -> None:
        """Create a path that is initially down.

        name:     the peer's name, for use in messages.
        first_id: a random number. It is the first probe id, and also identifies this path for the RestoreDetector.
        phase:    the offset of the ping schedule, as a fraction (0..1) of the ping interval. All paths of a node have
                  the same phase, so that they send their pings together.
        """
        self.name = name
        self.link = timing.link
        self.timing = timing
        self.configured = self.address = address
        self.mtu = PathMtu(address, cap)
        self.trains = TrainCheck()
        self.quality = Quality()
        self.round_trip = Floor()  # late answers included
        self.round_trip_at = -NEVER  # when it was last measured
        self.up = False
        self.since = now
        self.reason: PathReason | None = NOT_YET
        self.reason_until = NEVER  # when the reason expires unless it is confirmed
        self.down_by_refusal = False  # the path went down because of a refusal
        self.disabled: str | None = None  # the reason why this node cannot use the link
        self.hold_down_until = now
        self.restore_detector = RestoreDetector(first_id)
        self.restore_suspected = False  # the peer received a ping that this process never sent
        self.answered_ping_at = -NEVER  # send time of the newest ping that was answered
        self.ping_received_at = -NEVER  # when the peer's last ping arrived
        self.peer_receives = False  # the `receiving` flag in the peer's last ping
        self.peer_opens_trains = False  # its `opens_trains` flag
        self.tx_packets = self.rx_packets = self.tx_bytes = self.rx_bytes = 0
        self._phase = phase
        self._next_probe = first_id
        self._in_flight: dict[int, _SentPing] = {}
        self._overdue: dict[int, float] = {}  # send times of the pings that have timed out
        self._pings = 0
        self._pongs_in_row = 0
        self._first_in_row = 0  # id of the first ping in the current run of answered pings
        self._silent_since: float | None = None  # send time of the first ping after the last answered one
        self._ping_sent_at = -NEVER
        self._down_at = NEVER
        self._next_ping = now
        self._grace_until = -NEVER
        self._hold = 0.0
        self._refused_at = -NEVER
        self._peer_stopped = (
            False  # its host has refused a datagram since the last pong, so the network is not at fault
        )
        self._refused_pinged = False
        self._refused_reason: PathReason | None = None  # set if the ping that checked a refusal was refused too
        self._mtu_questioned_at = -NEVER  # when an ICMP message last caused an MTU probe
        self._candidate: Address | None = None
        self._candidate_tries = 0
        self._last_handshake_configured = True

    # ---- timing

    @property
    def due(self) -> float:
        """The time at which `tick` must be called next."""
        return self._next_ping if self._next_ping < self._down_at else self._down_at

    def tick(self, now: float) -> list[Address]:
        """Evaluate overdue pings and return the addresses to ping now.

        Call `make_ping` for each address when its ping is sent.
        """
        if self.disabled is not None:
            return []
        self._drop_old_pings(now)
        if now >= self._down_at:
            refused = self._refused_reason
            self._go_down(refused or self._silence_reason(now), now)
            self.down_by_refusal = refused is not None
            if refused is not None:
                self.reason_until = now + _REASON_LIFE
        if now >= self.reason_until and not self.up:
            self.reason, self.reason_until = SILENT, NEVER
        if now < self._next_ping:
            return []
        return self._ping_targets(now)

    def _ping_targets(self, now: float) -> list[Address]:
        self._next_ping = self._next_tick(now, self._is_probing(now))
        self._pings += 1
        targets = [self.address]
        if self._candidate is not None:
            if self._candidate not in targets:
                targets.append(self._candidate)
            self._candidate_tries -= 1
            if self._candidate_tries <= 0:
                self._candidate = None
        retry = self._pings % (_PINGS_PER_CONFIGURED if self.up else 2) == 0
        if retry and self.configured not in targets:
            targets.append(self.configured)
        return targets

    def _skip_next_ping(self, now: float) -> None:
        """Skip the next ping if all earlier pings have been answered.

        The ping after that is still sent early enough to detect a failure within ping_interval + ping_timeout.
        """
        interval, since = self.timing.ping_interval, self._ping_sent_at
        spare = self.up and self._silent_since is None and 2 * interval <= self.timing.ping_timeout
        if (
            spare
            and not self.timing.steady
            and since < self._next_ping < since + 1.5 * interval
            and not self._is_probing(now)
        ):
            self._next_ping += interval

    def _is_probing(self, now: float) -> bool:
        return self.mtu.is_probing(now) or (self.up and self.trains.in_progress)

    def _probe_interval(self) -> float:
        return min(self.timing.ping_interval, self._steady_gap()) if self.timing.steady else _PROBE_INTERVAL

    def _steady_gap(self) -> float:
        """Return the seconds between pings in a large cluster while this path comes up, or its MTU is probed.

        That happens to all paths at once when a cluster starts. A long interval was chosen because the hosts cannot
        afford more, so trouble at most doubles the rate.
        """
        return max(_STEADY_GAP, self.timing.ping_interval / 2)

    def _next_tick(self, now: float, busy: bool = False) -> float:
        """Return the time of the next tick.

        All paths with the same interval tick together, so that the process wakes only once for all of them.
        """
        interval = self.timing.ping_interval
        if busy:
            interval = min(interval, self._probe_interval())
        elif not self.up and self.timing.steady and self.is_receiving(now):
            interval = min(interval, self._steady_gap())
        elif not self.up and now - self.since > _SLOW_AFTER and not self.is_receiving(now):
            interval = max(interval, _SLOW_EVERY)
        offset = self._phase * interval
        due = (math.floor((now - offset) / interval) + 1) * interval + offset
        return due if due - now >= interval / 4 else due + interval

    def is_due_soon(self, now: float) -> bool:
        """Return True if the next ping may be sent early.

        It must be due within one ping interval, and at least half an interval must have passed since the last ping.
        """
        interval = self.timing.ping_interval
        return now < self._next_ping <= now + interval and now - self._ping_sent_at >= interval / 2

    def align_pings(self, now: float) -> None:
        """Align this path's ping schedule with that of a peer whose ping has just arrived.

        A ping that is due soon is sent at once. The new schedule runs slightly behind the peer's, so the peer's ping
        always arrives first. This node can then answer it and send its own pings in a single wake-up per interval.
        """
        self._phase = (now / self.timing.ping_interval + _TICK_LAG) % 1.0
        if self.is_due_soon(now):
            self._next_ping = now

    def ping_now(self, now: float) -> None:
        """Make a ping due now."""
        if self.disabled is None:
            self._next_ping = now

    def on_stall(self, now: float) -> None:
        """Discard all pings in flight and ping again, because this process has not run for a while."""
        self._in_flight = {number: sent for number, sent in self._in_flight.items() if not sent[2]}
        self._overdue.clear()
        self._silent_since = None
        self._refused_reason = None
        self._down_at = NEVER
        self._grace_until = now + self.timing.ping_timeout
        self.ping_now(now)

    # ---- sending

    def is_receiving(self, now: float) -> bool:
        """Return True if a ping from the peer has arrived within the last ping_timeout + 2 * ping_interval."""
        return now - self.ping_received_at <= self.timing.ping_timeout + 2 * self.timing.ping_interval

    def make_ping(self, address: Address, now: float) -> Ping:
        """Return a ping to send to `address` now, and record its send time."""
        main = address == self.address
        number = self.restore_detector.next_ping_id()
        self._in_flight[number] = (now, address, main)
        if len(self._in_flight) > _MAX_IN_FLIGHT:
            del self._in_flight[next(iter(self._in_flight))]
        if main:
            if self._silent_since is None:
                timeout, interval = self.timing.ping_timeout, self.timing.ping_interval
                slack = min(max(now - self._ping_sent_at - interval, 0.0), interval, timeout / 2)
                self._silent_since = now
                self._down_at = now + timeout - slack if self.up else NEVER
            self._ping_sent_at = now
            self._refused_pinged = self._refused_at > -NEVER
        return Ping(number, self.is_receiving(now), has_counters=True, opens_trains=True)

    def next_handshake_address(self) -> Address:
        """Return the address to which the next handshake should be sent.

        While the path is down, the result alternates between the last used address and the configured one, in case the
        peer has moved. Pings cannot detect such a move at that point, because they need an established session.
        """
        if self.up or self.configured == self.address:
            return self.address
        self._last_handshake_configured = not self._last_handshake_configured
        return self.configured if self._last_handshake_configured else self.address

    def next_probe_id(self) -> int:
        """Return the next probe number of this path."""
        number = self._next_probe
        self._next_probe = (number + 1) & 0xFFFFFFFFFFFFFFFF
        return number

    def _drop_old_pings(self, now: float) -> None:
        limit = now - self.timing.ping_timeout
        while self._in_flight:
            number, (sent_at, _, main) = next(iter(self._in_flight.items()))
            if sent_at >= limit:
                return
            del self._in_flight[number]
            if main:
                self._overdue[number] = sent_at
                if len(self._overdue) > _MAX_IN_FLIGHT:
                    del self._overdue[next(iter(self._overdue))]
                self._count_lost(sent_at)
                if number > self._first_in_row:
                    self._pongs_in_row = 0

    def _count_lost(self, sent_at: float) -> None:
        if self.reason is SLOW:
            return  # the answer is probably on its way
        if not self.up or sent_at >= self.since:  # pings sent before the path came up do not count
            self.quality.record_loss()

    def _count_answered(self, sent_at: float, now: float) -> None:
        quality, silence = self.quality, 0.0 if self._silent_since is None else sent_at - self._silent_since
        after_gap = 0.0 < silence <= _OUTAGE * self.timing.ping_timeout and not self._peer_stopped
        self._peer_stopped, was_lossy = False, quality.grade is not Grade.CLEAN
        quality.record_answer(now - sent_at, after_gap)
        if was_lossy and quality.grade is Grade.CLEAN:
            self.trains.restart()  # the losses may have looked like a packet filter

    @property
    def is_lossy(self) -> bool:
        """True if the path loses many packets but not all of them, whether it is currently up or down."""
        if self.quality.grade is Grade.CLEAN or self.disabled is not None or self._peer_stopped:
            return False
        return self.up or self._ping_sent_at - self.answered_ping_at <= _OUTAGE * self.timing.ping_timeout

    # ---- receiving

    def on_ping(self, ping: Ping, source: Address, now: float) -> None:
        """Handle an authentic ping from the peer, sent from `source`."""
        self.ping_received_at = now
        self.peer_receives, self.peer_opens_trains = ping.receiving, ping.opens_trains
        if ping.has_counters and self.restore_detector.receive_ping_id(ping.id):
            self.restore_suspected = True
        if self.disabled is not None:
            return
        quiet = now - self.answered_ping_at - 3 * self.timing.ping_interval  # above 0 if answers are missing
        if source != self.address and (quiet > 0 or self.address != self.configured):
            if source != self._candidate:
                self._candidate = source
                self.ping_now(now)
            self._candidate_tries = _CANDIDATE_TRIES
        if self.up:
            if not ping.receiving and quiet > self.timing.ping_timeout / 2 and now >= self._grace_until:
                self._go_down(self._one_way_reason(), now)
                self.reason_until = now + _REASON_LIFE
            return
        self.down_by_refusal = False
        if not ping.receiving and self._pongs_in_row == 0:
            self.reason, self.reason_until = self._one_way_reason(), now + _REASON_LIFE
        if now - self._ping_sent_at > (self._steady_gap() if self.timing.steady else self.timing.ping_interval / 2):
            self.ping_now(now)
        self._try_up(now)

    def on_pong(self, number: int, now: float, awake: float) -> float | None:
        """Handle the authenticated reply to ping `number`.

        awake: seconds for which the peer has been running without a pause.

        Return the time at which the ping was sent. Return None if the reply is unexpected or late, or if the path is
        disabled.
        """
        if self.disabled is not None:
            return None
        sent = self._in_flight.pop(number, None)
        if sent is None:
            if number in self._overdue:
                self._on_late_pong(self._overdue.pop(number), awake, now)
            return None
        sent_at, address, main = sent
        if now - sent_at > self.timing.ping_timeout:
            if main:
                self._count_lost(sent_at)
                self._pongs_in_row = 0
                self._on_late_pong(sent_at, awake, now)
            return None
        if address != self.address:
            self._use_address(address)
            main = True
        if main:
            self._measure(now - sent_at, awake, now)
            self._count_answered(sent_at, now)
            self.answered_ping_at = max(self.answered_ping_at, sent_at)
            if self._pongs_in_row == 0:
                self._first_in_row = number
            self._pongs_in_row += 1
            counting = (sent for sent, _, counts in self._in_flight.values() if counts)
            self._silent_since = next((sent for sent in counting if sent > self.answered_ping_at), None)
            self._down_at = NEVER
            if self.up and self._silent_since is not None:
                self._down_at = self._silent_since + self.timing.ping_timeout
            if sent_at >= self._refused_at:
                self._refused_reason = None
            self._skip_next_ping(now)
        self._try_up(now)
        return sent_at

    def _measure(self, seconds: float, awake: float, now: float) -> None:
        if seconds <= awake:  # otherwise the ping has waited for a paused peer
            self.round_trip.record(seconds, now)
            self.round_trip_at = now

    def _on_late_pong(self, sent_at: float, awake: float, now: float) -> None:
        """Measure a round trip that was too long. If all are, report the path as slow, and its pings as answered."""
        self._measure(now - sent_at, awake, now)
        if self.up or self.round_trip.value <= self.timing.ping_timeout:
            return
        if self.reason is not SLOW:
            self.quality = Quality()
            self._overdue = {number: at for number, at in self._overdue.items() if at > sent_at}
        self.reason, self.reason_until = SLOW, now + _REASON_LIFE
        for number in [number for number, at in self._overdue.items() if at < sent_at - self.timing.ping_timeout]:
            del self._overdue[number]
            self.quality.record_loss()
        self.quality.record_answer(now - sent_at)

    def _use_address(self, address: Address) -> None:
        """Switch the path to another address, for example because a ping to it was answered."""
        self.address = address
        self._candidate = None
        self._in_flight = {n: (s, a, a == address) for n, (s, a, _) in self._in_flight.items()}
        self._silent_since = None
        self.mtu.set_address(address)
        self.trains.restart()

    def on_refused(self, reason: PathReason, sure: bool, now: float) -> bool:
        """Handle a socket error: the peer's address refuses datagrams or is unreachable.

        sure: True if the local kernel has no route. False if the error comes from an ICMP message, which anyone can
              forge. Such an error is verified with a ping.

        Return True if that verification ping should be sent now.
        """
        if self.disabled is not None:
            return False
        if not self.up:
            self._peer_stopped |= reason.code is PathCode.REFUSED
            self.reason, self.reason_until = reason, now + _REASON_LIFE
            self.down_by_refusal = True
            return False
        if sure:
            self._go_down(reason, now)
            self.reason_until = now + _REASON_LIFE
            self.down_by_refusal = True
            self._in_flight.clear()
            return False
        wait = _REFUSED_WAIT + 4 * (self.quality.latency or 0.0)
        if now - self._refused_at > wait:  # limited, so that forged refusals cannot cause a flood of pings
            self._refused_at = now
            self._refused_pinged = False
            self.ping_now(now)
            return True
        if self._refused_pinged and self.answered_ping_at < self._refused_at:
            self._refused_reason = reason
            self._down_at = min(self._down_at, self._ping_sent_at + wait)
        return False

    def on_too_big(self, limit: int, sure: bool, now: float) -> None:
        """Handle a report that IP packets larger than `limit` bytes do not get through.

        sure: True if the report comes from the local kernel, False if it comes from an ICMP message. ICMP messages can
              be forged, so they only trigger a probe, and these probes are rate-limited.
        """
        if not sure:
            if now - self._mtu_questioned_at < _PROBE_INTERVAL:
                return
            self._mtu_questioned_at = now
        self.mtu.on_too_big(limit, sure)
        if self.up:
            self.ping_now(now)

    def on_large_datagram(self, size: int, now: float) -> bool:
        """Record that a datagram larger than `mtu.safe_payload` was sent, which may trigger an MTU probe.

        Return True if the next ping was brought forward so that the probe can be sent with it.
        """
        if not self.mtu.on_datagram_sent(size) or not self.up:
            return False
        sooner = max(now, self._ping_sent_at + self._probe_interval())  # the next regular ping may be too late
        if self._next_ping <= sooner:
            return False
        self._next_ping = sooner
        return True

    def due_probes(self, now: float) -> list[int]:
        """Return the IP packet sizes of the MTU probes to send along with the current ping.

        This also evaluates unacknowledged probes, which may lower the path MTU.
        """
        if not self.up:
            return []
        size, blocked = self.mtu.size, self.mtu.blocked
        sizes = self.mtu.due_probes(now, self._probe_timeout(), self.answered_ping_at)
        if self.mtu.size < size:
            self.trains.restart()  # the size explains the losses
        if self.mtu.blocked and not blocked:
            self._lengthen_hold_down(now)
        return sizes

    def is_train_due(self, now: float) -> bool:
        """Return True if the current ping should be accompanied by a batch of probes (see trains.py)."""
        return self.up and self.trains.is_due(now, self._probe_timeout(), self.answered_ping_at)

    def _probe_timeout(self) -> float:
        """Return the time in seconds after which the answer to a probe counts as missing."""
        wait = max(0.9 * min(self.timing.ping_interval, self._probe_interval()), 3 * (self.quality.latency or 0.0))
        return min(wait, self.timing.ping_timeout)

    def on_probe_acked(self, number: int, now: float) -> None:
        """Handle the answer to probe `number`."""
        blocked = self.mtu.blocked
        self.mtu.on_probe_acked(number)
        if blocked and not self.mtu.blocked:
            self.hold_down_until = now + self._hold
        self.trains.on_acked(number, now)

    # ---- up and down

    def _try_up(self, now: float) -> None:
        if self.up or self._pongs_in_row < self.timing.pong_count:
            return
        if not (self.peer_receives and self.is_receiving(now)):
            return
        self.up = True
        self.since = now
        self.quality.reset_loss()
        self.reason = None
        self.down_by_refusal = False
        self.hold_down_until = now + self._hold
        self._refused_at = -NEVER
        if self._silent_since is not None:
            self._down_at = self._silent_since + self.timing.ping_timeout
        self.mtu.on_path_up()

    def _go_down(self, reason: PathReason, now: float) -> None:
        if not self.up:
            return
        self._lengthen_hold_down(now)
        self.up = False
        self.since = now
        self.reason, self.reason_until = reason, NEVER
        self.down_by_refusal = False
        self._pongs_in_row = 0
        self._down_at = NEVER
        self._refused_at = -NEVER
        self._refused_reason = None
        self.mtu.on_path_down()
        self.ping_now(now)

    def _lengthen_hold_down(self, now: float) -> None:
        if now - self.hold_down_until > _HOLD_FORGET:
            self._hold = 0.0
        self._hold = min(_HOLD_MAX, max(_HOLD_FIRST, 2 * self._hold))

    def _one_way_reason(self) -> PathReason:
        return PathReason(PathCode.ONE_WAY, f"{self.name} does not receive this node's packets on link {self.link}")

    def _silence_reason(self, now: float) -> PathReason:
        return self._one_way_reason() if self.is_receiving(now) and not self.peer_receives else SILENT

    # ---- configuration

    def disable(self, reason: str | None, now: float) -> None:
        """Disable the path because of a problem on this node, or enable it again if `reason` is None."""
        if reason == self.disabled:
            return
        if reason is None:
            self.disabled = None
            self.reason = NOT_YET
            self.since = now
            self.ping_now(now)
            return
        self.disabled, self.reason = reason, PathReason(PathCode.DISABLED, reason)
        self._go_down(self.reason, now)
        self.since = now
        self._in_flight.clear()
        self._next_ping = NEVER

    def configure(self, name: str, timing: LinkConfig, address: Address, cap: int, now: float) -> None:
        """Apply new settings without a restart.

        If the path is down, a new address takes effect immediately. Otherwise, it takes effect once the peer has
        answered a ping at that address.
        """
        self.name = name
        if timing.ping_interval != self.timing.ping_interval:
            self.ping_now(now)
        self.timing = timing
        self.mtu.set_cap(cap)
        if address != self.configured:
            self.configured = address
            if not self.up:
                self._use_address(address)
            else:
                self._candidate = address
                self._candidate_tries = _CANDIDATE_TRIES
            self.ping_now(now)
