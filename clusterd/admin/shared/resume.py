"""Locks this host's files, so that only one command changes them at a time, and resolves an interrupted join."""

from __future__ import annotations

from clusterd.admin.processes import service
from clusterd.admin.shared import this_node
from clusterd.client import Client, Failed
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from clusterd.state.unfinished_join import has_vote, quarantine_reason

_LOCK_TIMEOUT = 30.0
"""Seconds to wait for another command or its guardian to release the lock."""


def lock_host_files(paths: NodePaths) -> FileSwap:
    """Lock this host's files against other commands, and complete or roll back an interrupted join.

    Raises Denied if the node's directories are not writable, and Failed if another command holds the lock.
    File access can also raise OSError.
    """
    paths.make_directories()
    swap = FileSwap(paths)
    if not swap.lock(_LOCK_TIMEOUT):
        raise Failed("another clusterctl command is changing this host", "run the command again when it has finished")
    if swap.pending:
        _resolve(paths, swap)
    return swap


def _resolve(paths: NodePaths, swap: FileSwap) -> None:
    config = this_node.read_own_config(paths) if swap.complete else None
    if config is not None and has_vote(config):
        swap.keep_new_files(quarantine_reason(config.cluster_name))
        return
    if swap.vote_requested and service.running_pid(paths) is not None:
        with Client(paths.socket, name="clusterctl") as client:
            status = client.status()
        if not status["quorum"]["quorate"] and not status["cluster"]["removed"]:
            text = "an earlier join was interrupted at the last step, and the other nodes cannot be reached yet"
            raise Failed(text, "clusterd will complete the join once it reaches the other nodes; run clusterctl status")
    service.stop(paths)
    if swap.restore():
        service.start(paths)
    service.release_unused_mount_point(paths)
