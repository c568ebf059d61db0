"""Encodes and evaluates the configuration reports that members exchange at the synchronization barrier.

A report is big-endian (see MemberReport for the meaning of the fields):

    u8 format version (1), u64 config_version, u8 `was_active`, 32-byte digest of the configuration text,
    u32 exclusion time in milliseconds, u64 cluster key generation,
    u64 `since`, u8 number of changes in doubt (prepared.py)
    for each of these changes: 16-byte id, u64 config_version, 32-byte digest
    u8 store level, u8 trial state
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
    """The configuration state that a member reports at the synchronization barrier.

    was_active: True if the member had quorum, and its configuration was the cluster's active one.
    exclusion:  seconds after which the member may exclude an unresponsive node.
    outside:    the newest cluster key generation that a removed node may hold.
    since:      the sequence number of the first ring that the member's records cover (prepared.py).
    held:       change id -> (version, digest) of each change that the member voted for without learning the outcome.
    level:      the highest store level that the member supports (cfs/limits.py).
    trial:      the state of the member's configuration trial.
    """

    version: int
    was_active: bool
    digest: bytes
    exclusion: float
    outside: int
    since: int
    held: Mapping[bytes, tuple[int, bytes]]
    level: int
    trial: TrialState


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
    """Decode a member's report, ignoring any additional fields.

    Return None if the format version is unknown. Raises WireError if the report is malformed.
    """
    reader = Reader(blob)
    if reader.u8() != VERSION:
        return None
    version, was_active, digest = reader.u64(), bool(reader.u8()), reader.raw(32)
    exclusion, outside = reader.u32() / 1000, reader.u64()
    since = reader.u64()
    held = {reader.raw(16): (reader.u64(), reader.raw(32)) for _ in range(reader.u8())}
    level = reader.u8()
    trial = TrialState(min(reader.u8(), TrialState.KEPT))
    return MemberReport(version, was_active, digest, exclusion, outside, since, held, level, trial)


def active_version(reports: Mapping[NodeId, MemberReport]) -> tuple[int, list[NodeId]]:
    """Return the cluster's active configuration version, and the members that have it.

    The members whose configuration was active with quorum decide; if there are none, all members decide. The active
    version is normally the newest one among the deciding members. An even newer version takes precedence if a deciding
    member voted for it and any member already runs it.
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
    """Return True if a member whose vote was required never agreed to the change, so no node can have applied it."""
    for node in change.holders:
        report = reports.get(node)
        if report is None or change.change_id in report.held or report.version >= change.version:
            continue
        if 0 < report.since <= change.ring_seq:
            return True
    return False


def next_proposer(change: PreparedChange, reports: Mapping[NodeId, MemberReport]) -> NodeId | None:
    """Return the node that must propose an interrupted change again: the lowest-numbered one that has recorded it.

    Return None if a node in `change.holders` is absent, or if a member already runs the change's version or a newer
    one. Repeating the proposal is safe even if a node applied the change and has since lost its disk.
    """
    if not all(node in reports for node in change.holders):
        return None
    if any(report.version >= change.version for report in reports.values()):
        return None
    return min((node for node in change.holders if change.change_id in reports[node].held), default=None)
