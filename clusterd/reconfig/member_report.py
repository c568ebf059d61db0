"""Encodes and evaluates the configuration reports that members exchange at the barrier.

Encoding, big-endian: u8 version 1, u64 config_version, u8 was active, 32 bytes digest of the text, u32 exclusion time
in milliseconds, u64 cluster key generation. Newer versions add: u64 since, u8 count, and for each change in doubt
(prepared.py) 16 bytes id, u64 config_version, 32 bytes digest; then u8 level of the store; then u8 state of the trial.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cfs.limits import LEVEL
from clusterd.records.prepared import PreparedChange
from clusterd.records.trial_record import TrialState
from transport.codec import Reader, Writer
from transport.ids import NodeId

VERSION = 1


@dataclass(frozen=True, slots=True)
class MemberReport:
    """A member's report.

    was_active: True if the member had quorum with this configuration, and the cluster used it.
    exclusion: seconds after which the member may exclude a silent node.
    outside:   the newest cluster key that a removed node may hold.
    records:   True if the member records agreed changes on disk (see prepared.py).
    since:     number of the first ring that these records cover.
    held:      change id -> (version, digest) of each change in doubt.
    level:     the highest store level that the member supports (cfs/limits.py).
    trial:     state of the member's trial; None if its clusterd does not support trials.
    """

    version: int
    was_active: bool
    digest: bytes
    exclusion: float
    outside: int
    records: bool
    since: int
    held: Mapping[bytes, tuple[int, bytes]]
    level: int = 1
    trial: TrialState | None = None


def encode(
    version: int,
    was_active: bool,
    digest: bytes,
    exclusion: float,
    outside: int,
    since: int,
    held: Iterable[PreparedChange],
    trial: TrialState = TrialState.NONE,
    level: int = LEVEL,
) -> bytes:
    writer = Writer().u8(VERSION).u64(version).u8(was_active).raw(digest)
    writer.u32(round(exclusion * 1000)).u64(outside).u64(since)
    doubtful = list(held)
    writer.u8(len(doubtful))
    for change in doubtful:
        writer.raw(change.change_id).u64(change.version).raw(change.digest)
    return writer.u8(level).u8(trial).done()


def decode(blob: bytes) -> MemberReport | None:
    """Decode a report. Return None if the encoding is unknown. Additional fields are ignored. Raises WireError."""
    reader = Reader(blob)
    if reader.u8() != VERSION:
        return None
    version, was_active, digest = reader.u64(), bool(reader.u8()), reader.raw(32)
    exclusion, outside = reader.u32() / 1000, reader.u64()
    if not reader.left:
        return MemberReport(version, was_active, digest, exclusion, outside, False, 0, {})
    since = reader.u64()
    held = {reader.raw(16): (reader.u64(), reader.raw(32)) for _ in range(reader.u8())}
    level = reader.u8() if reader.left else 1
    trial = TrialState(min(reader.u8(), TrialState.KEPT)) if reader.left else None
    return MemberReport(version, was_active, digest, exclusion, outside, True, since, held, level, trial)


def active_version(reports: Mapping[NodeId, MemberReport]) -> tuple[int, list[NodeId]]:
    """Return the cluster's active configuration version, and the members that have it.

    This is the newest version that a member used with quorum or, if no member had quorum, the newest of all. An even
    newer version takes precedence if one of these members has agreed to it and any member has applied it.
    """
    acting = {node: report for node, report in reports.items() if report.was_active} or reports
    version = max((report.version for report in acting.values()), default=0)
    running = {(report.version, report.digest) for report in reports.values() if report.version > version}
    agreed = {held for report in acting.values() for held in report.held.values()}.intersection(running)
    if not agreed:
        return version, [node for node, report in acting.items() if report.version == version]
    newest = max(agreed)
    return newest[0], [node for node, report in reports.items() if (report.version, report.digest) == newest]


def was_refused(change: PreparedChange, reports: Mapping[NodeId, MemberReport]) -> bool:
    """Return True if no node can have applied the change, because a member that had to agree did not."""
    for node in change.holders:
        report = reports.get(node)
        if report is None or change.change_id in report.held or report.version >= change.version:
            continue
        if 0 < report.since <= change.ring_seq:
            return True
    return False


def next_proposer(change: PreparedChange, reports: Mapping[NodeId, MemberReport]) -> NodeId | None:
    """Return the node that must propose an interrupted change again: the lowest-numbered one that has recorded it.

    Return None if any of the change's holders is absent, or if a member has this version or a newer one. Proposing the
    change again is correct even if a node had applied it and has since lost its disk.
    """
    if not all(node in reports for node in change.holders):
        return None
    if any(report.version >= change.version for report in reports.values()):
        return None
    return min((node for node in change.holders if change.change_id in reports[node].held), default=None)
