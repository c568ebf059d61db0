"""Tracks the changes in doubt: this node has agreed to them, but does not know their outcome (prepared.py).

Such changes restrict which configurations this node accepts.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from clusterd.reconfig.member_report import MemberReport, next_proposer, was_refused
from clusterd.records.prepared import MAX_HELD, PreparedChange, PreparedChanges
from transport.core import Log
from transport.ids import NodeId


class InDoubtChanges:
    """Tracks the changes *in doubt*: those that this node voted for without learning the outcome.

    In all methods, `version` is the version of the active configuration, and `members` are the ring's members.

    Invariant: if `unfinished` is set, that change is in doubt, and all nodes that agreed to it are in the current ring.
    """

    def __init__(self, me: NodeId, name_of: Callable[[NodeId], str], prepared: PreparedChanges, log: Log) -> None:
        self._me = me
        self._name_of = name_of
        self._prepared = prepared
        self._log = log
        self._logged: tuple[bytes, ...] = ()  # ids of the changes in doubt at the last barrier
        self._open: tuple[PreparedChange, ...] = ()  # all nodes that agreed are members, and none has applied it
        self.unfinished: PreparedChange | None = None
        """The change that this node must propose again once it has quorum."""

    def reset(self) -> None:
        """Reset the per-ring state when a new ring forms, before its members have sent their reports."""
        self._open, self.unfinished = (), None

    def contains(self, text: bytes, version: int) -> bool:
        """Return True if this node voted for the configuration `text` and does not know the outcome."""
        return any(change.text == text for change in self._prepared.in_doubt(version))

    def highest_version(self, version: int) -> int:
        """Return the highest version among the changes with an unknown outcome, or 0 if there are none.

        This node must not accept a lower version from other nodes.
        """
        return max((change.version for change in self._prepared.in_doubt(version)), default=0)

    def objection(self, text: bytes, wanted: int, version: int, members: tuple[NodeId, ...]) -> str:
        """Return the reason why the changes in doubt block the configuration `text`, or "" if they do not.

        wanted: the configuration version of `text`.
        """
        doubtful = self._prepared.in_doubt(version)
        for change in doubtful:
            if change.text != text and change.version >= wanted:
                away = self._away(change, members) or "other nodes"
                return (
                    f"configuration version {change.version} was agreed and may be active on {away}: "
                    f"raise config_version to {change.version + 1} or more"
                )
        if len(doubtful) >= MAX_HELD:
            return f"the outcome of {MAX_HELD} configuration changes is unknown: start the absent nodes"
        return ""

    def resolve(self, reports: Mapping[NodeId, MemberReport], version: int, members: tuple[NodeId, ...]) -> bool:
        """Resolve in-doubt changes from the members' reports. Return True if the state file must be saved."""
        changed = False
        for change in self._prepared.in_doubt(version):
            if was_refused(change, reports):
                self._log.info(f"config: no node has applied version {change.version}: dropping the change")
                changed |= self._prepared.drop(change.change_id)
            elif (finishes := next_proposer(change, reports)) is not None:
                self._open = (*self._open, change)
                if finishes == self._me:
                    self.unfinished = change
        left = self._prepared.in_doubt(version)
        logged, self._logged = self._logged, tuple(change.change_id for change in left)
        for change in left:
            away = self._away(change, members)
            if away and change.change_id not in logged:
                self._log.warning(
                    f"config: version {change.version} was agreed and may be active on {away}: "
                    "if so, this node will adopt it"
                )
        return changed

    def drop_refused(self, text: bytes) -> bool:
        """Drop the record of the in-doubt change to `text`, because a member has refused that change.

        Do so only if all nodes that agreed to the change are in the ring. Return True if the state file must be saved.
        """
        dropped = [self._prepared.drop(change.change_id) for change in self._open if change.text == text]
        return any(dropped)

    def _away(self, change: PreparedChange, members: tuple[NodeId, ...]) -> str:
        return ", ".join(self._name_of(node) for node in change.holders if node not in members)
