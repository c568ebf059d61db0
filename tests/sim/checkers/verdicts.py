"""Checks every number and verdict of every node against votequorum's rules (Q2).

An independent model (tests/quorum/model.py) follows each process and receives the same input: configurations, reports
at the barrier, ordered messages, the device, new settings and time. After each input, the process and its model must
agree. A node's report must be that of its model, so no node can mislead the models of the others.

Each lease is also calculated a second time, in a simpler way (Q4). All members of a ring must have received the same
reports (Q3), so they agree unless an option makes the verdict depend on a node's history.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from math import inf
from typing import Any

from quorum.events import SavedState, SaveState
from quorum.messages import CancelWait, Configured, Flag, Message, NodeInfo, SetExpected, SetVotes, decode
from quorum.options import QuorumOptions
from quorum.votequorum import QuorumStatus, Votequorum
from tests.quorum.model import Info, ModelNode
from tests.sim.history import Violation
from tests.sim.replaced_methods import replace_method
from transport.errors import WireError
from transport.events import ConfigurationChange
from transport.ids import NO_RING, NodeId, RingId
from transport.service import Multicast

SHARE = 0.8  # of T_excl: the length of a lease (docs/reference/guarantees.md, Q4)
SLIVER = 1e-6  # seconds around the end of a lease in which either answer is right, because of rounding

Numbers = tuple[int, int, int, int, bool]  # expected, highest expected, total, quorum, quorate by votes or by a rule


@dataclass(slots=True)
class Verdicts:
    """The checks of one run.

    now:      returns the true virtual time.
    alike:    no option lets members of one ring count differently.
    by_list:  neither an option nor an operator changes the votes that the configuration requires.
    judged:   comparisons of a node with its model.
    barriers: rings whose members were compared with each other.
    """

    now: Callable[[], float]
    alike: bool = False
    by_list: bool = False
    judged: int = 0
    barriers: int = 0
    _words: dict[RingId, tuple[NodeId, dict[NodeId, bytes], frozenset[NodeId]]] = field(default_factory=dict)
    _numbers: dict[RingId, tuple[NodeId, Numbers]] = field(default_factory=dict)

    def follow(self, me: NodeId, service: Votequorum, options: QuorumOptions, saved: SavedState) -> Follower:
        """Start checking a service that was just created from `options` and `saved`."""
        return Follower(self, me, service, options, saved)

    def check_reports(self, node: NodeId, ring: RingId, states: dict[NodeId, bytes], newest: frozenset[NodeId]) -> None:
        """Check that all members passed the barrier of `ring` with the same reports."""
        other, theirs, newest_there = self._words.setdefault(ring, (node, states, newest))
        if other == node:
            return
        self.barriers += 1
        if (theirs, newest_there) != (states, newest):
            differ = sorted(n for n in {*theirs, *states} if theirs.get(n) != states.get(n))
            text = f"nodes {other} and {node} passed the barrier of ring {ring} with different reports of {differ}"
            raise Violation(self.now(), "Q3", text)

    def check_numbers(self, node: NodeId, ring: RingId, numbers: Numbers) -> None:
        """Check that all members have the same numbers after the barrier of `ring`."""
        if not self.alike:
            return
        other, theirs = self._numbers.setdefault(ring, (node, numbers))
        if theirs != numbers:
            text = f"members {other} and {node} of ring {ring} count differently (expected, highest, total, quorum, "
            raise Violation(self.now(), "Q3", f"{text}quorate): {theirs} and {numbers}")


@dataclass(slots=True)
class _OldVerdict:
    """The support for the verdict of the last ring that passed its barrier.

    votes: those of the other members.
    lacks: how many of them it needs.
    """

    votes: dict[NodeId, int] = field(default_factory=dict)
    lacks: int = 0
    beats: dict[NodeId, float] = field(default_factory=dict)
    t_excl: float = 0.0

    def answered_until(self) -> float:
        """Return the end of the lease by the nodes' votes alone."""
        beats = self.beats
        good = [at for at in beats.values() if self._votes_since(at) >= self.lacks]
        return max(good, default=-inf) + SHARE * self.t_excl

    def _votes_since(self, at: float) -> int:
        return sum(votes for node, votes in self.votes.items() if self.beats.get(node, -inf) >= at)


class Follower:
    """Runs the model beside one process, and compares the two."""

    def __init__(
        self, run: Verdicts, me: NodeId, service: Votequorum, options: QuorumOptions, saved: SavedState
    ) -> None:
        self.me = me
        self._run = run
        self._view, self._answers = service.status, service.quorate
        self.model = ModelNode(me, options, saved.highest_expected, saved.newcomer, saved.lost)
        self._t_excl = options.t_excl
        self._beats: dict[NodeId, float] = {}
        self._ring = NO_RING
        self._syncing = False
        self._was_told = False  # the last verdict before the current barrier
        self._until = -inf  # the end of its lease
        self._old = _OldVerdict()
        self._renewable_until = -inf  # answers of the new ring to later messages do not renew it
        self._gone = False  # the node left cleanly
        self._window = self._device = inf  # the times when these timers expire
        self._device_due = False
        self._now = -inf
        self._multicasts: deque[Message] = deque()
        self._saves: deque[SavedState] = deque()
        self._saved = saved
        self._note_save()
        self._service = service
        self._tap(service)
        self._compare()

    # -- intercepted calls -----------------------------------------------------------------------------------

    def _tap(self, service: Votequorum) -> None:
        mirrors: dict[str, Callable[..., None]] = {
            "on_configuration": self._on_configuration,
            "sync_activate": self._sync_activate,
            "limit_exclusion": self._limit_exclusion,
            "set_exclusion": self._set_exclusion,
            "receive": self._receive,
            "set_device": self._set_device,
            "reconfigure": self._reconfigure,
            "handle_timeout": self._handle_timeout,
            "set_expected": self._set_expected,
            "set_votes": lambda node, value: self._multicasts.append(SetVotes(node, value)),
            "cancel_wait_for_all": lambda: self._multicasts.append(CancelWait()),
            "on_removal": self._removed,
            "set_abstaining": self._abstain,
            "prepare_leave": self._leave,
            "on_leave": self._left,
            "on_promise": self._on_promise,
        }
        for name, mirror in mirrors.items():
            self._replace(service, name, mirror)

        def tapped_beat(peers: Sequence[NodeId], sent_at: float, now: float) -> object:
            for peer in peers:
                if sent_at > self._beats.get(peer, -inf):
                    self._beats[peer] = sent_at
                if self._syncing:
                    self._old.beats[peer] = max(sent_at, self._old.beats.get(peer, -inf))
            self._now = now
            self._renew_old_verdict(now)
            return beat(peers, sent_at, now)

        def tapped_event() -> object:
            event = next_event()
            if event is not None:
                self._out(event)
            return event

        def tapped_state() -> bytes:
            state: bytes = sync_state()
            self._check_sent(decode(state), self._message(self.model.info()))
            return state

        beat = replace_method(service, "beat", tapped_beat)
        next_event = replace_method(service, "next_event", tapped_event)
        sync_state = replace_method(service, "sync_state", tapped_state)

    def _replace(self, service: Votequorum, name: str, mirror: Callable[..., None]) -> None:
        def tapped(*arguments: Any, **named: Any) -> Any:
            result = original(*arguments, **named)  # a refused request raises and changes nothing
            mirror(*arguments, **named)
            if name != "on_configuration":
                self._note_save()
            self._compare()
            return result

        original = replace_method(service, name, tapped)

    def _out(self, event: object) -> None:
        if isinstance(event, Multicast):
            wanted = self._multicasts.popleft() if self._multicasts else None
            self._check_sent(decode(event.payload), wanted)
        elif isinstance(event, SaveState):
            wanted_state = self._saves.popleft() if self._saves else None
            if event.state != wanted_state:
                self._fail("Q2", f"saves {event.state}, expected {wanted_state}")
        else:
            self._compare()

    def _note_save(self) -> None:
        now = SavedState(self.model.tracked, self.model.newcomer)
        if now != self._saved:
            self._saved = now
            self._saves.append(now)

    def _check_sent(self, sent: Message, wanted: Message | None) -> None:
        if sent != wanted:
            self._fail("Q2", f"sends {sent}, expected {wanted}")

    # -- the same events for the model -----------------------------------------------------------------------

    def _at(self, now: float) -> None:
        """Set the time of an input. Fails if a timer expired earlier and the node did not handle it."""
        if not self._gone and now > min(self._window, self._device) + SLIVER:
            which = "last_man_standing" if self._window < self._device else "quorum device"
            self._fail("Q2", f"did not handle the timeout of {which}")
        self._now = now

    def _on_configuration(self, change: ConfigurationChange, now: float) -> None:
        self._at(now)
        if not self._syncing:
            self._was_told = self.model.quorate and now < self.lease_until(now)
            # The arbiter may now give its vote to another ring, so only members support the old verdict.
            self._until = min(self.lease_until(now, device=False), now + SHARE * self._t_excl)
            table = self.model.table
            others = {n: table[n].votes for n in self.model.members if n != self.me and n in table}
            self._old = _OldVerdict(others, self.model.quorum - table[self.me].votes, dict(self._beats), self._t_excl)
        self._old.t_excl = min(self._old.t_excl, change.exclusion)
        options = self.model.options
        present = sum(options.votes.get(n, 0) for n in change.members)
        is_majority = 2 * present > sum(options.votes.values()) + options.votes_of_device
        if is_majority and {*self._old.votes} <= {*change.members}:
            self._until = max(self._until, change.answered_at + SHARE * change.exclusion)
        self._renewable_until = now + SHARE * self._old.t_excl if is_majority else -inf
        self._syncing, self._ring = True, change.ring_id
        self._beats.clear()
        pending, self.model.timer = self.model.timer, False
        self.model.sync_init(change.members)
        self._t_excl = min(self.model.options.t_excl, change.exclusion or inf)
        if self.model.timer:  # it restarts only where the rules require it; otherwise it continues
            self._window = now + self.model.options.last_man_standing_window
        self.model.timer |= pending
        known, listed = self.model.table, self.model.options.votes
        votes = sum(known[n].votes if n in known else listed.get(n, 0) for n in change.members)
        self._device_due = self.model.alive and votes < self.model.quorum
        if self._device_due:
            self._device = now + self.model.options.device_sync_timeout

    def _renew_old_verdict(self, now: float) -> None:
        """Extend the old verdict by the answers of a new ring with a majority, which every quorum would overlap."""
        if self._syncing and now < self._until + SLIVER:
            answers = [self._beats.get(node, -inf) for node in self.model.members if node != self.me]
            self._until = max(self._until, min([self._renewable_until, now, *answers]) + SHARE * self._old.t_excl)

    def _on_promise(self, peer: NodeId, ring_id: RingId, sent_at: float, now: float) -> None:
        """Extend the old verdict. Outside a barrier, the service passes the promise to its `beat`."""
        self._now = now
        if self._syncing and now < self._until:
            self._old.beats[peer] = max(sent_at, self._old.beats.get(peer, -inf))
            self._until = max(self._until, self._old.answered_until())

    def _limit_exclusion(self, t_excl: float, now: float) -> None:
        self._t_excl = min(self.model.options.t_excl, t_excl)

    def _set_exclusion(self, t_excl: float, now: float) -> None:
        self._at(now)
        self.model.options = replace(self.model.options, t_excl=t_excl)
        self._t_excl = min(self._t_excl, t_excl)

    def _sync_activate(self, states: dict[NodeId, bytes], now: float) -> None:
        newest, ahead = self._service.newest, self._service.ahead
        self._at(now)
        self._run.check_reports(self.me, self._ring, dict(states), frozenset(newest))
        infos = {}
        for node in self.model.members:
            try:
                message = decode(states.get(node, b""))
            except WireError:
                message = NodeInfo(0, 0, Flag.NONE)
            infos[node] = self._info(message if isinstance(message, NodeInfo) else NodeInfo(0, 0, Flag.NONE))
        if self.model.activate(infos, newest, ahead):
            self._multicasts.append(self._message(self.model.info()))
        self._syncing = False
        # A node that is ahead counts by its own configuration. One that abstains is not quorate, whatever it counts.
        if not ahead and not self.model.abstaining:
            self._run.check_numbers(self.me, self._ring, self.model.numbers())

    def _receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        self._at(now)
        model = self.model
        try:
            message = decode(payload)
        except WireError:
            return
        if sender not in model.members or self._gone:
            return
        match message:
            case NodeInfo():
                model.nodeinfo(sender, self._info(message))
                model.recalculate(False)
            case SetExpected():
                model.set_expected(message.value)
            case SetVotes():
                if message.node in model.table:
                    model.set_votes(message.node, message.value)
            case Configured():
                if sender in model.table:
                    model.set_votes(sender, message.votes)
                if message.value:
                    model.set_expected(message.value, configured=True)
            case CancelWait():
                model.cancel_wait()

    def _set_expected(self, value: int, for_good: bool = False) -> None:
        table = self.model.table
        has_voters = any(entry.member and entry.votes for entry in table.values())
        votes = table[self.me].votes if has_voters else 1  # a recovery of sleepers alone gives this node a vote
        self._multicasts.append(Configured(value, votes) if for_good else SetExpected(value))

    def _set_device(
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
        assert not external, "the simulator has no corosync-qdevice"
        self._at(now)
        alive = alive and registered
        if ring_id == self._ring or not alive:
            self._device_due = False
        if not alive:
            self._device = inf
        elif not self._device_due:
            self._device = now + self.model.options.device_timeout if valid_until is None else valid_until
        if self.model.device(registered, alive, cast, master_wins, name, shared):
            self._report_device()

    def _report_device(self) -> None:
        if self.model.members and not self._gone:
            self._multicasts.append(self._message(self.model.info()))

    def _reconfigure(self, options: QuorumOptions, now: float, late: bool = False) -> None:
        self._at(now)
        configured = self.model.configure(options, late)
        self._t_excl = min(self._t_excl, options.t_excl)
        if not options.device:
            self._device, self._device_due = inf, False
        if configured is not None:
            self._multicasts.append(Configured(*configured))
        if late and self._run.by_list and self.model.members and not self._syncing:  # otherwise no verdict follows
            self._check_threshold(options)

    def _check_threshold(self, options: QuorumOptions) -> None:
        """Check, without the model, that a node which has caught up needs at most a majority of the listed votes."""
        listed = max(options.expected_votes, sum(options.votes.values()) + options.votes_of_device)
        needed = self._view().verdict.quorum
        if needed > listed // 2 + 1:
            self._fail("L1", f"needs {needed} votes, although its new configuration lists only {listed}")

    def _handle_timeout(self, now: float) -> None:
        self._now = now
        if now >= self._window:
            self._window = inf
            self.model.window()
        if now >= self._device:
            self._device, self._device_due = inf, False
            if self.model.device_lost():
                self._report_device()

    def _removed(self, now: float) -> None:
        self._at(now)
        self.model.removed()

    def _abstain(self, abstaining: bool, now: float) -> None:
        self._at(now)
        self.model.abstain(abstaining)
        self._was_told = self._was_told and not abstaining

    def _leave(self) -> None:
        if self.model.options.allow_downscale and self.model.members:
            self._multicasts.append(self._message(self.model.info(leaving=True)))

    def _left(self) -> None:
        self._gone = True

    # -- comparison ------------------------------------------------------------------------------------------

    def lease_until(self, now: float, device: bool = True) -> float:
        """Return the end of the model's lease: 0.8 of T_excl after the latest time since which enough members have
        answered. If the verdict relies on the device, all members must have answered, and its vote must be valid.

        All times of answers are tried.
        """
        model, shared = self.model, self.model.has_shared_vote()
        everyone = {n for n in model.in_state_member() if n != self.me}
        until = self._answered_until(now, lambda answered: answered >= everyone)
        if model.cast or shared or not (model.by_votes or model.options.auto_tie_breaker):
            valid = self._device if model.cast and not shared else inf
            until = min(until, valid if device else -inf)
        elif model.by_votes:
            until = -inf
        return max(until, self._lease_by_votes(now)) if model.by_votes else until

    def _lease_by_votes(self, now: float) -> float:
        model = self.model
        votes = {n: model.table[n].votes for n in model.in_state_member() if n != self.me}
        own = model.table[self.me].votes
        return self._answered_until(now, lambda answered: own + sum(votes[n] for n in answered) >= model.quorum)

    def _answered_until(self, now: float, keep_it: Callable[[set[NodeId]], bool]) -> float:
        """Return the end of a lease for which `keep_it` must be true of the members that have answered."""
        if keep_it(set()):
            return inf
        others = {n for n in self.model.in_state_member() if n != self.me}
        beats = {n: at for n, at in self._beats.items() if n in others}
        good = [at for at in beats.values() if keep_it({n for n, other in beats.items() if other >= at})]
        return min(max(good), now) + SHARE * self._t_excl if good else -inf

    def _compare(self) -> None:
        run, model, view, now = self._run, self.model, self._view(), self._now
        run.judged += 1
        verdict = view.verdict
        if self._gone or not model.members:
            if verdict.quorate:
                self._fail("Q2", "reports quorate outside any ring")
            return
        if self._syncing:
            # The old verdict ends by a timer that is already due; a query is answered by the lease.
            if self._answers(now) and (not self._was_told or self._until < now - SLIVER):
                self._fail("Q4", "reports quorate before the barrier, after the lease of the previous ring ended")
            return
        wanted = model.numbers()
        found = (verdict.expected, verdict.highest_expected, verdict.total, verdict.quorum, wanted[4])
        if found != wanted:
            self._fail("Q2", f"has {found[:4]} (expected, highest, total, quorum), expected {wanted[:4]}")
        self._check_members(view)
        until = self.lease_until(now)
        if verdict.quorate and not model.quorate:
            self._fail("Q2", f"reports quorate ({verdict.reason}), but is not: {wanted[:4]}")
        if verdict.quorate and until < now - SLIVER:
            self._fail("Q4", f"reports quorate {now - until:.3f} s after its lease ended ({verdict.reason})")
        if not verdict.quorate and model.quorate and until > now + SLIVER:
            self._fail("Q2", f"reports not quorate ({verdict.reason}), but is: {wanted[:4]}")

    def _check_members(self, view: QuorumStatus) -> None:
        model = self.model
        votes = {n: model.table[n].votes for n in model.in_state_member()}
        actual = (view.verdict.members, view.verdict.ring_id, view.votes, view.waiting_for_all, view.newcomer)
        wanted = (model.members, self._ring, votes, model.wfa, model.newcomer)
        if actual != wanted:
            self._fail("Q2", f"has (members, ring, votes, waits for all, newcomer) {actual}, expected {wanted}")
        device = (view.device_votes, view.device_alive, view.device_casts)
        if device != (model.device_votes, model.alive, model.cast):
            by_rule = (model.device_votes, model.alive, model.cast)
            self._fail("Q2", f"has device (votes, alive, cast) {device}, expected {by_rule}")

    def _fail(self, promise: str, text: str) -> None:
        where = f"node {self.me} in ring {self._ring} of {self.model.members}"
        raise Violation(self._run.now(), promise, f"{where} {text}")

    def _message(self, info: Info) -> NodeInfo:
        bits = (
            (info.quorate, Flag.QUORATE),
            (info.leaving, Flag.LEAVING),
            (info.wfa, Flag.WAITING),
            (info.first, Flag.FIRST),
            (info.registered, Flag.DEVICE_REGISTERED),
            (info.alive, Flag.DEVICE_ALIVE),
            (info.cast, Flag.DEVICE_CAST),
            (info.master, Flag.MASTER_WINS),
            (info.shared, Flag.DEVICE_SHARED),
        )
        flags = Flag(sum(flag for is_set, flag in bits if is_set))
        ring = self._ring if info.shared else NO_RING
        return NodeInfo(info.votes, info.expected, flags, info.newcomer, info.device_votes, info.device_name, ring)

    def _info(self, message: NodeInfo) -> Info:
        """Return a report for the model. A shared vote for another ring does not count."""
        shared = bool(message.flags & Flag.DEVICE_SHARED) and message.device_ring == self._ring
        return replace(_info(message), shared=shared)


def _info(message: NodeInfo) -> Info:
    flags = message.flags
    return Info(
        message.votes,
        message.expected,
        quorate=bool(flags & Flag.QUORATE),
        wfa=bool(flags & Flag.WAITING),
        first=bool(flags & Flag.FIRST),
        leaving=bool(flags & Flag.LEAVING),
        registered=bool(flags & Flag.DEVICE_REGISTERED),
        alive=bool(flags & Flag.DEVICE_ALIVE),
        cast=bool(flags & Flag.DEVICE_CAST),
        master=bool(flags & Flag.MASTER_WINS),
        newcomer=message.newcomer,
        device_votes=message.device_votes,
        device_name=message.device_name,
    )
