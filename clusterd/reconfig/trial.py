"""Rolls back a configuration change unless all members confirm it in time.

A new configuration becomes active immediately (agreement.py), and its trial period begins. Each member checks that all
previous members are back, and that all new links and all previously working links are up.

1. Once this has been true for STEADY seconds, the member confirms the change by sending FINE.
2. When all members have sent FINE, each member records that fact on disk and then sends AGREED.
3. When all members have sent AGREED, the change is *kept*: it becomes permanent.

If a FINE is still missing at the deadline, one member proposes the previous text under a new version number. The
members vote on this rollback as on any other change.

A change cannot be both kept and rolled back. A node keeps it only after all members of a quorate ring have written the
record of step 2. If a member's disk fails, the other members' records suffice, provided that these members have quorum
on their own. Every later quorate ring therefore contains a node with such a record, and keeps the change too. A
rollback is proposed only after the deadline, when nodes no longer send FINE, and only in a ring without such a record.
Votes on the rollback are counted according to the active configuration. A trial thus adds no new way to activate a
configuration, and no way for two partitions to be quorate. quorum/overlap.py checks both the change and its rollback.

The new configuration may prevent the nodes from reaching each other. After the deadline, a node without quorum
therefore alternates between the previous links and the new links until it has quorum (`SwitchLinks`). A switch changes
only the node's addresses. The intervals are measured from the deadline, so all nodes switch at the same time.

Trials use the message kinds WORD and TRIAL on the configuration channel (docs/internals/wire-protocol.md). This is a
core as described in transport/core.py.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, replace

from clusterd.records.prepared import MAX_TEXT
from clusterd.records.trial_record import NAME, NOTHING, TrialRecord, TrialState, read_members
from transport.codec import Reader, Writer
from transport.core import earliest
from transport.errors import WireError
from transport.events import Persist
from transport.ids import LinkId, NodeId
from transport.service import Multicast

STEADY = 2.0
"""Seconds for which all members and links must be up without interruption before a node sends FINE."""
REPORT_INTERVAL = 1.0
"""Seconds between two reports about what is missing. Proposals to roll back are twice as far apart."""
QUORUM_TIMEOUT = 2.0
"""Seconds without quorum before a node switches its links. A membership change takes less time."""
DISK_TIMEOUT = 3.0
"""Seconds after which a member that has not sent AGREED counts as having a failed disk."""
PREVIOUS_TURN, PRESENT_TURN = 12.0, 4.0
"""Seconds for which the previous text's links are used, and then those of the active text."""
WORD, TRIAL = 6, 7
KINDS = (WORD, TRIAL)
"""The kinds of messages on the configuration channel that belong to trials."""
_VERSION = 1
_MISSING, _FINE, _AGREED, _KEPT = 0, 1, 2, 3
_MAX_REASONS, _MAX_REASON = 8, 128
_SHORT = 8
_RECEIPTS = -(1 << 40)  # agreement.py counts its own receipts down from 0

Path = tuple[NodeId, LinkId]


@dataclass(frozen=True, slots=True)
class SwitchLinks:
    """A request to switch to the previous configuration's links, or back to those of the active configuration."""

    previous: bool


@dataclass(frozen=True, slots=True)
class ProposeRollback:
    """A request to propose a rollback to the previous configuration."""


@dataclass(frozen=True, slots=True)
class ChangeKept:
    """Reports that all members have confirmed the change."""


TrialEvent = Multicast | Persist | SwitchLinks | ProposeRollback | ChangeKept


class Trial:
    """Tracks the trial of the active configuration, if there is one."""

    def __init__(
        self,
        me: NodeId,
        name_of: Callable[[NodeId], str],
        votes: Callable[[], Mapping[NodeId, int]],
        record: TrialRecord,
        of: bytes,
        date: Callable[[], int],
    ) -> None:
        """Restore the trial from its saved state.

        votes:  returns each node's votes in the active configuration, by node id.
        record: the trial state that was saved before the daemon restarted.
        of:     the SHA-256 of the active configuration's text.
        date:   returns the Unix time in seconds.
        """
        self._me = me
        self._name_of = name_of
        self._votes = votes
        self._date = date
        self.record = record if record.of == of else NOTHING
        self._of = of
        self._next = NOTHING  # trial of a text that is not yet active here
        self.deadline = 0.0
        self._next_deadline = 0.0
        self._steady = STEADY
        self._members: tuple[NodeId, ...] = ()
        self._ring_seq = 0
        self._participants: Set[NodeId] = frozenset()  # members that take part; none before the barrier passes
        self._reports: dict[NodeId, tuple[int, tuple[str, ...]]] = {}
        self._last_report: tuple[int, tuple[str, ...]] | None = None
        self._up: Set[Path] = frozenset()
        self._fine_since: float | None = None
        self._report_at = 0.0
        self._back_at: float | None = None
        self._disks_due: float | None = None  # when to check for members that have not sent AGREED
        self._unstored: tuple[NodeId, ...] = ()  # those members, at the last check
        self._quorate = False
        self._lost_at = 0.0  # when quorum was lost
        self._writing = 0  # receipt of a state that must be on disk before it is sent
        self._receipt = _RECEIPTS
        self.on_previous_links = False
        """True while this node uses the links of the previous text."""
        self.failed: tuple[str, ...] = ()
        """The reasons why the change was still unconfirmed at the deadline."""
        self._due: float | None = None
        self.events: deque[TrialEvent] = deque()
        self.malformed = 0

    @property
    def is_open(self) -> bool:
        """True if the active configuration is on trial."""
        return self.record.state in (TrialState.OPEN, TrialState.AGREED)

    @property
    def waits_for_disk(self) -> bool:
        """True if all members have confirmed the change, but some member cannot record that on disk.

        The change can no longer be rolled back in this state.
        """
        return self.record.state is TrialState.AGREED and bool(self._unstored)

    def resume(self, steady: float, now: float) -> None:
        """Resume the trial that was in progress before the daemon restarted, if there was one."""
        self._steady = steady
        self.deadline = now + max(0, min(self.record.until - self._date(), self.record.window))
        self._lost_at = now
        self._advance(now)

    def start(
        self, previous: bytes, window: int, members: tuple[NodeId, ...], wanted: Set[Path], steady: float, now: float
    ) -> None:
        """Start the trial of the configuration that has just become active.

        previous: the configuration text to roll back to.
        window:   seconds until the deadline.
        members:  the nodes that have agreed to the change.
        wanted:   the network paths that must be up on this node.
        steady:   seconds for which all these members and paths must stay up before this node confirms the change.
        """
        self._steady = steady
        self._participants = frozenset(members)  # they all have agreed to this text, whatever they used before
        self.deadline, self._report_at = now + window, now + REPORT_INTERVAL
        until = self._date() + window
        self._store(TrialRecord(self._of, TrialState.OPEN, until, window, members, tuple(sorted(wanted)), previous))
        self._advance(now)

    def on_text_active(self, of: bytes, now: float) -> None:
        """End the current trial, because another configuration has become active.

        of: the SHA-256 of the new configuration's text.
        """
        self._of, self.on_previous_links, coming = of, False, self._next
        self._next = NOTHING
        if coming.of == of:
            self.deadline = self._next_deadline
            self._store(coming)
        elif self.record.of != of and self.record != NOTHING:
            self._store(NOTHING)
        self._advance(now)

    # -- the ring --------------------------------------------------------------------------------------------

    def on_ring(self, members: tuple[NodeId, ...], ring_seq: int, now: float) -> None:
        """Start collecting confirmations again in a new ring. Messages from the previous ring no longer count."""
        self._members, self._ring_seq, self._participants = members, ring_seq, frozenset()
        self._reports.clear()
        self._last_report = self._back_at = None
        self._report_at = now + REPORT_INTERVAL
        self._advance(now)

    def on_synchronized(self, states: Mapping[NodeId, TrialState], running: Set[NodeId], now: float) -> None:
        """Reconcile the trial state with that of the other members after the synchronization barrier.

        states:  the trial states of the members that have reported one.
        running: the members that have the active configuration.
        """
        self._participants = running & states.keys()
        if self.is_open and self._me in running:
            if any(states[node] is TrialState.KEPT for node in self._participants):
                self._keep()
            else:
                if self.record.state is TrialState.OPEN and any(
                    states[node] is TrialState.AGREED for node in self._participants
                ):
                    self._agree()
                holders = [node for node in self._participants if states[node] is not TrialState.NONE]
                if min(holders, default=0) == self._me and len(holders) < len(states):
                    self.send_trial(now)
        self._advance(now)

    def set_aside(self, now: float) -> bool:
        """Discard the trial because the other members missed the change, and return True.

        The trial starts again once they accept the change. If its deadline has already passed, keep the trial and
        return False. The change is then rolled back.
        """
        if self.record.state is TrialState.OPEN and now >= self.deadline:
            return False
        if self.record != NOTHING:
            self._store(NOTHING)
        return True

    def on_verdict(self, quorate: bool, now: float) -> None:
        """Handle a new quorum verdict on this node."""
        if self._quorate and not quorate:
            self._lost_at, self._back_at = now, None
        self._quorate = quorate
        self._advance(now)

    def set_paths(self, up: Set[Path], now: float) -> None:
        """Set the network paths, as (peer, link) pairs, that are currently up."""
        self._up = up
        self._advance(now)

    def receive(self, sender: NodeId, payload: bytes, returning: bool, now: float) -> None:
        """Handle a trial message (see KINDS).

        returning: True if the members are voting on the rollback. In that case, messages can no longer end the trial.
        """
        try:
            reader = Reader(payload)
            if reader.u8() != _VERSION:
                raise WireError("unsupported version")
            if reader.u8() == WORD:
                of, ring_seq, status = reader.raw(_SHORT), reader.u64(), reader.u8()
                reasons = tuple(reader.text(4 * _MAX_REASON) for _ in range(min(reader.u8(), _MAX_REASONS)))
                if status == _KEPT and self._next.of[:_SHORT] == of:
                    self._next = TrialRecord(self._next.of, TrialState.KEPT)
                elif not self.is_open or of != self._of[:_SHORT] or ring_seq != self._ring_seq:
                    pass  # sent in the previous ring and ordered in this one
                elif sender in self._members:
                    self._on_report(sender, status, reasons, returning)
            else:
                of, left, window, members = reader.raw(32), reader.u32() / 1000, reader.u32(), read_members(reader)
                left = min(left, window)
                record = TrialRecord(
                    of, TrialState.OPEN, self._date() + int(left), window, members, (), reader.blob(MAX_TEXT)
                )
                if sender != self._me:
                    self._on_trial_received(record, now + left)
        except WireError:
            self.malformed += 1
        self._advance(now)

    def on_saved(self, receipt: int, now: float) -> None:
        """Handle the completion of a write that a Persist event requested."""
        if receipt == self._writing:
            self._writing = 0
            self._advance(now)

    def retry_links(self, now: float) -> None:
        """Repeat the last `SwitchLinks` event soon, because the links could not be switched yet."""
        self.on_previous_links = not self.on_previous_links
        self._due = earliest(self._due, now + REPORT_INTERVAL)

    # -- for status ------------------------------------------------------------------------------------------

    def missing(self) -> tuple[str, ...]:
        """Return the reasons why the change is still unconfirmed, from this node and from the other members."""
        if not self.is_open:
            return ()
        own = self._own_missing()
        others = {
            reason: f"{self._name_of(node)}: {reason}"
            for node, (_, why) in sorted(self._reports.items())
            for reason in why
        }
        disks = tuple(f"{self._name_of(node)} cannot write to its disk" for node in self._unstored)
        return own + tuple(others[reason] for reason in others if reason not in own) + disks

    def _own_missing(self) -> tuple[str, ...]:
        """Return a message for each required member or link that this node cannot reach.

        The messages are worded so that they can still be shown after a rollback.
        """
        record, name = self.record, self._name_of
        away = [node for node in record.members if node not in self._members]
        down = [(peer, link) for peer, link in record.wanted if peer not in away and (peer, link) not in self._up]
        return (
            *(f"no contact with {name(node)}" for node in away if node != self._me),
            *(f"no link {link} to {name(peer)}" for peer, link in down),
        )

    # -- timeouts and output ---------------------------------------------------------------------------------

    def next_event(self) -> TrialEvent | None:
        return self.events.popleft() if self.events else None

    def next_timeout(self) -> float | None:
        return self._due

    def handle_timeout(self, now: float) -> None:
        self._advance(now)

    # -- implementation --------------------------------------------------------------------------------------

    def _advance(self, now: float) -> None:
        """Take the trial steps that are due: send a report, check disks, propose a rollback or switch links.

        Repeated calls have no further effect.
        """
        self._due = None
        if not self.is_open:
            return
        over = now >= self.deadline
        if over and not self.failed:
            self.failed = self.missing()
        self._due = earliest(
            self._report(over, now),
            self._check_disks(now),
            None if over else self.deadline,
            self._propose_rollback(now) if over and self._quorate else None,
            self._choose_links(now) if over and not self._quorate else None,
        )

    def _report(self, over: bool, now: float) -> float | None:
        """Multicast this node's trial status if it has changed. Return the time when the next report may be due."""
        missing = self._own_missing()
        self._fine_since = None if missing else now if self._fine_since is None else self._fine_since
        if not self._participants:
            return None
        report, steady_at = (_MISSING, missing), None
        if self.record.state is TrialState.AGREED:
            if self._writing or not self._quorate:
                return None
            report = _AGREED, ()
        elif self._me not in self.record.members:
            return None
        elif self._fine_since is not None:
            steady_at = self._fine_since + self._steady
            if now >= steady_at and (not over or self._last_report == (_FINE, ())):
                report = _FINE, ()
            if now >= steady_at:
                steady_at = None
        last = self._last_report or (_MISSING, ())
        if report == last:
            return steady_at
        if report[0] == last[0] == _MISSING and now < self._report_at:
            return earliest(self._report_at, steady_at)
        self._last_report, self._report_at = report, now + REPORT_INTERVAL
        self._send(*report)
        return steady_at

    def _check_disks(self, now: float) -> float | None:
        """Make the change permanent if enough members have saved the AGREED state, even if some disks have failed.

        Return the time of the next check, or None.
        """
        if self.record.state is not TrialState.AGREED or not self._quorate or self._me not in self._participants:
            self._disks_due, self._unstored = None, ()
        elif self._disks_due is None:
            self._disks_due = now + DISK_TIMEOUT
        elif now >= self._disks_due:
            self._disks_due = now + REPORT_INTERVAL  # a KEPT is ignored during a vote on the rollback
            stored = {node for node, (status, _) in self._reports.items() if status == _AGREED}
            self._unstored = tuple(sorted(node for node in self._participants if node not in stored))
            votes = self._votes()
            is_majority = 2 * sum(votes.get(node, 0) for node in stored) > sum(votes.values())
            if self._me in stored and (is_majority or not any(votes.get(node) for node in self._unstored)):
                self._send(_KEPT)
        return self._disks_due

    def _send(self, status: int, reasons: tuple[str, ...] = ()) -> None:
        writer = Writer().u8(_VERSION).u8(WORD).raw(self._of[:_SHORT]).u64(self._ring_seq)
        writer.u8(status).u8(min(len(reasons), _MAX_REASONS))
        for reason in reasons[:_MAX_REASONS]:
            writer.text(reason[:_MAX_REASON])
        self.events.append(Multicast(writer.done()))

    def _propose_rollback(self, now: float) -> float | None:
        """Propose the rollback if it is this node's turn. Return when the next attempt is due.

        The members take turns in ascending order of node id until the previous text is active.
        """
        known = any(status == _AGREED for status, _ in self._reports.values())  # a member recorded that all sent FINE
        if self.record.state is not TrialState.OPEN or known or self._me not in self._participants:
            return None
        if self._back_at is None:
            self._back_at = now + 2 * REPORT_INTERVAL * sum(1 for node in self._participants if node < self._me)
        if now >= self._back_at:
            self._back_at = now + 2 * REPORT_INTERVAL * len(self._participants)
            self.events.append(ProposeRollback())
        return self._back_at

    def _choose_links(self, now: float) -> float:
        """Alternate between the previous and the new configuration's links while this node has no quorum.

        Return the time of the next switch.
        """
        if now < self._lost_at + QUORUM_TIMEOUT:
            return self._lost_at + QUORUM_TIMEOUT
        turns, into = divmod(now - self.deadline, PREVIOUS_TURN + PRESENT_TURN)
        previous = into < PREVIOUS_TURN
        if previous != self.on_previous_links:
            self.on_previous_links = previous
            self.events.append(SwitchLinks(previous))
        begun = self.deadline + turns * (PREVIOUS_TURN + PRESENT_TURN)
        return begun + PREVIOUS_TURN + (0.0 if previous else PRESENT_TURN)

    def _on_report(self, sender: NodeId, status: int, reasons: tuple[str, ...], returning: bool) -> None:
        self._reports[sender] = _AGREED if status == _KEPT else status, reasons
        if returning:
            return
        statuses = {node: its for node, (its, _) in self._reports.items()}
        if status == _KEPT:
            self._keep()
            return
        if self.record.state is TrialState.OPEN:
            all_fine = bool(self.record.members) and all(statuses.get(node) == _FINE for node in self.record.members)
            if all_fine or status == _AGREED:
                self._agree()
        elif self._me in self._participants and all(statuses.get(node) == _AGREED for node in self._participants):
            self._keep()
            if min(self._participants) == self._me:
                self._send(_KEPT)  # members that joined late may have missed some messages

    def _agree(self) -> None:
        """Record on disk that all members have confirmed the change. AGREED is sent once the write has completed."""
        self._writing = self._store(replace(self.record, state=TrialState.AGREED))

    def _keep(self) -> None:
        self._store(TrialRecord(self._of, TrialState.KEPT))
        self.events.append(ChangeKept())
        self._use_active_links()

    def _use_active_links(self) -> None:
        if self.on_previous_links:
            self.on_previous_links = False
            self.events.append(SwitchLinks(previous=False))

    def _store(self, record: TrialRecord) -> int:
        """Set the trial state and request that it be written to disk. Return the receipt that identifies the write."""
        if record.of != self.record.of:
            self._fine_since = self._last_report = self._back_at = self._disks_due = None
            self._reports.clear()
            self.failed = self._unstored = ()
        self.record = record
        self._receipt -= 1
        self.events.append(Persist(self._receipt, NAME, record.encode()))
        return self._receipt

    def send_trial(self, now: float) -> None:
        """Send the trial's parameters to members that have the new configuration but no record of its trial."""
        record = self.record
        left = max(0, round((self.deadline - now) * 1000))
        writer = Writer().u8(_VERSION).u8(TRIAL).raw(record.of).u32(left).u32(record.window).u16(len(record.members))
        for node in record.members:
            writer.u16(node)
        self.events.append(Multicast(writer.blob(record.previous).done()))

    def _on_trial_received(self, record: TrialRecord, until: float) -> None:
        """Adopt a trial that another member has announced.

        If the configuration on trial is not yet active on this node, keep the trial until it is.
        """
        if record.of != self._of:
            self._next, self._next_deadline = record, until
        elif self.record.state is TrialState.NONE:
            self.deadline = until
            self._participants |= set(record.members).intersection(self._members)
            self._store(record)
            self._use_active_links()
