"""Runs the Totem single-ring protocol on one node: input, output and timers.

The phases are in membership.py. The protocol provides guarantees O1 to O6 in
docs/reference/guarantees.md. It excludes a node only when that node's quorum lease can no longer rely
on this node (exclusion.py). Times are CLOCK_BOOTTIME seconds. No input from a peer can cause an
exception.

A received token is processed in poll_transmit(), not in receive(). This lets a caller drain its sockets
before the token is processed, which avoids needless retransmissions. If this process was paused, an
expired token timeout is handled before any other input.

After every call, the caller must poll until poll_transmit() and next_event() both return None.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from transport.config import MANY_NODES, TotemConfig
from transport.core import Entropy, Log, earliest
from transport.errors import Refused, WireError
from transport.ids import NO_RING, NodeId, RingId
from transport.totem.commit import Commit
from transport.totem.context import Event, RingContext
from transport.totem.gather import Gather
from transport.totem.joins import CommitToken, Join
from transport.totem.membership import Membership
from transport.totem.messages import COMMIT, JOIN, MCAST, TOKEN, WANT, ProgressReport, Token, Want, mcast_head
from transport.totem.operational import Operational
from transport.totem.packing import Backlog
from transport.totem.recovery import Recovery
from transport.totem.stats import Send, Stats

LEAST_FRAME = 256
SLOW_TOKENS = 32  # resent tokens that count as one lost frame in a large ring
STARVING = 1.0  # token timeouts after which a member that keeps requesting a missing message is not up to date
WITHDRAW = 3.0  # token timeouts after which such a member leaves the ring


class Srp:
    """The Totem core of one node, with the methods described in transport/core.py."""

    def __init__(
        self,
        me: NodeId,
        config: TotemConfig,
        nodes: dict[NodeId, int],
        entropy: Entropy,
        now: float,
        log: Log,
        ring_seq_reserved: int,
        incarnation: int,
        name: Callable[[NodeId], str] = "n{}".format,
    ) -> None:
        """Create the Totem core. It is inactive until start() is called.

        nodes:             the configured nodes and their votes, this node included.
        ring_seq_reserved: the value in the file `ringseq`, or 0 if there is no such file.
        incarnation:       32 random bits identifying this process.
        name:              a function that returns a node's name for log messages.
        """
        backlog = Backlog(config.queue_bytes, config.max_message)
        self._ctx = RingContext(me, incarnation, config, dict(nodes), entropy, log, backlog, name=name)
        self._membership = Membership(self._ctx, ring_seq_reserved, now)
        self._running = False  # between start() and leave()
        self._leaving = False
        self._impaired = False
        self._claim: tuple[RingId, int | None, tuple[NodeId, ...]] | None = None  # set but not yet passed to the ring
        self._now = now
        self._due: float | None = None  # the last deadline returned
        self._due_known = False  # the deadline cannot have changed since
        self.is_quiet = False
        """True if there has been no input since poll_transmit() and next_event() returned None, so they need not be
        polled. Changes caused by the passage of time are covered by handle_timeout()."""
        self.poll_early_at = inf
        """The time from which a caller that is awake anyway should poll, because the token's rest is nearly over."""

    # Status and requests

    @property
    def phase(self) -> str:
        """The current phase: gather, commit, recovery or operational."""
        return type(self._membership.phase).__name__.lower()

    @property
    def ring_id(self) -> RingId:
        """The id of the last installed ring; NO_RING before the first."""
        return self._membership.ring_id

    @property
    def members(self) -> tuple[NodeId, ...]:
        """The members of the last installed ring, sorted; empty before the first."""
        return self._membership.members

    @property
    def route(self) -> tuple[NodeId, ...]:
        """The same members, in the order in which the token passes them."""
        installed = self._membership.installed
        return installed.ring.route if installed is not None else ()

    @property
    def stats(self) -> Stats:
        return self._ctx.stats

    @property
    def rotation(self) -> float:
        """Seconds that the token needs for this ring without load; 0.0 if that has not been measured."""
        return self._ctx.rotation.value if len(self.members) > 1 else 0.0

    @property
    def left(self) -> bool:
        """True once leave() has been called and poll_transmit() has returned all remaining frames."""
        return self._leaving and not self._ctx.out

    @property
    def reserved(self) -> bool:
        """True if an unused ring number is reserved on disk. Without one, no ring can contain this node."""
        reserve = self._membership.reserve
        return reserve.covers(reserve.seen + 1)

    @property
    def backlog_bytes(self) -> int:
        """The total size in bytes of the messages submitted but not yet multicast."""
        return self._ctx.backlog.waiting

    @property
    def backlog_messages(self) -> int:
        return len(self._ctx.backlog)

    def resent_total(self) -> int:
        """Return the total number of retransmissions, including this node's frames that other members resent.

        In a large cluster, a token is often resent merely because the rotation is slow. In such a cluster, SLOW_TOKENS
        resent tokens therefore count as one retransmission.
        """
        stats = self._ctx.stats
        slow = SLOW_TOKENS if len(self._ctx.nodes) > MANY_NODES else 1
        return stats.answered + stats.returned + stats.tokens_resent // slow

    @property
    def seq(self) -> int:
        """The highest sequence number that this node knows in the current ring."""
        installed = self._membership.installed
        return installed.ring.seq if installed is not None else 0

    def lag(self, member: NodeId) -> int:
        """Return how many messages of the current ring a member may lack, or 0 if the member is not in the ring."""
        installed = self._membership.installed
        if installed is None or member not in installed.members:
            return 0
        ring = installed.ring
        return ring.seq - ring.arus[ring.members.index(member)]

    @property
    def is_duplicated(self) -> bool:
        """True if another machine uses this node's identity, and the cluster has accepted that machine instead.

        An attacker cannot cause a false positive without the cluster's keys.
        """
        return self._membership.views.duplicated

    def is_starving(self, now: float) -> bool:
        """Return True if messages from other members do not reach this node despite repeated requests."""
        phase = self._membership.phase
        return isinstance(phase, Operational | Recovery) and phase.ring.is_starving(
            STARVING * self._ctx.config.token, now
        )

    def hold_down_seconds(self, node: NodeId) -> float:
        """Return how many seconds `node` must stay reachable before it may rejoin; 0 unless it keeps failing."""
        membership = self._membership
        outside = membership.may_hold_down and node not in membership.members
        return membership.hold_downs.seconds(node) if outside else 0.0

    def has_left(self, node: NodeId) -> bool:
        """Return True if `node` announced that it was leaving, rather than failing."""
        view = self._membership.views.table.get(node)
        return view is not None and view.left

    def held_down_until(self, node: NodeId) -> float | None:
        """Return the time at which a node that has failed repeatedly may rejoin, or None if no such timer runs."""
        membership = self._membership
        return membership.hold_downs.until(node) if membership.may_hold_down else None

    def start(self, now: float) -> None:
        """Start the protocol by entering the gather phase, which forms this node's first ring."""
        self._running = True
        self._now = now
        self._on_input()
        self._membership.start(now)

    def submit(self, payload: bytes, safe: bool = False, tail: bytes | memoryview = b"") -> int:
        """Queue a message for multicast, and return the number of bytes in the queue.

        The message is sent when the token next arrives, or at the next poll if this node holds the token.

        tail: the rest of the message, after `payload`. It must not change until the message has been delivered.

        Raises QueueFull if the queue has no room, TooLarge if the message exceeds the size limit, and Refused after
        leave(). In these cases, the message is not queued.
        """
        if self._leaving:
            raise Refused("this node is leaving the cluster")
        self._ctx.backlog.push(payload, safe, tail)
        self._on_input()
        return self._ctx.backlog.waiting

    def set_progress(self, value: int | None, waiting: tuple[NodeId, ...] = ()) -> None:
        """Set the progress value (claim) that this node reports to the members of the current ring.

        The value must never decrease. None means that there is no value, as at the start of each ring.

        waiting: the members that are waiting for this value. They are notified directly; all others get the value from
                 the token.
        """
        if self._claim is not None and self._claim[0] == self.ring_id:
            waiting = tuple(sorted({*waiting, *self._claim[2]}))
        self._claim = (self.ring_id, value, waiting)
        self._on_input()

    @property
    def primary(self) -> RingId:
        """The last ring in which this node belonged to the store's primary partition."""
        return self._membership.views.own.primary

    def set_primary(self, members: tuple[NodeId, ...], now: float) -> None:
        """Record that `members` form the store's primary partition in the current ring.

        If the network splits later, ties between possible rings are broken in favor of these members.
        """
        self._check_overdue(now)
        own = self._membership.views.own
        if self._running and self._ctx.me in members and own.primary != self.ring_id:
            own.primary = self.ring_id
            self._membership.publish_view(now)
            self._on_input()

    def set_self_sufficient(self, sufficient: bool, now: float) -> None:
        """Set whether this ring on its own has both quorum and a majority of the store's votes.

        Only such a ring may keep out a node that fails repeatedly.
        """
        self._check_overdue(now)
        self._on_input()
        if self._running:
            self._membership.set_self_sufficient(sufficient, now)

    def set_withdrawn(self, withdrawn: bool, now: float) -> None:
        """Set whether this node stays out of the other nodes' rings.

        While withdrawn, it reports all peers as unreachable, and therefore forms a single-member ring.
        """
        self._check_overdue(now)
        self._on_input()
        membership = self._membership
        membership.withdrawn = withdrawn
        if self._running:
            membership.update_row(now)
            if withdrawn:
                membership.enter_gather("this node steps down", now)

    def set_impaired(self, impaired: bool, now: float) -> None:
        """Set whether this node is unable to work.

        An impaired node loses ties when the members of a new ring are chosen.
        """
        self._check_overdue(now)
        self._on_input()
        self._impaired = impaired
        own = self._membership.views.own
        votes, own.votes = own.votes, self._weight
        if own.votes != votes and self._running:
            self._membership.publish_view(now)

    @property
    def _weight(self) -> int:
        """This node's weight in the choice of a new ring: its votes, minus one while it is unable to work.

        The condition is not sent as a separate flag, because version 0.4.0 would not relay the flag.
        """
        return max(0, self._ctx.nodes[self._ctx.me] - self._impaired)

    def set_frame_budget(self, size: int) -> None:
        """Set the largest frame size that reaches all peers unfragmented. Values below LEAST_FRAME are raised to it."""
        self._on_input()
        self._ctx.frame_budget = max(size, LEAST_FRAME)
        if isinstance(self._membership.phase, Operational | Recovery):
            self._membership.phase.ring.frame_budget = self._ctx.frame_budget

    def set_reachable(self, row: frozenset[NodeId], now: float) -> None:
        """Set the peers that have at least one path working in both directions."""
        self._check_overdue(now)
        self._on_input()
        self._membership.set_reachable(row, now)

    def on_unreachable(self, peer: NodeId, now: float) -> None:
        """Treat `peer` as unreachable, because all its paths are down or refused."""
        self.set_reachable(self._membership.reachable - {peer}, now)

    def on_key_exchanged(self, peer: NodeId, now: float) -> None:
        """Try at once to form a ring with `peer`, because a key has just been sent to it or received from it."""
        self._check_overdue(now)
        self._on_input()
        if self._running:
            self._membership.on_key_exchanged(peer, now)

    def pong_ring_id(self, peer: NodeId, now: float) -> RingId:
        """Return the ring id to put in a pong to `peer`, or NO_RING if the pong must not renew the peer's lease."""
        self._check_overdue(now)
        return self._membership.pong_ring_id(peer, now) if self._running else NO_RING

    def reform_ring(self, reason: str, now: float) -> None:
        """Form a new ring from the nodes present, so that the services restart with a new configuration."""
        self._check_overdue(now)
        self._on_input()
        if self._running and isinstance(self._membership.phase, Operational):
            self._membership.enter_gather(reason, now)

    def leave(self, now: float) -> None:
        """Announce that this node is leaving, so that the other nodes can continue immediately.

        The announcement is sent twice. Nothing else is sent or delivered afterwards.
        """
        if self._leaving:
            return
        self._leaving, self._running = True, False
        self._on_input()
        self._membership.views.own.left = True
        self._membership.views.on_own_change()
        self._ctx.out.clear()
        for _ in range(2):
            self.repeat_leave(now)
        self._ctx.log.debug(f"totem: leaving ring {self.ring_id}")

    def repeat_leave(self, now: float) -> None:
        """Send the announcement of `leave` once more. Do nothing unless this node has left."""
        others = self._membership.other_nodes()
        if self._leaving and others:
            self._on_input()
            self._ctx.out.append(
                Send(others, self._membership.make_join(True, now).encode(now), "join", redundant=True)
            )

    def promise(self, peer: NodeId, ring_id: RingId, now: float) -> bool:
        """Form no ring without `peer` for T_excl. Return False instead unless `ring_id` is the last ring of both."""
        return self._membership.promise(peer, ring_id, now)

    def persisted(self, receipt: int, now: float) -> None:
        """Record that the write requested by a Persist event is complete."""
        self._on_input()
        self._membership.persisted(receipt, now)

    def reconfigure(self, config: TotemConfig, nodes: dict[NodeId, int], now: float) -> None:
        """Apply new settings and nodes. A member that is no longer configured is excluded immediately."""
        self._check_overdue(now)
        self._on_input()
        ctx, membership = self._ctx, self._membership
        gone = sorted(set(ctx.nodes) - set(nodes))
        if nodes != ctx.nodes:
            membership.suspended.resume_all()  # nodes with a different node list could not agree with this one
        ctx.config = config
        membership.exclusion.extend(config.token)
        ctx.nodes = dict(nodes)
        ctx.backlog.configure(config.queue_bytes, config.max_message)
        if isinstance(membership.phase, Operational | Recovery):
            membership.phase.ring.configure(config)
        own = membership.views.own
        votes, own.votes = own.votes, self._weight
        membership.views.on_own_change()
        affected = membership.forget_nodes(gone)
        if affected and self._running:
            membership.enter_gather(f"{ctx.format_names(gone)} removed from the configuration", now)
        membership.update_row(now)
        if own.votes != votes and self._running:
            membership.publish_view(now)

    def set_sites(self, sites: dict[NodeId, str], now: float) -> None:
        """Set the site of each node that has one. A new ring forms if that changes the token's route (route.py)."""
        self._check_overdue(now)
        self._on_input()
        self._ctx.sites = sites
        if self._running:
            self._membership.gather_if_route_differs(now)

    def extend_exclusion(self, seconds: float, now: float) -> None:
        """Temporarily wait at least `seconds` before excluding silent nodes from the ring.

        This is needed after a restart, because other nodes may still hold quorum leases that were renewed before it.
        """
        exclusion = self._membership.exclusion
        exclusion.extend(seconds)
        exclusion.reduce(self._ctx.config.token, now)

    def exclusion(self, now: float) -> float:
        """Return the longest exclusion time on which a quorum lease of another node may rely, in seconds."""
        time = self._membership.exclusion
        return max(time.current, time.longer if now < time.until else 0.0)

    def set_exclusion_times(self, shortest: float, longest: float, now: float) -> None:
        """Adapt the timers to the members' exclusion times.

        A member's exclusion time is how many seconds it waits before it excludes a silent node from the ring.

        shortest: the shortest exclusion time of any member. It limits the quorum leases and the token hold time.
        longest:  the longest exclusion time of any member. This node lowers its own to this value, but not below its
                  token timeout.
        """
        membership = self._membership
        if isinstance(phase := membership.phase, Operational):
            phase.ring.limit_rest(shortest)
            membership.exclusion.reduce(max(longest, self._ctx.config.token), now)

    # Input

    def receive(self, sender: NodeId, frame: bytes, now: float) -> None:
        """Process a Totem message that has already been authenticated and reassembled."""
        self._check_overdue(now)
        self.is_quiet = self._due_known = False
        ctx = self._ctx
        if not self._running:
            return
        if sender not in ctx.nodes or sender == ctx.me or not frame:
            ctx.stats.unknown_sender += 1
            return
        kind = frame[0]
        try:
            if kind == MCAST:
                self._on_mcast(frame, now)
            elif kind == TOKEN:
                self._on_token(sender, Token.decode(frame), now)
            elif kind == WANT:
                want = Want.decode(frame)
                if isinstance(self._membership.phase, Operational):
                    self._membership.phase.on_want(want)
            elif kind == JOIN:
                self._membership.on_join(sender, Join.decode(frame, now), now)
            elif kind == COMMIT:
                self._membership.on_commit(CommitToken.decode(frame), now)
            else:
                ctx.stats.unknown_type += 1
        except WireError:
            ctx.stats.malformed += 1

    def receive_progress(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Process a progress report that a member sent directly to this node."""
        self._check_overdue(now)
        self._on_input()
        try:
            report = ProgressReport.decode(payload)
        except WireError:
            self._ctx.stats.malformed += 1
            return
        phase = self._membership.phase
        if isinstance(phase, Operational) and self._running:
            phase.on_progress_report(sender, report, now)

    def _on_mcast(self, frame: bytes, now: float) -> None:
        flags, _, wire_ring, seq = mcast_head(frame)
        phase = self._membership.phase
        if isinstance(phase, Operational):
            if wire_ring == phase.ring.wire_id:
                if phase.ring.receive_mcast(seq, frame):
                    phase.on_mcast(flags, len(frame), now)
                return
        elif isinstance(phase, Recovery):
            if wire_ring == phase.ring.wire_id:
                phase.stop_commit_resend()
                if phase.ring.receive_mcast(seq, frame):
                    phase.receive_mcast(frame)
                return
        elif isinstance(phase, Gather):
            # Late messages of the old ring are accepted until this node's entry is on a commit token.
            installed = self._membership.installed
            if installed is not None and wire_ring == installed.ring.wire_id:
                installed.ring.receive_mcast(seq, frame)
                return
        self._ctx.stats.foreign += 1

    def _on_token(self, sender: NodeId, token: Token, now: float) -> None:
        phase = self._membership.phase
        if not isinstance(phase, Operational | Recovery):
            self._ctx.stats.tokens_ignored += 1
        elif phase.ring.accept_token(token, now):
            self._membership.token_from = sender
            if isinstance(phase, Recovery):
                phase.stop_commit_resend()

    # Output and timers

    def _check_overdue(self, now: float) -> None:
        """Detect a pause of this process or an expired token timeout. Call this before processing any input."""
        gap = now - self._now
        if gap <= 0 or not self._running:
            return
        self._now = now
        membership = self._membership
        if self._due is not None and 2 * (now - self._due) > self._ctx.config.token:
            membership.resumed_at = now
        if membership.gather_if_token_lost(now):
            self._on_input()

    def _on_input(self) -> None:
        self.is_quiet = self._due_known = False

    def advance(self, now: float) -> None:
        """Process a newly received token, or multicast queued messages if this node already holds the token.

        Do nothing while frames are waiting to be sent.
        """
        if not self._ctx.out and self._running:
            self._check_overdue(now)
            self._on_input()
            self._advance(now)

    def poll_transmit(self, now: float) -> Send | None:
        """Call `advance`, then return the next frame to send, or None."""
        self.advance(now)
        out = self._ctx.out
        if out:
            return out.popleft()
        self.is_quiet = True
        phase = self._membership.phase
        self.poll_early_at = phase.forward_early_at if isinstance(phase, Operational) else inf
        return None

    def _advance(self, now: float) -> None:
        self._membership.process_joins(now)
        phase = self._membership.phase
        if isinstance(phase, Operational):
            if self._claim is not None:
                ring_id, value, waiting = self._claim
                self._claim = None
                if ring_id == phase.ring.ring_id:
                    phase.set_claim(value, waiting, now)
            phase.advance(now)
        elif isinstance(phase, Recovery) and phase.ring.arrived is not None and phase.visit_token(now):
            self._membership.install_ring(phase, now).continue_visit(False, now)
        if isinstance(phase, Operational | Recovery) and phase.ring.is_starving(WITHDRAW * self._ctx.config.token, now):
            self._membership.withdraw(now)

    def next_event(self) -> Event | None:
        """Return the next event, or None."""
        events = self._ctx.events
        if events:
            return events.popleft()
        if self._running:
            phase = self._membership.phase
            if isinstance(phase, Operational) and phase.ring.delivered < phase.ring.window.aru:
                while not events and phase.deliver_one():
                    pass
        if not events:
            return None
        self.is_quiet = False  # a delivery makes room for waiting messages
        return events.popleft()

    def next_timeout(self) -> float | None:
        """Return the time at which handle_timeout must be called, possibly in the past. Call this after every input."""
        if not self._due_known:
            self._due = self._deadline() if self._running else None
            self._due_known = isinstance(self._membership.phase, Operational)
        return self._due

    def _deadline(self) -> float | None:
        membership = self._membership
        phase = membership.phase
        if isinstance(phase, Gather):
            over = membership.gather_deadline(self._now)
            return earliest(phase.join_at, over, phase.retry_at, membership.suspended.next_timeout())
        if isinstance(phase, Commit):
            return min(phase.lost_at, phase.resend_at)
        ring = phase.ring
        if isinstance(phase, Recovery):
            return earliest(ring.lost_at, ring.resend_at, phase.commit_resend_at)
        return earliest(
            ring.lost_at if ring.others else None,
            ring.resend_at,
            phase.next_timeout(self._now),
            membership.merging.next_timeout(),
            membership.suspended.next_timeout(),
            membership.hold_downs.next_timeout(),
        )

    def handle_timeout(self, now: float) -> None:
        self._check_overdue(now)
        self._on_input()
        if not self._running:
            return
        membership = self._membership
        if membership.suspended.expire(now) | membership.hold_downs.expire(now):
            membership.update_row(now)
        phase = membership.phase
        if isinstance(phase, Gather):
            membership.on_gather_timeout(now)
        elif isinstance(phase, Commit):
            if now >= phase.resend_at:
                phase.resend(now)
        else:
            ring = phase.ring
            if ring.resend_at is not None and now >= ring.resend_at:
                ring.resend_token(now)
            if isinstance(phase, Recovery):
                phase.resend_commit(now)
            else:
                membership.send_announcements(now)
        self._advance(now)
