"""Decides whether this node has quorum. Adds timers and a lease to the vote counting in quorum/electorate.py.

The electorate recounts the votes on each ring event, as votequorum does. A verdict is reported once the synchronization
barrier has passed (`sync_activate`), and again whenever it changes. A quorate verdict is valid only while its lease
lasts (docs/reference/guarantees.md, Q4). The lease expires if members stop answering, and a new one starts when they
answer again.

Between `on_configuration` and `sync_activate`, the old verdict is *carried*: it stays valid as long as nodes with
enough votes cannot form a ring without this node. The quorum device's vote does not count for that, because the arbiter
may give it to others as soon as it learns of the new ring.

Invariants between calls:
- If the last Verdict event is quorate, there were enough votes when it was reported and at every timeout since.
- If quorate(now) is True, the last Verdict event is quorate, and its lease has not ended at `now`.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace

from quorum import overlap, reasons
from quorum.electorate import Electorate, Rule
from quorum.events import QuorumStatus, SavedState, SaveState, Verdict
from quorum.lease import SHARE, VerdictLease
from quorum.messages import (
    MAX_NAME,
    CancelWait,
    Configured,
    Flag,
    NodeInfo,
    SetExpected,
    SetVotes,
    decode,
    encode,
)
from quorum.node_table import Device, Row
from quorum.options import MAX_VOTES, QuorumOptions, check, configured_expected
from quorum.rate_limited_log import RateLimitedLog
from quorum.votes import objection_to_expected, objection_to_votes, threshold
from quorum.what_if import ClusterState, Numbers, QuorumForecast
from transport.core import Log, Timers, sooner
from transport.errors import BadArgument, Refused, WireError
from transport.events import ConfigurationChange
from transport.ids import NO_RING, NodeId, RingId
from transport.service import Multicast, Service

__all__ = [
    "QuorumOptions",
    "QuorumStatus",
    "SaveState",
    "SavedState",
    "Verdict",
    "Votequorum",
    "check",
]

LOST_RING = 2.2
"""Token timeouts after which votes no longer count if too few members answer (see `Verdict.by_votes`). By then,
corosync has replaced a ring: it needs a token timeout and a consensus timeout of 1.2 token timeouts."""


class Votequorum(Service):
    """A node's quorum service."""

    name = "quorum"

    def __init__(
        self, me: NodeId, options: QuorumOptions, saved: SavedState, name_of: Callable[[NodeId], str], log: Log
    ) -> None:
        self.me = me
        self.malformed = 0
        """The number of invalid messages and of messages from non-members."""
        self.newest: Collection[NodeId] = ()
        """The members with the active configuration; empty means all of them. Set before each barrier."""
        self.ahead = False
        """True if this node's configuration is newer than the active one. Set before each barrier."""
        self.device_voter: NodeId = 0
        """The member whose vote from the quorum device counts here: this node or one that shares it; 0 if none does."""
        self._name_of = name_of
        self._log = RateLimitedLog(log)
        self._verdict_log = RateLimitedLog(log)  # separate, so that messages about members cannot suppress verdicts
        self._saved = saved
        self._electorate = Electorate(me, options, saved, name_of, self._log)
        self._lease = VerdictLease(options.t_excl)
        self._carried = self._lease.copy()  # the lease of the old verdict, until the barrier has passed
        self._renewable_until = -math.inf  # answers to later messages do not renew the old verdict
        self._timers = Timers()
        self.events: deque[Multicast | Verdict | SaveState] = deque()
        self._ring = NO_RING
        self._members: tuple[NodeId, ...] = ()
        self._syncing = False
        self._ring_lost = False  # too few members have answered for LOST_RING
        self._device_due = False
        self._cast_until = math.inf  # when the device's vote at this node expires
        self._reported = replace(self._verdict(False, reasons.NOT_IN_A_RING), by_votes=False)
        self._until = -math.inf  # the earliest end of the reported verdict's lease
        self._save()

    # -- the barrier -----------------------------------------------------------------------------------------

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        """Handle the start of a new ring.

        The previous verdict stays valid until its lease ends or the synchronization barrier passes.
        """
        device, was_quorate = self._electorate.device, self.quorate(now)
        if (self._reported.quorate or self._reported.by_votes) and not self._syncing:
            # The arbiter may now give its vote to another ring, so only members support the old verdict.
            self._lease.drop_device_vote()
            self._until = min(self._lease.ends_at(now), now + self._lease.length)
            self._carried = self._lease.copy()
        self._carried.t_excl = min(self._carried.t_excl, change.exclusion)
        is_complete = set(self._reported.members).issubset(change.members)
        has_votes = self._electorate.is_majority(change.members) and not self.needs_device(change.members)
        if was_quorate and is_complete and has_votes:
            # The nodes that have joined replace the device's vote.
            self._until = max(self._until, change.answered_at + SHARE * min(change.exclusion, self._lease.t_excl))
        self._syncing, self._renewable_until = True, -math.inf
        self._lease.t_excl = min(self._electorate.options.t_excl, change.exclusion or math.inf)
        self._lease.clear()
        self._ring, self._members = change.ring_id, change.members
        if self._electorate.on_membership(change.members):
            self._timers.set("window", now + self._electorate.options.last_man_standing_window)
        self.device_voter = 0
        device.cast = device.shared = False  # the arbiter voted for the old ring and must vote again
        self._device_due = device.alive and not self._electorate.suffice_alone(change.members)
        if self._device_due:
            self._timers.set("device", now + self._electorate.options.device_sync_timeout)

    def keep_carrying(self, now: float) -> None:
        """Let the new ring renew the old verdict for one more lease, because no member was lost to silence.

        On a slow network, a restarted node is back before the barrier of the ring without it has passed.
        """
        self._renewable_until = now + self._carried.length

    def _renew_carried(self, now: float) -> bool:
        """Extend the old verdict if the new ring needs no device and all its members answer. Return True if so."""
        if not self.quorate(now) or not self._electorate.is_majority(self._members) or self.needs_device(self._members):
            return False
        answered_at = self._lease.answered_at(node for node in self._members if node != self.me)
        self._until = max(self._until, min(answered_at, self._renewable_until, now) + self._carried.length)
        return True

    @property
    def has_lowered_expected_votes(self) -> bool:
        """True if last_man_standing or allow_downscale has lowered expected votes below the configured number."""
        e = self._electorate
        lowers = e.options.last_man_standing or e.options.allow_downscale
        return lowers and e.own.expected < configured_expected(e.options, e.newcomer)

    @property
    def sync_ready(self) -> bool:
        """False while the members need the quorum device's vote and are still waiting for it.

        The synchronization barrier waits for that vote for at most device_sync_timeout.
        """
        return not self._device_due

    def sync_state(self) -> bytes:
        """Return this node's encoded quorum report for the synchronization barrier."""
        return encode(self._own_info())

    def limit_exclusion(self, t_excl: float, now: float) -> None:
        """Limit the quorum lease, so that it ends before any member can exclude this node from the ring.

        t_excl: the shortest time after which any member excludes a silent node, in seconds.
        """
        self._lease.t_excl = min(self._electorate.options.t_excl, t_excl)
        self._update_verdict(now)

    def set_exclusion(self, t_excl: float, now: float) -> None:
        """Set this node's own exclusion time. The lease gets longer only with the next call of `limit_exclusion`."""
        self._electorate.options = replace(self._electorate.options, t_excl=t_excl)
        self._lease.t_excl = min(self._lease.t_excl, t_excl)
        self._update_verdict(now)

    def sync_activate(self, states: dict[NodeId, bytes], now: float) -> None:
        """Count the votes of the new ring and report the verdict."""
        self._log.now = now
        infos = {}
        for node in self._members:
            try:
                info = decode(states.get(node, b""))
                if not isinstance(info, NodeInfo):
                    raise WireError("unexpected message type")
            except WireError as error:
                self.malformed += 1
                self._log.warning(f"{self._name_of(node)} sent an invalid quorum report ({error}): ignoring its votes")
                info = NodeInfo(0, 0, Flag.NONE)
            infos[node] = self._without_old_vote(info)
        self._electorate.count_reports(infos, self.newest, self.ahead)
        if self._electorate.must_report(infos, self.newest):
            self._multicast(self._own_info())
        self._syncing = self._ring_lost = False
        self._timers.cancel("ring")
        self._update_verdict(now, always=True)

    # -- ordered messages ------------------------------------------------------------------------------------

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Handle a quorum message that was delivered in total order and is not part of a synchronization barrier."""
        self._log.now = now
        try:
            message = decode(payload)
        except WireError:
            self.malformed += 1
            return
        if sender not in self._members:
            self.malformed += 1
            return
        electorate = self._electorate
        if isinstance(message, NodeInfo):
            electorate.on_node_info(sender, self._without_old_vote(message))
            electorate.recount()  # the report may have ended our wait for all nodes, and no barrier follows
        elif isinstance(message, SetExpected):
            self._log.info(f"{self._name_of(sender)} set expected votes to {message.value}")
            electorate.on_expected(message.value)
        elif isinstance(message, SetVotes):
            if message.node not in electorate.rows:
                self.malformed += 1
                return
            self._log.info(f"{self._name_of(sender)} set the votes of {self._name_of(message.node)} to {message.value}")
            electorate.on_votes(message.node, message.value)
        elif isinstance(message, Configured):
            if sender in electorate.rows:
                electorate.on_votes(sender, message.votes)
            if message.value:
                electorate.on_expected(message.value, configured=True)
        else:
            self._log.warning(f"{self._name_of(sender)} cancelled the wait for all nodes")
            electorate.on_cancel()
        self._update_verdict(now)

    # -- requests --------------------------------------------------------------------------------------------

    def set_expected(self, value: int, for_good: bool = False) -> None:
        """Set expected votes on all members. Raises the same errors as `check_expected`.

        for_good: True if the absent nodes are permanently lost. If they had all votes, this node gets one.
        """
        self.check_expected(value, for_good)
        e = self._in_a_ring()
        votes = e.own.votes if any(e.present.values()) else 1
        self._multicast(Configured(value, votes) if for_good else SetExpected(value))

    def check_expected(self, value: int, for_good: bool = False) -> None:
        """Check that expected votes can be set to `value` now.

        Raises BadArgument if `value` is out of range, and Refused if the cluster's current state does not allow it.

        for_good: True if the absent nodes are permanently lost. The value may then be below the highest expected votes
                  seen so far.
        """
        e = self._in_a_ring()
        if not 1 <= value <= MAX_VOTES:
            raise BadArgument(f"expected votes must be between 1 and {MAX_VOTES}, not {value}")
        refusal = objection_to_expected(
            value, e.total, counted=e.counted, quorate=e.quorate, two_node=e.options.two_node
        )
        if not refusal and not for_good and e.options.tracks_expected and value < e.highest_expected:
            refusal = (
                f"expected_votes_tracking keeps expected votes at {e.highest_expected}, the highest value seen: "
                "change the configuration to lower it"
            )
        if refusal:
            raise Refused(refusal)

    def set_votes(self, node: NodeId, value: int) -> None:
        """Set a node's votes to `value` on all members.

        Raises BadArgument if `value` is out of range, and Refused if the cluster's current state does not allow it.
        """
        e = self._in_a_ring()
        if not 0 <= value <= MAX_VOTES:
            raise BadArgument(f"votes must be between 0 and {MAX_VOTES}, not {value}")
        if node not in e.rows:
            raise Refused(f"node {node} has not been a member since this daemon started")
        then = e.present
        if node in then:
            then[node] = value
        total = sum(then.values()) + e.cast_votes
        needed = threshold(e.most_expected, total, counted=e.counted, two_node=e.options.two_node)
        refusal = objection_to_votes(node, value, e.present, total, needed)
        if refusal:
            raise Refused(refusal)
        self._multicast(SetVotes(node, value))

    def cancel_wait_for_all(self) -> None:
        """Cancel wait_for_all on all members.

        Raises Refused if this node is not in a ring, or if wait_for_all is neither configured nor in effect.
        """
        if not (self._in_a_ring().options.waits_for_all or self._electorate.waiting):
            raise Refused("wait_for_all is not configured")
        self._multicast(CancelWait())

    @property
    def has_majority(self) -> bool:
        """True if more than half of all configured votes are present."""
        return self._electorate.has_majority

    def on_removal(self, now: float) -> None:
        """Handle a report from another node that this node was removed from the cluster (see Electorate.on_removal)."""
        self._log.now = now
        self._electorate.on_removal()
        self._update_verdict(now)

    def set_abstaining(self, abstaining: bool, now: float) -> None:
        """Set whether this node gives up its quorum so that the others can continue (see Electorate.set_abstaining).

        If `abstaining` is True, this node stops being quorate immediately.
        """
        self._electorate.set_abstaining(abstaining)
        if abstaining and self._syncing:
            self._report(self._verdict(False, reasons.abstention(self._electorate), gives_way=True), -math.inf)
        self._update_verdict(now)

    def on_shutdown(self, now: float) -> None:
        """Give up quorum for good, because the whole cluster is shutting down."""
        self._electorate.is_shutting_down = True
        self.set_abstaining(True, now)

    def prepare_leave(self) -> bool:
        """Prepare a clean leave. Return True if the other members must receive a message before this node leaves.

        Such a message is needed only if allow_downscale is set.
        """
        if not self._electorate.options.allow_downscale or not self._members:
            return False
        self._multicast(self._own_info(leaving=True))
        return True

    def on_leave(self) -> None:
        """Give up quorum immediately, because this node is leaving and the others will continue without it."""
        self._report(replace(self._verdict(False, reasons.LEFT), by_votes=False), -math.inf, is_leaving=True)
        self._members = ()

    def set_device(
        self,
        *,
        registered: bool,
        alive: bool,
        cast: bool,
        name: str,
        ring_id: RingId,
        now: float,
        master_wins: bool = False,
        valid_until: float | None = None,
        shared: bool = False,
        external: bool = False,
    ) -> None:
        """Store the state of the quorum device, which the device's client reports at each poll.

        cast:        True if the arbiter voted for the ring `ring_id`.
        valid_until: the time at which this report expires unless it is renewed; None means device_timeout from now.
        shared:      True if the vote counts for all members of the ring, even those that the arbiter cannot reach.
        external:    True if another program casts the vote. That program may keep casting a vote that the arbiter has
                     withdrawn. Such a vote counts only for programs written for corosync (`Verdict.by_votes`).

        Raises Refused if no device is configured, another device is registered, or the vote is expired or for another
        ring. Raises BadArgument if `name` is too long or empty.
        """
        e = self._electorate
        if not e.options.device:
            raise Refused("no quorum device is configured")
        others = sorted(set(e.device_names.values()) - {name})
        if registered and others:
            raise Refused(f'quorum device "{others[0]}" is already registered in this cluster')
        if not 1 <= len(name.encode()) <= MAX_NAME:
            raise BadArgument(f"a quorum device's name must be 1 to {MAX_NAME} bytes long")
        if cast and ring_id != self._ring:
            raise Refused(f"the vote is for ring {ring_id}, but the current ring is {self._ring}")
        if valid_until is not None and now >= valid_until:
            raise Refused(f"the vote arrived too late: it expired {now - valid_until:.3f} s ago")
        alive = alive and registered
        cast = cast and alive
        name = name if registered else ""
        device = Device(registered, alive, cast, master_wins and registered, name, shared and cast, external)
        if ring_id == self._ring or not alive:
            self._device_due = False
        self._cast_until = now + e.options.device_timeout if valid_until is None else valid_until
        if not alive or (not self._device_due and self._cast_until == math.inf):
            self._timers.cancel("device")
        elif not self._device_due:
            self._timers.set("device", self._cast_until)
        if device != e.device:
            e.device = device
            self._device_changed(now)
        elif cast:
            self._update_verdict(now)

    # -- configuration ---------------------------------------------------------------------------------------

    def reason_against(self, options: QuorumOptions) -> str:
        """Return the reason `options` must not be activated now, or "" if it is safe.

        It is unsafe if this node would lose quorum, or if a node that is cut off during the change could stay quorate.
        """
        e = self._electorate
        if not e.quorate:
            return ""
        newcomer = e.newcomer_after(options)
        members = (*e.members, overlap.DEVICE) if e.device_casts else e.members
        return self._loss_of_quorum(options, newcomer) or overlap.objection(
            e.options, e.newcomer, options, newcomer, members
        )

    def _loss_of_quorum(self, options: QuorumOptions, newcomer: NodeId) -> str:
        e = self._electorate
        value = e.expected_votes_after(options, newcomer)
        if not value and options.votes == e.options.votes and options.two_node == e.options.two_node:
            return ""
        value = value or e.own.expected
        total = sum(options.votes.get(node, 0) for node in e.present)
        total += options.votes_of_device if e.device_casts and options.device else 0
        needed = threshold(value, total, counted=e.counted, two_node=options.two_node)
        if needed <= total:
            return ""
        added = ", ".join(self._name_of(n) for n in sorted(options.votes.keys() - e.options.votes.keys()))
        advice = f" (add {added} one at a time, with one vote each, starting each before the next)" if added else ""
        return f"{needed} of {value} votes would be needed, but {total} are present: quorum would be lost{advice}"

    def reconfigure(self, options: QuorumOptions, now: float, late: bool = False) -> None:
        """Apply the new quorum options that can change at runtime. They must have passed `check`.

        If this node's votes or the expected votes change, the new values are multicast to the other members.

        late: True if the other members already run this configuration. Their reports then determine which nodes have
              joined and which values an operator has set.
        """
        e = self._electorate
        votes = options.votes.get(self.me, e.own.votes)
        votes_differ = votes != e.options.votes.get(self.me, e.own.votes)
        value = e.configure(options, late)
        if late:
            value = 0
        # Members apply a new T_excl at different times. Until all have reported it, the shorter value is safe.
        self._lease.t_excl = min(self._lease.t_excl, options.t_excl)
        if not options.device:
            e.device, self._device_due = Device(), False
            self._timers.cancel("device")
        e.recount()
        if value or votes_differ:
            self._multicast(Configured(value, votes if votes_differ else e.own.votes))
        self._update_verdict(now)

    # -- lease and timers ------------------------------------------------------------------------------------

    def beat(self, peers: Sequence[NodeId], sent_at: float, now: float) -> bool:
        """Record that `peers` have answered a message that this node sent in the current ring at time `sent_at`.

        Return True if this may have postponed next_timeout().
        """
        for peer in peers:
            if peer == self.me or peer not in self._members:
                continue
            self._lease.beat(peer, sent_at)
            if self._syncing:
                self._carried.beat(peer, sent_at)
            if not self._reported.quorate and self._electorate.quorate:
                self._update_verdict(now)
        if self._syncing:
            return self._renew_carried(now)
        if not self._reported.quorate or now < self._until - self._lease.length / 2:
            return False
        # updated early enough that the old end causes no unnecessary timeout
        self._until = max(self._until, self._lease.ends_at(now))
        return True

    def accepts_promise(self, ring_id: RingId, now: float) -> bool:
        """Return True if this node's verdict is quorate and for that ring, and can last without the device's vote."""
        lease = self._carried if self._syncing else self._lease
        return self.quorate(now) and ring_id == self._reported.ring_id and lease.can_last_by_votes

    def on_promise(self, peer: NodeId, ring_id: RingId, sent_at: float, now: float) -> None:
        """Renew the lease with the answer of a member of `ring_id` that has given up its own verdict.

        The peer has promised to form no ring without this node for T_excl (clusterd/node/lame_duck.py).

        sent_at: when this node asked for the promise.
        """
        if not self.accepts_promise(ring_id, now):
            return
        if self._syncing:
            self._carried.beat(peer, sent_at)
            self._until = max(self._until, min(self._carried.ends_at(now), now + self._carried.length))
        else:
            self.beat((peer,), sent_at, now)

    def needs_device(self, members: Collection[NodeId]) -> bool:
        """Return True if a ring of `members` would have too few votes without the quorum device."""
        return not self._electorate.suffice_alone(members)

    @property
    def reported_quorate(self) -> bool:
        """True if the last Verdict event is quorate."""
        return self._reported.quorate

    def quorate(self, now: float) -> bool:
        """Return True if this node is quorate and its quorum lease has not expired."""
        return self._reported.quorate and now < self.lease_until(now)

    def has_ring_lease(self, now: float) -> bool:
        """Return True if all members have answered so recently that they must still be in this ring.

        The result does not depend on quorum.
        """
        return self._lease.all_answer((node for node in self._members if node != self.me), now)

    def would_be_quorate(self, votes: int) -> bool:
        """Return True if `votes`, plus any votes that the quorum device casts, would currently be enough for quorum."""
        e = self._electorate
        return votes + e.cast_votes >= e.quorum

    def lease_until(self, now: float) -> float:
        """Return when the current lease ends if no further answers arrive.

        Return minus infinity if there is no lease, and infinity if no other node is needed.
        """
        if not self._reported.quorate:
            return -math.inf
        return self._until if self._syncing else max(self._until, self._lease.ends_at(now))

    def lease_left(self, now: float) -> float:
        """Return the remaining time of the quorum lease, in seconds: 0.0 if not quorate, at most 0.8 * t_excl."""
        return min(max(self.lease_until(now) - now, 0.0), self._lease.length)

    def next_timeout(self) -> float | None:
        # Votes can count without a lease: because of an external device, or until the timer for the ring expires.
        due = self._reported.quorate or (self._reported.by_votes and self._timers.get("ring") is None)
        return sooner(self._timers.next(), self._until if due and self._until < math.inf else None)

    def handle_timeout(self, now: float) -> None:
        self._log.now = self._verdict_log.now = now
        for name in self._timers.expired(now):
            if name == "window":
                self._electorate.on_window_end()
            elif name == "ring":
                self._on_ring_lost(now)
            else:
                self._device_lost(now)
        if self._syncing and now >= self._until:
            if self._reported.quorate:
                verdict = self._verdict(False, "lease expired during a membership change")
                self._report(replace(verdict, by_votes=self._reported.by_votes), -math.inf)
            self._watch_ring(True, now)
        self._update_verdict(now)

    # -- output ----------------------------------------------------------------------------------------------

    @property
    def rows(self) -> Mapping[NodeId, Row]:
        """The vote table: a row for each node that has been a member since the daemon started, even if absent now."""
        return self._electorate.rows

    def next_event(self) -> Multicast | Verdict | SaveState | None:
        return self.events.popleft() if self.events else None

    def forecast(self, numbers: Mapping[NodeId, Numbers]) -> QuorumForecast:
        """Return a forecast that predicts whether quorum survives member failures. This node must be in a ring.

        numbers: the expected votes and quorum threshold of each other member.
        """
        e = self._electorate
        numbers = {**numbers, self.me: Numbers(e.own.expected, e.quorum)}
        standing = ClusterState(e.present, e.own.expected, e.quorum, e.quorate, e.device_casts, numbers=numbers)
        return QuorumForecast(e.options, standing, self._name_of, e)

    def status(self) -> QuorumStatus:
        e = self._electorate
        name = e.device.name or next((name for _, name in sorted(e.device_names.items())), "")
        return QuorumStatus(
            self._reported,
            e.present,
            e.waiting,
            e.newcomer,
            name,
            e.device_votes,
            e.device.alive,
            e.device.cast,
            e.device_casts,
            {node: e.rows[node].flags for node in e.present},
        )

    # -- implementation --------------------------------------------------------------------------------------

    def _in_a_ring(self) -> Electorate:
        if not self._members:
            raise Refused(f"{reasons.NOT_IN_A_RING}: try again")
        return self._electorate

    def _own_info(self, leaving: bool = False) -> NodeInfo:
        return replace(self._electorate.node_info(leaving), device_ring=self._ring)

    def _without_old_vote(self, info: NodeInfo) -> NodeInfo:
        """Return `info`, with the DEVICE_SHARED flag cleared if the device's vote was for another ring.

        A report can be outdated in this way if it was queued in one ring and sent in the next.
        """
        return info if info.device_ring == self._ring else replace(info, flags=info.flags & ~Flag.DEVICE_SHARED)

    def _multicast(self, message: NodeInfo | SetExpected | SetVotes | CancelWait | Configured) -> None:
        self.events.append(Multicast(encode(message)))

    def _watch_ring(self, lapsed: bool, now: float) -> None:
        """Start or cancel the timer that clears `Verdict.by_votes` some time after the quorum lease has expired.

        If this node was paused, the timer starts only when the node resumes.

        lapsed: True if the lease has expired.
        """
        if not lapsed or not self._reported.by_votes:
            self._timers.cancel("ring")
        elif self._timers.get("ring") is None:
            self._timers.set("ring", now + LOST_RING * self._electorate.options.t_excl)

    def _on_ring_lost(self, now: float) -> None:
        if self._syncing and self._device_due:  # the new ring has formed, and only the device's vote is missing
            self._watch_ring(True, now)
            return
        self._ring_lost = True
        if self._syncing:  # otherwise, the caller updates the verdict
            verdict = replace(self._reported, by_votes=False, ring_active=False)
            self._report(replace(verdict, ring_id=self._ring, members=self._members), -math.inf)

    def _device_lost(self, now: float) -> None:
        e = self._electorate
        self._device_due = False
        if not e.device.alive:
            return
        self._log.warning(f"lost contact with quorum device {e.device.name}")
        e.device = replace(e.device, alive=False, cast=False)
        self._device_changed(now)

    def _device_changed(self, now: float) -> None:
        """Recount the votes immediately after a change in the quorum device's state, and notify the other members."""
        self._electorate.recount()
        if self._members:
            self._multicast(self._own_info())
        self._update_verdict(now)

    def _update_verdict(self, now: float, always: bool = False) -> None:
        """Recalculate the quorum verdict, and report it if it has changed or `always` is set.

        Nothing is reported until the synchronization barrier has passed.
        """
        self._log.now = self._verdict_log.now = now
        self._save()
        if self._syncing or not self._members:
            return
        e = self._electorate
        others = {node: votes for node, votes in e.present.items() if node != self.me}
        self.device_voter = self.me if e.device.cast else e.shared_by
        device_until = None
        if e.device_casts or e.rule is Rule.MASTER:  # another member reports the end of its vote
            device_until = self._cast_until if e.device.cast and not e.shared_by else math.inf
        self._lease.set_requirement(e.own.votes, others, e.quorum, e.by_special_rule, device_until)
        until = self._lease.ends_at(now) if e.quorate else -math.inf
        lapsed = e.quorate and now >= until
        if lapsed:
            verdict = self._verdict(False, reasons.lease_reason(self._lease, self._ring, self._name_of, now))
        else:
            self._ring_lost = self._ring_lost and not e.quorate
            if e.quorate and e.device.external and not e.suffice_alone(e.members):
                verdict = self._verdict(False, reasons.EXTERNAL_VOTE)
            else:
                reason = reasons.votes_reason(e, self._device_due, self._name_of)
                verdict = self._verdict(e.quorate, reason, e.rule is Rule.ABSTAINING and not e.options.forced)
        self._until = until
        # If only the time since the silent nodes' last answer has changed, another report is unnecessary.
        still_lapsed = e.quorate and not verdict.quorate and not self._reported.quorate
        last = self._reported
        news = replace(verdict, reason=last.reason, gives_way=last.gives_way) if still_lapsed else verdict
        if always or news != self._reported:
            self._report(verdict, until)
        self._watch_ring(lapsed, now)

    def _verdict(self, quorate: bool, reason: str, gives_way: bool = False) -> Verdict:
        e = self._electorate
        return Verdict(
            quorate,
            self._ring,
            self._members,
            e.own.expected,
            e.most_expected,
            e.total,
            e.quorum,
            reasons.flags(e, quorate),
            reason,
            e.quorate and not self._ring_lost and not e.options.forced,
            not self._syncing,
            gives_way,
        )

    def _report(self, verdict: Verdict, until: float, is_leaving: bool = False) -> None:
        if verdict.quorate != self._reported.quorate:
            log = self._verdict_log.info if verdict.quorate else self._verdict_log.warning
            if is_leaving:  # the loss of quorum is expected
                log = self._verdict_log.debug
            log(f"{'quorate' if verdict.quorate else 'not quorate'}: {verdict.reason}")
        self._reported, self._until = verdict, until
        self.events.append(verdict)

    def _save(self) -> None:
        if self._electorate.saved != self._saved:
            self._saved = self._electorate.saved
            self.events.append(SaveState(self._saved))
