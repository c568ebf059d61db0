"""Resolves an interrupted join whose command is no longer running. The daemon or the next command calls this module.

A join is complete when the cluster gives the new node its vote (server/admission/admission.py). A node with a vote
keeps its new files. A node without a vote restores its previous files after JOIN_DEADLINE, or immediately if it has
been removed from the cluster. If the node requested its vote but received no reply, it must first contact the other
nodes to find out whether it has one.
"""

from __future__ import annotations

from collections.abc import Callable

from clusterd.config.schema import ClusterConfig
from clusterd.control.codes import JOIN_DEADLINE
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from transport.core import Log


def has_vote(config: ClusterConfig | None) -> bool:
    """Return True if this host has a vote in its configuration."""
    return config is not None and config.transport.nodes[config.me].votes > 0


def quarantine_reason(cluster: str) -> str:
    """Return the reason to show for the old store in the list of quarantined data."""
    return f"before this host joined the cluster {cluster}"


def restore_at_start(paths: NodePaths, log: Callable[[str], object]) -> bool:
    """Restore this host's previous files if an interrupted join has left the new ones incomplete.

    Call this before the daemon starts. The missing files will never be written, because the join command is no longer
    running. Return False if there is no previous configuration to start with. Raises OSError.
    """
    swap = FileSwap(paths)
    if not swap.pending or swap.complete or not swap.lock():
        return True
    try:
        had = swap.restore()
    finally:
        swap.unlock()
    log("join interrupted: restored this host's previous state")
    return had


class UnfinishedJoin:
    """An interrupted join, resolved by the running daemon.

    The methods block on disk access, so they must not be called on the event loop.
    """

    def __init__(self, paths: NodePaths, log: Log) -> None:
        self._swap = FileSwap(paths)
        self._log = log
        self.pending = self._swap.pending
        """False once the join has been resolved. It stays False, because no join can start while the daemon runs."""

    def resolve(self, config: ClusterConfig, seconds: float) -> bool:
        """Complete the join if possible. Return True if this host must restore its previous files.

        seconds: time since the daemon started.
        """
        if not self._swap.pending:
            self.pending = False
        elif has_vote(config):
            if self._swap.lock():
                self._swap.keep_new_files(quarantine_reason(config.cluster_name))
                self._swap.unlock()
                self._log.info(f"join complete: this host is a member of cluster {config.cluster_name}")
                self.pending = False
        elif seconds >= JOIN_DEADLINE and not self._swap.vote_requested and self._swap.lock():
            self._swap.unlock()
            return True
        return False

    def restore(self) -> bool | None:
        """Restore the previous files after the daemon has stopped.

        Return True if there is a previous configuration to start with. Return None if the join has already been
        resolved, or if a command is resolving it now. Raises OSError.
        """
        if not self._swap.pending or not self._swap.lock():
            return None
        had = self._swap.restore()
        self._swap.unlock()
        self._log.warning("join not completed: restored this host's previous state")
        return had
