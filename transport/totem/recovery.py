"""Recovers the old ring's messages on the new ring, and delivers them in order when the old ring ends.

The *transitional members* are those that come from the same old ring. Each old message that one of them may lack is
encapsulated and multicast again on the new ring. The member with the longest gap-free sequence of messages (the highest
aru) resends from that sequence; in a tie, the member with the lowest id does. Each member resends any later messages
that it has, unless another member has already done so. Received messages are stored directly in the old ring's window,
so they survive an interrupted recovery.

The token has two counters for recovery:
- `pending` counts the members that may still resend messages. When it reaches 0, the token's sequence number is stored
  in `install`. No further messages are sent until a member has installed the ring.
- `ready` counts the members that have all messages up to `install`. A member that increments it must deliver the
  transitional members' messages, even if this recovery attempt fails.

When all members are ready, the ring may be installed.
"""

from __future__ import annotations

from collections import deque

from transport.errors import WireError
from transport.events import ConfigurationChange, Delivery
from transport.ids import NodeId
from transport.totem.commit import Commit
from transport.totem.context import Installed, RingContext
from transport.totem.joins import Entry
from transport.totem.messages import ENCAPSULATED, MCAST_HEAD, SAFE, mcast_head, mcast_sender
from transport.totem.ring import Ring
from transport.totem.window import SPAN


class Recovery:
    """The recovery phase, in which the members of a new ring exchange the missing messages of their old rings.

    It starts when the commit token is complete, and ends when the ring is installed or abandoned.
    """

    __slots__ = (
        "_commit",
        "_ctx",
        "_done",
        "_old",
        "_queue",
        "_ready",
        "_seen",
        "commit_resend_at",
        "entries",
        "incarnations",
        "old_high",
        "old_stable",
        "ring",
        "transitional",
        "waiting",
    )

    def __init__(self, ctx: RingContext, old: Installed | None, commit: Commit, now: float) -> None:
        """Start the recovery phase.

        old:    the last installed ring, or None if there has been none.
        commit: the preceding commit phase, whose token contains the entries of all members.
        """
        self._ctx = ctx
        self._old = old
        self._commit = commit
        self.entries = commit.token.entries
        self.incarnations = commit.incarnations
        self.ring = Ring(
            ctx.me, commit.ring_id, commit.members, ctx.config, ctx.frame_budget, ctx.out, ctx.stats, now, commit.route
        )
        # In its second round, the commit token is resent until there is evidence that the successor has it.
        self.commit_resend_at: float | None = commit.resend_at
        self.transitional: tuple[NodeId, ...] = (ctx.me,)
        self.old_high = self.old_stable = 0
        self._queue: deque[int] = deque()
        self._seen: set[int] = set()
        self._done = self._ready = False
        self.waiting = 0
        if old is not None:
            self._plan_messages(old)
        ctx.stats.recoveries += 1
        ctx.stats.recoveries_with_messages += bool(self._queue)

    def _plan_messages(self, old: Installed) -> None:
        """Find the members that come from the same old ring, and queue the old messages that this node must resend."""
        together = [entry for entry in self.entries if entry.old_ring == old.ring_id]
        self.transitional = tuple(entry.node for entry in together)
        assert self._ctx.me in self.transitional
        low = min(entry.aru for entry in together)
        top = max(entry.aru for entry in together)
        self.old_high = max(entry.high for entry in together)
        self.old_stable = max(entry.stable for entry in together)
        window = old.ring.window
        if len(together) > 1:
            if next(entry.node for entry in together if entry.aru == top) == self._ctx.me:
                self._queue.extend(range(low + 1, top + 1))
            self._queue.extend(seq for seq in range(top + 1, self.old_high + 1) if window.get(seq) is not None)
        self.waiting = sum(len(window.get(seq) or b"") + MCAST_HEAD for seq in self._queue)

    def stop_commit_resend(self) -> None:
        """Stop resending the commit token, because there is evidence that the successor has received it."""
        self.commit_resend_at = None

    def resend_commit(self, now: float) -> None:
        if self.commit_resend_at is not None and now >= self.commit_resend_at:
            self._commit.resend(now)
            self.commit_resend_at = self._commit.resend_at

    def next_body(self, room: int) -> tuple[int, list[bytes | memoryview]] | None:
        """Return the next message of the old ring to resend, or None if there are no more.

        The message may be larger than `room` bytes by the size of one header. The link layer then fragments it.
        """
        assert self._old is not None or not self._queue
        while self._queue:
            seq = self._queue.popleft()
            if seq in self._seen:
                continue  # another member has already resent it
            assert self._old is not None
            frame = self._old.ring.window.get(seq)
            assert frame is not None, "released an old message that a member lacks"
            self._ctx.stats.recovered += 1
            return ENCAPSULATED, [frame]
        self.waiting = 0
        return None

    def receive_mcast(self, frame: bytes) -> None:
        """Handle a newly received multicast of the new ring.

        If the frame encapsulates a multicast of the old ring, store the inner frame in the old ring's window.
        """
        if not frame[1] & ENCAPSULATED or self._old is None:
            return
        inner = frame[MCAST_HEAD:]
        try:
            _, _, wire_ring, seq = mcast_head(inner)
        except WireError:
            self._ctx.stats.malformed += 1
            return
        if wire_ring == self._old.ring.wire_id and seq <= self.old_high:
            self._seen.add(seq)
            self._old.ring.window.add(seq, inner)

    def visit_token(self, now: float) -> bool:
        """Process the received token, and return True if all members have finished recovery.

        In that case, the caller must install the ring before the token is forwarded.
        """
        ring = self.ring
        ring.delivered = ring.window.aru if ring.aru_cap is None else min(ring.window.aru, ring.aru_cap)
        ring.start_visit(now)
        token = ring.held
        assert token is not None
        token.install = min(token.install, token.seq)  # a higher value is invalid and would keep recovery from ending
        members = len(ring.members)
        if token.ready == members and self._ready:  # the count cannot include this node before it is ready
            return True
        ring.multicast(self)
        if not self._queue and not self._done:
            self._done = True
            token.pending = max(0, token.pending - 1)
            if token.pending == 0:
                token.install = token.seq
        if token.pending == 0 and not self._ready and ring.window.aru >= token.install:
            self._ready = True
            ring.aru_cap = max(token.install, ring.window.released)
            token.ready = min(members, token.ready + 1)
            if self._old is not None:
                self._old.obligations.update(self.transitional)
        if token.ready == members and self._ready:
            return True
        ring.delivered = ring.window.aru if ring.aru_cap is None else min(ring.window.aru, ring.aru_cap)
        ring.forward_token(self.waiting, now)
        return False

    def deliver_old_ring(self, regular: ConfigurationChange) -> None:
        """Deliver the old ring's remaining messages and transitional configuration, then the regular configuration."""
        events = self._ctx.events
        old = self._old
        if old is not None:
            old.ring.stable = max(old.ring.stable, self.old_stable)
            while deliver_next(self._ctx, old, self.old_high):
                pass
            members = self.transitional
            incarnations = {node: old.incarnations[node] for node in members}
            left = tuple(node for node in old.members if node not in members)
            events.append(ConfigurationChange(False, old.ring_id, members, (), left, members, incarnations))
            self._deliver_rest(old)
        events.append(regular)

    def _deliver_rest(self, old: Installed) -> None:
        """Deliver the old ring's remaining messages in order, skipping any that are missing.

        After the first gap, deliver only messages that all members from the old ring are certain to have.
        """
        senders = set(self.transitional)
        for entry in self.entries:
            if entry.old_ring == old.ring_id:
                senders |= unpack_obligations(entry.obligations, old.members)
        window = old.ring.window
        gap = False
        for seq in range(old.ring.delivered + 1, self.old_high + 1):
            frame = window.get(seq)
            if frame is None:
                gap = True
            elif not gap or mcast_sender(frame) in senders:
                _deliver(self._ctx, old, seq, frame, transitional=True)


def deliver_next(ctx: RingContext, installed: Installed, upto: int) -> bool:
    """Deliver the ring's next multicast in sequence. Return False if it cannot be delivered yet.

    A multicast that requires safe delivery waits until all members have received it, and holds up all later ones.
    """
    ring = installed.ring
    seq = ring.delivered + 1
    if seq > ring.window.aru or seq > upto:
        return False
    frame = ring.window.get(seq)
    assert frame is not None
    if frame[1] & SAFE and seq > ring.stable:
        return False
    ring.delivered = seq
    if not frame[1] & ENCAPSULATED:
        _deliver(ctx, installed, seq, frame, transitional=False)
    return True


def _deliver(ctx: RingContext, installed: Installed, seq: int, frame: bytes, transitional: bool) -> None:
    flags = frame[1]
    sender = mcast_sender(frame)
    ring_id = installed.ring_id
    safe = bool(flags & SAFE)
    before = installed.unpacker.malformed
    submitted = installed.ring.submitted
    joined, tail = submitted.pop(seq) if submitted and seq in submitted else (None, b"")
    for payload in installed.unpacker.unpack(sender, flags, frame, MCAST_HEAD, joined):
        rest, tail = tail if payload is joined else b"", b""
        ctx.events.append(Delivery(sender, payload, ring_id, seq, transitional, safe, rest))
        ctx.stats.delivered += 1
    ctx.stats.partial_dropped += installed.unpacker.malformed - before


def pack_obligations(nodes: set[NodeId], members: tuple[NodeId, ...]) -> int:
    """Encode `nodes` as a bitmap in which bit i stands for `members[i]`. `members` is sorted by node id."""
    return sum(1 << i for i, node in enumerate(members) if node in nodes)


def unpack_obligations(bits: int, members: tuple[NodeId, ...]) -> set[NodeId]:
    return {node for i, node in enumerate(members) if bits >> i & 1}


def is_contradictory(entry: Entry, old: Installed, entries: list[Entry]) -> bool:
    """Return True if a commit token entry reports an impossible state for this node's last ring.

    A valid entry for that ring meets these conditions:
    - Its node was a member of the ring, with the same incarnation.
    - `entry.aru` covers every message that this node has freed. A message is freed only once all members have it.
    - `entry.high` is at most SPAN above this node's aru (the end of its gap-free sequence of messages).
    - `entry.stable` does not exceed the aru of any member that comes from that ring.
    """
    if entry.old_ring != old.ring_id:
        return False
    window = old.ring.window
    least = min(other.aru for other in entries if other.old_ring == old.ring_id)
    return (
        old.incarnations.get(entry.node) != entry.incarnation
        or entry.aru < window.released
        or entry.high > window.aru + SPAN
        or entry.stable > least
    )


def make_entry(ctx: RingContext, old: Installed | None, stamp: int, exclusion: float) -> Entry:
    """Return this node's entry for a commit token, which describes what it received in its old ring.

    From now until recovery ends, the old ring accepts messages only through recovery.
    """
    entry = Entry(ctx.me, ctx.incarnation, stamp, filled=True, exclusion=exclusion)
    if old is not None:
        window = old.ring.window
        entry.old_ring = old.ring_id
        entry.aru, entry.high, entry.stable = window.aru, window.high, old.ring.stable
        entry.obligations = pack_obligations(old.obligations, old.members)
    return entry
