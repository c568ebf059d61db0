"""Keeps corosync.conf in the tree identical to the active configuration.

The file differs from the active configuration in these cases:
- `clusterctl config reload` has activated a new configuration;
- the tree has no copy yet;
- the tree still has a file that a version before 0.4.0 wrote;
- a node requested a change through the tree (tree_requests.py), but failed before writing the file.

One member then writes the file: the lowest-numbered one that has both the active configuration and the current store
on disk. It uses compare-and-set to avoid undoing a change that it has not seen. The store may be unable to accept the
write, for example because the tree is full. The member then proposes nothing, and tries again after the next change.

This module writes the file only if the store level is KEPT_FROM or higher.
"""

from __future__ import annotations

import hashlib
from collections.abc import Set

from cfs.events import Event as StoreEvent
from cfs.events import Outcome, TreeChanged, TreeReplaced
from cfs.replica import Replica
from cfs.tree.operations import ID_BYTES, Kind, Operation
from cfs.tree.outcome_errors import outcome_error
from clusterd.paths import CONFIGURATION
from clusterd.reconfig.active_config import ActiveConfig
from clusterd.reconfig.tree_requests import KEPT_FROM
from transport.core import Log
from transport.errors import ClusterError
from transport.ids import NodeId


class TreeCopy:
    """Keeps the copy of corosync.conf in the tree up to date.

    due: True if `update` must be called, because the copy may be outdated or may have become writable.
    """

    def __init__(self, me: NodeId, replica: Replica, active_config: ActiveConfig, log: Log) -> None:
        self._me = me
        self._replica = replica
        self._active_config = active_config
        self._log = log
        self._running: Set[NodeId] = frozenset()
        self._writing = b""  # id of the pending operation
        self._refusal = ""  # why the last attempt was refused
        self.due = False

    def set_holders(self, running: Set[NodeId]) -> None:
        """Set the members that have the active configuration. Call this after the barrier."""
        self._running = running
        self.due = True

    def on_store_event(self, event: StoreEvent) -> bool:
        """Handle a store event. Return True if it is the outcome of a write that `update` proposed."""
        if isinstance(event, TreeChanged):
            self.due |= bool(self._refusal) or any(
                CONFIGURATION in (change.path, change.to) for change in event.changes
            )
        elif isinstance(event, TreeReplaced):
            self.due = True
        elif isinstance(event, Outcome):
            ours = event.operation.id == self._writing
            if ours:
                self._writing = b""
            self.due |= ours or bool(self._refusal)  # the configuration may have changed, or the tree may have room now
            return ours
        return False

    def update(self, now: float) -> bool:
        """Write the active configuration to corosync.conf in the tree, if the file differs.

        Only one member is responsible for this. Return True if this node proposed a write.
        """
        self.due = False
        replica, config = self._replica, self._active_config.config
        state = replica.state
        if (
            self._writing
            or replica.settings.local_mode
            or state.limits.level < KEPT_FROM
            or replica.write_refusal() is not None
        ):
            return False
        if min(self._running & set(replica.primary_members), default=0) != self._me:
            return False
        entry = state.get(CONFIGURATION)
        if entry is not None and entry.data == config.text:
            self._refusal = ""
            return False
        # The id depends on the log index, so each attempt is a separate operation.
        seen = b"%d %d %b" % (self._me, state.index, config.text)
        operation = Operation(
            hashlib.sha256(seen).digest()[:ID_BYTES],
            Kind.PUT,
            CONFIGURATION,
            config.text,
            condition=entry.revision if entry is not None else 0,
            writer=self._me,
            time=self._active_config.date() * 1_000_000_000,
        )
        try:
            refused = outcome_error(operation, state.dry_run(operation, CONFIGURATION)[0])
            if refused is not None:
                raise refused
            self._writing = operation.id
            replica.propose(operation, now)
        except ClusterError as error:
            self._writing = b""
            self._log_refusal(str(error))
            return False
        self._refusal = ""
        last = f"; last written by {config.name_of(entry.writer)}" if entry is not None else ""
        self._log.debug(f"config: updating {CONFIGURATION} in /etc/pve to version {config.config_version}{last}")
        return True

    def _log_refusal(self, refusal: str) -> None:
        """Log why corosync.conf in the tree cannot be updated, unless the reason is the same as last time."""
        if refusal != self._refusal:
            self._log.warning(f"config: cannot update {CONFIGURATION} in /etc/pve: {refusal}")
        self._refusal = refusal
