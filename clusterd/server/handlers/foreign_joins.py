"""Finds the files that other programs leave behind when they fail to add a node.

Proxmox VE adds nodes with `pvecm addnode`, which its join wizard also uses. This command creates the new node's
directories, writes `corosync.conf.new`, and renames that file to `corosync.conf`. clusterd refuses the rename, because
the new node has no identity (clusterd/config/newcomers.py). The command then exits, leaving the directories and
`corosync.conf.new` behind.
"""

from __future__ import annotations

from cfs.tree.operations import Kind, Operation
from cfs.tree.state import TreeState
from clusterd.config.newcomers import differs_otherwise, nodes_without_identity
from clusterd.config.schema import ClusterConfig
from clusterd.control.requests.files import Part
from clusterd.paths import CONFIGURATION, node_folder


def find_leftovers(state: TreeState, refused: Operation, text: bytes, active: ClusterConfig) -> list[Part]:
    """Return the deletions that clean up after another program's refused attempt to add a node.

    Only the rejected configuration file and directories that contain no files are deleted.

    refused: the operation that would have changed corosync.conf.
    text:    the content that the file would have had.
    """
    newcomers = nodes_without_identity(text, active)
    if (
        refused.kind is not Kind.RENAME
        or refused.to != CONFIGURATION
        or not newcomers
        or differs_otherwise(text, active)
    ):
        return []
    source = state.get(refused.path)
    parts = [Part(op="rm", path=refused.path, revision=source.revision if source is not None else 0)]
    for name in newcomers:
        directory = state.get(node_folder(name))
        if directory is not None and directory.is_directory:
            below = state.ls(directory.path, recursive=True)
            if all(entry.is_directory for entry in below):
                parts += [Part(op="rm", path=entry.path) for entry in (*reversed(below), directory)]
    return parts
