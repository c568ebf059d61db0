"""Changes the configuration of a running cluster on all members or on none, at the same position in the message order.

The initiator multicasts the new configuration text or the name of a new cluster key. Each member checks the same bytes
and multicasts its vote; a member without quorum votes no. All members apply the change when the last yes vote is
delivered. The change is aborted by the first no vote, or if a vote is still missing after ten seconds. The initiator
then reports the reasons to its caller. Before voting yes, a member stores the configuration on disk (prepared.py). The
change therefore survives a crash or a membership change during the vote.

A member that was absent catches up at the synchronization barrier, where the members of a new ring exchange state. All
members report their configuration versions, and the lowest-numbered member with the active version sends its text.
After a node is removed, each member immediately reports which cluster keys that node may hold (the OUTSIDE message).
All members repeat this report at each barrier.

A node whose disk was replaced has lost its record of agreed changes, but still counts toward quorum. New changes are
therefore refused while the store reports that an absent node or a lost disk may have newer writes.

The barrier also resolves interrupted changes (member_report.py). If any member has applied the change, all members
adopt it. If a required vote is missing, the change is dropped. If all members have agreed, the change is proposed
again. A change is also proposed again if one partition applied it, but another partition later had quorum without it.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from math import inf

from clusterd.control.errors import ConfigRefused
from clusterd.reconfig import member_report
from clusterd.reconfig.in_doubt import InDoubtChanges
from clusterd.reconfig.member_report import MemberReport
from clusterd.records.prepared import MAX_TEXT, NAME, PreparedChange, PreparedChanges
from clusterd.records.trial_record import TrialState
from transport.codec import Reader, Writer
from transport.config import DEFAULT_TOKEN
from transport.core import Entropy, Log, earliest
from transport.errors import Refused, WireError
from transport.events import Persist
from transport.ids import NO_RING, NodeId, RingId
from transport.service import Multicast

LEAST_EXCLUSION = 0.030
"""The shortest exclusion time in seconds. Lower values in reports are ignored."""
EXCLUSION_REPORT_TIMEOUT = 1.0
"""Seconds after a change of this node's exclusion time until a new ring forms, if the members' times still differ."""
_DEADLINE = 10.0
_VERSION = 1
_NOT_QUORATE = "cannot vote on changes without quorum"
_PROPOSE, _VERDICT, _ABORT, _INFORM, _OUTSIDE, _EXCLUSION = 1, 2, 3, 4, 5, 8


class ChangeKind(IntEnum):
    """The kind of a proposed change, which determines what the body of the proposal contains.

    CONFIG: the body is the text of corosync.conf.
    KEY:    the body is the name of a cluster key.
    """

    CONFIG = 1
    KEY = 2


@dataclass(frozen=True, slots=True)
class ApplyChange:
    """A request to apply an agreed change now.

    late: True if the cluster already uses the change, and this node is catching up.
    """

    kind: ChangeKind
    body: bytes
    initiator: NodeId
    late: bool = False


@dataclass(frozen=True, slots=True)
class ChangeConcluded:
    """The outcome of a change that this node has proposed.

    reasons: why the change was not made; empty if it was made.
    unknown: True if the change may nevertheless be active on some nodes.
    """

    change_id: bytes
    reasons: tuple[str, ...]
    unknown: bool = False


@dataclass(frozen=True, slots=True)
class KeysOutside:
    """A report that a removed node may hold cluster keys up to and including `generation`."""

    generation: int


@dataclass(frozen=True, slots=True)
class ExclusionTimes:
    """The range of the members' exclusion times, in seconds.

    A member's exclusion time is the time after which it may exclude an unresponsive node from the ring.

    shortest: the shortest of these times. A quorum verdict must not stay valid for longer than this.
    longest:  the longest of these times; infinity if any member's time is unknown.
    """

    shortest: float
    longest: float


@dataclass(frozen=True, slots=True)
class ReformRing:
    """A request to form a new ring, in which all members report their exclusion times again."""


@dataclass(slots=True)
class _Change:
    change_id: bytes
    kind: ChangeKind
    body: bytes
    initiator: NodeId
    members: tuple[NodeId, ...]
    agreed: set[NodeId]
    deadline: float
    answered: bool = False
    version: int = 0  # its config_version, once this node has agreed
    writing: int = 0  # receipt of the record while it is being written to disk


Judge = Callable[[ChangeKind, bytes, bool], list[str] | None]
"""Returns the objections to a change: an empty list to agree, or None to postpone the decision until `judge_again` is
called. The last argument is True if the cluster already uses the change."""
Describe = Callable[[bytes], tuple[int, frozenset[NodeId]]]
"""Returns the config_version and the nodes of a configuration text. It must be the text that was judged last."""
AgreementEvent = ApplyChange | ChangeConcluded | Multicast | KeysOutside | ExclusionTimes | ReformRing | Persist


class Agreement:
    """Runs the protocol by which the members agree on configuration and key changes, one change at a time.

    Invariant: the nodes that vote on a pending change are the members of the current ring.
    """

    def __init__(
        self,
        me: NodeId,
        name_of: Callable[[NodeId], str],
        judge: Judge,
        describe: Describe,
        prepared: PreparedChanges,
        entropy: Entropy,
        log: Log,
    ) -> None:
        self._me = me
        self._name_of = name_of
        self._judge = judge
        self._describe = describe
        self._prepared = prepared
        self._doubts = InDoubtChanges(me, name_of, prepared, log)
        self._entropy = entropy
        self._log = log
        self._members: tuple[NodeId, ...] = ()
        self._ring_seq = 0
        self._recording: frozenset[NodeId] = frozenset()  # members whose barrier reports describe their records
        self._receipt = self._saved_receipt = 0
        self._change: _Change | None = None
        self._expected_sender: tuple[NodeId, int] | None = None  # the node that will send the active text; its version
        self._finishing: tuple[bytes, PreparedChange] | None = None  # id of a re-proposed change, and its record
        self._unjudged: tuple[NodeId, int, bytes] | None = None  # an active configuration that has not been judged yet
        self.events: deque[AgreementEvent] = deque()
        self.version = 0
        self.text = b""
        self._latest = 0  # the active version in the cluster, as far as known
        self.was_quorate = False
        self._missing: str | None = ""  # see `on_verdict`
        self._restarted = True
        """True until this process has quorum. Until then, verdicts of other nodes may depend on replaced settings."""
        self.exclusion = DEFAULT_TOKEN
        """Seconds after which this node may exclude a silent node."""
        self._reported_exclusion = 0.0  # in this ring
        self._exclusions: dict[NodeId, float] = {}  # as the members of this ring have reported them
        self._exclusions_due: float | None = None  # when all members should have reported a change
        self.outside = 0
        """The newest cluster key that a removed node may hold, as far as this node knows; 0 for none."""
        self.trial = TrialState.NONE
        """State of the active configuration's trial (trial.py)."""
        self.malformed = 0

    def propose(self, kind: ChangeKind, body: bytes) -> bytes:
        """Propose a change to all members, and return its id. A ChangeConcluded event later reports the outcome.

        Raises ConfigRefused, with the reasons, if this node objects to the change.
        Raises Refused if `body` is too long or another change is pending.
        """
        if len(body) > MAX_TEXT:
            raise Refused(f"configuration too large: {len(body)} bytes (maximum {MAX_TEXT})")
        self.require_idle()
        reasons = self.find_objections(kind, body)
        if reasons:
            raise ConfigRefused("; ".join(reasons), tuple(reasons))
        return self._propose(kind, body)

    def find_objections(self, kind: ChangeKind, body: bytes) -> list[str] | None:
        """Return this node's objections to a change (see Judge)."""
        in_doubt = kind is ChangeKind.CONFIG and self._doubts.contains(body, self.version)
        reasons = self._judge(kind, body, in_doubt)
        if reasons == [] and not in_doubt and self._missing != "":
            return None if self._missing is None else [_newer_elsewhere(self._missing)]
        if kind is not ChangeKind.CONFIG or reasons != [] or not self._doubts.highest_version(self.version):
            return reasons
        objection = self._doubts.objection(body, self._describe(body)[0], self.version, self._members)
        return [objection] if objection else []

    def _propose(self, kind: ChangeKind, body: bytes) -> bytes:
        change_id = self._entropy(16)
        self._multicast(_PROPOSE, Writer().raw(change_id).u8(kind).blob(body).done())
        return change_id

    def require_idle(self) -> None:
        """Raise Refused if a change is pending."""
        if self._change is not None:
            raise Refused(f"{self._name_of(self._change.initiator)} is currently changing the configuration: try again")

    def require_newest(self) -> None:
        """Raise Refused if an absent node or a lost disk may have a newer configuration or cluster key."""
        if self._missing:
            raise Refused(_newer_elsewhere(self._missing))

    def on_configuration(self, members: tuple[NodeId, ...], ring: RingId = NO_RING) -> None:
        """Abort any pending change, because the membership has changed.

        The outcome is reported as unknown. This node has not applied the change, but a departed member may have.
        """
        change, self._change = self._change, None
        self._expected_sender = self._unjudged = None
        self._members, self._ring_seq = members, ring.seq
        self._recording = frozenset()
        self._doubts.reset()
        self._finishing = self._exclusions_due = None
        if change is not None:
            if change.writing:  # this node's vote was not sent
                self._drop_record(change)
            text = (
                "the membership changed before all members had voted: this node did not apply the change, but nodes "
                "that left may have"
            )
            self._conclude(change, [text], unknown=True)

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Handle a message on the configuration channel."""
        try:
            reader = Reader(payload)
            version, what = reader.u8(), reader.u8()
            if version != _VERSION:
                raise WireError(f"unsupported configuration message version {version}")
            if what == _PROPOSE:
                change_id, kind, body = reader.raw(16), ChangeKind(reader.u8()), reader.blob(MAX_TEXT)
                self._on_proposal(sender, change_id, kind, body, now)
            elif what == _VERDICT:
                change_id = reader.raw(16)
                reasons = [reader.text(1024) for _ in range(min(reader.u8(), 32))]
                self._on_vote(sender, change_id, reasons)
            elif what == _ABORT:
                self._on_abort(sender, reader.raw(16))
            elif what == _INFORM:
                version, text = reader.u64(), reader.blob(MAX_TEXT)
                if (sender, version) == self._expected_sender:
                    self._expected_sender = None
                    self._on_active_config(sender, version, text)
            elif what == _OUTSIDE:
                self.events.append(KeysOutside(reader.u64()))
            elif what == _EXCLUSION:
                self._on_exclusion(sender, reader.u64(), reader.u32() / 1000)
            else:
                raise WireError(f"unknown configuration message kind {what}")
        except (WireError, ValueError):
            self.malformed += 1

    def judge_again(self) -> None:
        """Check the pending change again. Call this whenever a postponed vote may have become possible."""
        change = self._change
        if change is not None and not change.answered:
            self._judge_and_vote(change)
        if self._unjudged is not None:
            self._on_active_config(*self._unjudged)

    def on_verdict(self, quorate: bool, missing: str | None = "") -> None:
        """Record whether this node has quorum. If it does, propose any interrupted change again.

        Quorum alone does not prove that the members have the newest configuration. A node with a replaced disk still
        votes, but has lost its records. The store therefore determines whether enough intact disks are present.

        missing: the reason why an absent node or a lost disk may have a newer configuration. It is "" if no newer
                 configuration can exist, and None if that is not known yet.
        """
        self.was_quorate, self._missing = quorate, missing
        if self._is_decisive and self._restarted:
            self._restarted = False
            changed = self._prepared.keep_active(self.version, self.text)
            if changed or not self._prepared.since:
                self._prepared.since = self._prepared.since or self._ring_seq
                self.write_records()
        self._propose_again()

    def on_saved(self, receipt: int) -> None:
        """Handle the completion of a write that a Persist event requested."""
        if self._receipt <= receipt < self._saved_receipt:
            self._saved_receipt = receipt
        change = self._change
        if change is not None and receipt == change.writing:
            change.writing = 0
            self._vote(change, [])

    def is_saved(self, receipt: int) -> bool:
        """Return True if the write of `write_records` with this receipt, or a later one, is on disk."""
        return self._saved_receipt <= receipt

    @property
    def pending_text(self) -> bytes:
        """The text of the pending configuration change; empty if there is none."""
        return self._change.body if self._change is not None and self._change.kind is ChangeKind.CONFIG else b""

    @property
    def missing_votes(self) -> frozenset[NodeId]:
        """The members that have not yet voted for the pending change."""
        change = self._change
        return frozenset(change.members) - change.agreed if change is not None else frozenset()

    @property
    def _is_decisive(self) -> bool:
        """True if this ring has quorum and no absent node or lost disk can have a newer configuration.

        Changes in doubt are the exception: an absent node may have applied one of them (in_doubt.py).
        """
        return self.was_quorate and self._missing == ""

    @property
    def is_active(self) -> bool:
        """True if the cluster uses this node's configuration. Always False without quorum."""
        return self._is_decisive and self.version == self._latest

    def least_accepted(self) -> int | None:
        """Return the lowest configuration version that this node would accept from a node outside the ring.

        Return None if it would accept no version, which is the normal case for a node with quorum. There are
        two exceptions: this node has voted for a change and does not know the outcome, or the store has not
        ruled out that an absent node or a lost disk has a newer configuration.
        """
        doubtful = self._doubts.highest_version(self.version)
        return None if self._is_decisive and not doubtful else max(self.version + 1, doubtful)

    def on_text_received(self, sender: NodeId, version: int, text: bytes) -> None:
        """Handle a configuration received from a node outside the ring (catchup.py)."""
        if not self._is_decisive:
            self._on_active_config(sender, version, text)
        elif self._change is None and self._doubts.contains(text, self.version):
            self._log.info(
                f"config: {self._name_of(sender)} already uses version {version}: proposing it to the current members"
            )
            self._propose(ChangeKind.CONFIG, text)  # in message order, like any other change

    def send_outside(self) -> None:
        """Multicast the newest key generation that a removed node may hold, without waiting for the next barrier."""
        self._multicast(_OUTSIDE, Writer().u64(self.outside).done())

    def set_exclusion(self, seconds: float, now: float, all_report: bool = False) -> None:
        """Set how soon this node may exclude an unresponsive node, and report that time to the other members.

        The members use this time to limit how long their quorum verdicts stay valid.

        all_report: True if no member needs a new ring to report its own time, however long that takes.
        """
        self.exclusion = seconds
        if self._members and seconds != self._reported_exclusion:
            self._reported_exclusion = seconds
            self._exclusions_due = None if all_report else now + EXCLUSION_REPORT_TIMEOUT
            self._multicast(_EXCLUSION, Writer().u64(self._ring_seq).u32(round(seconds * 1000)).done())

    def _on_exclusion(self, sender: NodeId, ring_seq: int, seconds: float) -> None:
        if ring_seq == self._ring_seq and sender in self._members:  # otherwise sent in the previous ring
            self._exclusions[sender] = seconds
            self.events.append(self._exclusion_times())

    @property
    def shortest_exclusion(self) -> float:
        """The shortest exclusion time that any member has reported, in seconds."""
        return self._exclusion_times().shortest

    def members_below(self, seconds: float) -> list[NodeId]:
        """Return the members that have reported a shorter exclusion time than `seconds`, sorted."""
        return sorted(node for node, time in self._exclusions.items() if time < seconds and node in self._members)

    def _exclusion_times(self) -> ExclusionTimes:
        known = [self.exclusion, *(time for time in self._exclusions.values() if time >= LEAST_EXCLUSION)]
        return ExclusionTimes(min(known), max(known) if len(known) > len(self._members) else inf)

    def next_event(self) -> AgreementEvent | None:
        return self.events.popleft() if self.events else None

    def next_timeout(self) -> float | None:
        return earliest(self._change.deadline if self._change is not None else None, self._exclusions_due)

    def handle_timeout(self, now: float) -> None:
        if self._exclusions_due is not None and now >= self._exclusions_due:
            self._exclusions_due, times = None, self._exclusion_times()
            if times.shortest != times.longest:
                self.events.append(ReformRing())
        change = self._change
        if change is not None and now >= change.deadline:
            change.deadline = now + _DEADLINE
            self._multicast(_ABORT, change.change_id)

    # -- the barrier -----------------------------------------------------------------------------------------

    def sync_state(self) -> bytes:
        self._reported_exclusion = self.exclusion
        digest = hashlib.sha256(self.text).digest()
        prepared = self._prepared
        return member_report.encode(
            self.version,
            self.is_active,
            digest,
            self.exclusion,
            self.outside,
            prepared.since,
            prepared.in_doubt(self.version),
            self.trial,
        )

    def sync_exclusions(self, blobs: dict[NodeId, bytes]) -> ExclusionTimes:
        """Store the exclusion times from the members' barrier reports. Return the shortest and the longest."""
        self._exclusions = {node: report.exclusion for node, report in self.decode_reports(blobs).items()}
        return self._exclusion_times()

    def active_holders(self, blobs: dict[NodeId, bytes]) -> frozenset[NodeId]:
        """Return the members that have the active configuration."""
        reports = self.decode_reports(blobs)
        version, _ = member_report.active_version(reports)
        return frozenset(node for node, report in reports.items() if report.version == version)

    def is_ahead(self, blobs: dict[NodeId, bytes]) -> bool:
        """Return True if the other members missed a change: this node's configuration is newer than theirs.

        The version is compared with the cluster's active version, as determined from the barrier reports `blobs`.
        """
        return self.version > member_report.active_version(self.decode_reports(blobs))[0]

    def store_levels(self, blobs: dict[NodeId, bytes]) -> dict[NodeId, int]:
        """Return the highest store level that each member supports."""
        return {node: report.level for node, report in self.decode_reports(blobs).items()}

    def newest_outside(self, blobs: dict[NodeId, bytes]) -> int:
        """Return the newest key generation that a removed node may hold, according to the members' reports.

        Return 0 if no member reports one.
        """
        return max([report.outside for report in self.decode_reports(blobs).values()], default=0)

    def sync_activate(self, blobs: dict[NodeId, bytes]) -> None:
        """Compare the members' configuration versions, and send the active text to members that are behind.

        Also resolve the changes that this node voted for without learning the outcome.
        """
        reports = self.decode_reports(blobs)
        if self._me not in reports:
            return
        version, holders = member_report.active_version(reports)
        self._latest = version
        behind = [node for node, report in reports.items() if report.version < version]
        self._expected_sender = (holders[0], version) if self._me in behind else None
        if behind and holders[0] == self._me:
            self._multicast(_INFORM, Writer().u64(version).blob(self.text).done())
        if self._doubts.resolve(reports, self.version, self._members):
            self.write_records()
        self._propose_again()
        self._recording = frozenset(reports)
        same = [node for node, report in reports.items() if report.version == version]
        if reports[self._me].version > version:
            self._log.warning(
                f"config: this node has version {self.version}, but the cluster uses {version}: "
                "to activate the newer one, run `clusterctl config reload` on this node"
            )
        elif len({reports[n].digest for n in same}) > 1:
            names = ", ".join(self._name_of(n) for n in same)
            self._log.warning(
                f"config: version {version} differs between {names}: to give all of them the same configuration, "
                "make a change with `clusterctl config edit` on a node whose configuration is correct"
            )

    def propose_active(self) -> None:
        """Propose this node's configuration again, for the members that missed the change.

        Do nothing if the configuration was edited by hand rather than agreed by the cluster.
        """
        self._doubts.unfinished = self._doubts.unfinished or self._prepared.find(self.text)
        self._propose_again()

    def _propose_again(self, in_force: int = 0) -> None:
        """Propose an interrupted change again if all members had agreed to it.

        in_force: the version that is becoming active. Changes up to this version are not proposed again.
        """
        unfinished = self._doubts.unfinished
        if unfinished is not None and unfinished.version > in_force and self._is_decisive and self._change is None:
            self._doubts.unfinished = None
            self._log.info(f"config: completing the interrupted change to version {unfinished.version}")
            self._finishing = self._propose(ChangeKind.CONFIG, unfinished.text), unfinished

    def decode_reports(self, blobs: dict[NodeId, bytes]) -> dict[NodeId, MemberReport]:
        """Decode the members' reports, omitting malformed ones."""
        reports: dict[NodeId, MemberReport] = {}
        for node, blob in sorted(blobs.items()):
            try:
                report = member_report.decode(blob)
            except WireError:
                self.malformed += 1
                continue
            if report is not None:
                reports[node] = report
        return reports

    def _on_active_config(self, sender: NodeId, version: int, text: bytes) -> None:
        self._unjudged = None
        if version <= self.version:
            return
        if version < self._doubts.highest_version(self.version):
            self._log.warning(
                f"config: not adopting version {version} from {self._name_of(sender)}: a newer one was agreed and "
                "may be active on other nodes"
            )
            return
        reasons = self._judge(ChangeKind.CONFIG, text, True)
        if reasons is None:
            self._unjudged = sender, version, text
            return
        if reasons:
            self._log.error(
                f"config: cannot adopt version {version} from {self._name_of(sender)}: " + "; ".join(reasons)
            )
            return
        self._latest = version
        self.events.append(ApplyChange(ChangeKind.CONFIG, text, sender, late=True))

    # -- implementation --------------------------------------------------------------------------------------

    def _on_proposal(self, sender: NodeId, change_id: bytes, kind: ChangeKind, body: bytes, now: float) -> None:
        # The initiator's deadline comes first. The other members abort the change only if the initiator has dropped it.
        timeout = _DEADLINE if sender == self._me else 2 * _DEADLINE
        change = _Change(change_id, kind, body, sender, self._members, set(), now + timeout)
        if self._change is not None:
            if self._finishing is not None and self._finishing[0] == change_id:  # propose it again later
                self._doubts.unfinished = self._finishing[1]
            self._conclude(change, [f"{self._name_of(self._change.initiator)} is currently changing the configuration"])
            return
        self._change = change
        self._judge_and_vote(change)

    def _judge_and_vote(self, change: _Change) -> None:
        # A change proposed with quorum may be ordered in a ring without quorum, whose members are not a majority.
        reasons = self.find_objections(change.kind, change.body) if self.was_quorate else [_NOT_QUORATE]
        if reasons is None:
            return
        change.answered = True
        if reasons or change.kind is not ChangeKind.CONFIG or not self._record(change):
            self._vote(change, reasons)

    def _record(self, change: _Change) -> bool:
        """Request a write of `change` to disk. This node votes for the change once the write has completed.

        Return False and write nothing if the change removes this node.
        """
        change.version, listed = self._describe(change.body)
        if self._me not in listed:
            return False
        holders = tuple(node for node in change.members if node in listed and node in self._recording)
        prepared = PreparedChange(change.change_id, change.version, self._ring_seq, holders, change.body)
        self._prepared.add(prepared, self.version, self.text)
        change.writing = self.write_records()
        return True

    def write_records(self) -> int:
        """Request a write of the changes that this node has agreed to. Return the receipt for the write.

        Receipts are negative, so that they cannot collide with those of the Totem ring.
        """
        self._receipt -= 1
        self.events.append(Persist(self._receipt, NAME, self._prepared.encode()))
        return self._receipt

    def _drop_record(self, change: _Change, others: bool = False) -> None:
        """Drop the record of a change.

        others: True if other records have also been dropped, so the file must be written in any case.
        """
        if self._prepared.drop(change.change_id) or others:
            self.write_records()

    def _vote(self, change: _Change, reasons: list[str]) -> None:
        writer = Writer().raw(change.change_id).u8(min(len(reasons), 32))
        for reason in reasons[:32]:
            writer.text(reason[:256])
        self._multicast(_VERDICT, writer.done())

    def _on_vote(self, sender: NodeId, change_id: bytes, reasons: list[str]) -> None:
        change = self._change
        if change is None or change.change_id != change_id or sender not in change.members:
            return
        if reasons:
            self._change = None
            self._drop_record(change, self._doubts.drop_refused(change.body))
            self._conclude(change, [f"{self._name_of(sender)}: {reason}" for reason in reasons])
            self._propose_again()
            return
        change.agreed.add(sender)
        if len(change.agreed) == len(change.members):
            self._change = None
            if change.kind is ChangeKind.CONFIG:
                self._latest = change.version
            if change.kind is not ChangeKind.CONFIG or change.version > self.version:
                self.events.append(ApplyChange(change.kind, change.body, change.initiator))
            self._conclude(change, [])
            self._propose_again(change.version)

    def _on_abort(self, sender: NodeId, change_id: bytes) -> None:
        change = self._change
        if change is not None and change.change_id == change_id and sender in change.members:
            self._change = None
            self._drop_record(change)
            silent = ", ".join(self._name_of(n) for n in change.members if n not in change.agreed)
            self._conclude(change, [f"{silent} did not respond within {_DEADLINE:.0f} s: check the disk there"])
            self._propose_again()

    def _conclude(self, change: _Change, reasons: list[str], unknown: bool = False) -> None:
        if change.initiator == self._me:
            self.events.append(ChangeConcluded(change.change_id, tuple(reasons), unknown))

    def _multicast(self, what: int, body: bytes) -> None:
        self.events.append(Multicast(Writer().u8(_VERSION).u8(what).raw(body).done()))


def _newer_elsewhere(missing: str) -> str:
    text = (
        "an absent node or a lost disk may have a newer configuration: bring that node or disk back, "
        "or run `clusterctl recover`"
    )
    return f"{text} ({missing})"
