"""Adds the storages in the tree's storage.cfg to the list of storages that guests on this host may use.

This happens only when root chooses to trust the tree: during an installation, join, import or restore.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Collection

from cfs.io.database import DatabaseDamaged
from clusterd.admin.shared import this_node
from clusterd.admin.shared.report import ReportStep
from clusterd.client import Client, ClientError, Failed, NoDaemon
from clusterd.config.section_file import replace_section
from clusterd.host import extensions
from clusterd.paths import STORAGES
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths


def allow_configured(
    paths: NodePaths, report: ReportStep, warn: ReportStep, *, only_first: bool = False, skipped: Collection[str] = ()
) -> None:
    """Allow guests on this host to use the storages in storage.cfg, and report each storage.

    A failure is reported as a warning, not raised.

    only_first: do nothing if this host already has a list of allowed storages.
    skipped:    the storages that this host had before it joined. Root has already allowed those that it trusts.
    """

    def read() -> tuple[str, str]:
        text, node = read_storages(paths)
        for name in skipped:
            text = replace_section(text, name, None)
        return text, node

    for allow in extensions.load_all("storages").values() if paths.is_default else ():
        try:
            allow(read, report, warn, only_first)
        except (ClientError, OSError) as error:
            reason = error.message if isinstance(error, ClientError) else str(error)
            warn(f"no storages were allowed for guests: {reason}; see `clusterctl storage list`")


def read_storages(paths: NodePaths) -> tuple[str, str]:
    """Return the text of storage.cfg and this node's name, even if the daemon is not running.

    Raises ClientError or OSError.
    """
    if (config := this_node.read_own_config(paths)) is None:
        return "", ""
    try:
        with Client(paths.socket, name="clusterctl") as client:
            data = b"".join(file["data"] for file in client.files([STORAGES])["files"])
    except NoDaemon:
        try:
            tree = old_cluster.read_state(paths)
        except (DatabaseDamaged, sqlite3.Error, ValueError) as error:
            raise Failed(f"this node's store cannot be read: {error}") from None
        data = b"".join(bytes(entry.data) for entry in tree.ls() if entry.path == STORAGES) if tree else b""
    return data.decode(errors="replace"), config.name_of(config.me)
