"""Adds the storages in the tree's storage.cfg to the list of storages that guests on this host may use.

This happens only when root chooses to trust the tree: during an installation, import or restore. A join only shows
them, because any member can write storage.cfg.
"""

from __future__ import annotations

import sqlite3
from functools import partial
from typing import Any

from cfs.io.database import DatabaseDamaged
from clusterd.admin.shared import this_node
from clusterd.admin.shared.report import ReportStep
from clusterd.client import Client, ClientError, Failed, NoDaemon
from clusterd.host import extensions
from clusterd.paths import STORAGES
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths


def allow_configured(paths: NodePaths, report: ReportStep, warn: ReportStep, *, only_first: bool = False) -> None:
    """Allow guests on this host to use the storages in storage.cfg, and report each storage.

    A failure is reported as a warning, not raised.

    only_first: do nothing if this host already has a list of allowed storages.
    """
    for extension in _load_extensions(paths):
        try:
            extension.allow_configured(partial(read_storages, paths), report, warn, only_first)
        except (ClientError, OSError) as error:
            warn(f"no storages were allowed for guests: {_describe(error)}; see `clusterctl storage list`")


def create_list(paths: NodePaths) -> None:
    """Create the list of allowed storages if it is missing, without allowing anything new. Raises OSError."""
    for extension in _load_extensions(paths):
        extension.create_list()


def show_unallowed(paths: NodePaths, warn: ReportStep) -> None:
    """Warn of the storages in storage.cfg that this host does not allow, with the commands that allow them."""
    for extension in _load_extensions(paths):
        try:
            extension.show_unallowed(*read_storages(paths), warn)
        except (ClientError, OSError) as error:
            warn(f"cannot check the cluster's storages: {_describe(error)}; see `clusterctl storage list`")


def _load_extensions(paths: NodePaths) -> list[Any]:
    """Return the modules that keep a list of storages. Only the host's own node has such lists."""
    return list(extensions.load_all("storages").values()) if paths.is_default else []


def _describe(error: ClientError | OSError) -> str:
    return error.message if isinstance(error, ClientError) else str(error)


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
