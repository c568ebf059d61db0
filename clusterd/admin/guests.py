"""Finds the virtual machines and containers that are configured in this host's tree."""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import NamedTuple

from clusterd.admin.importing import programs
from clusterd.admin.processes import service
from clusterd.client import Client, Conflict
from clusterd.host.deadlines import call_within
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first
from transport.io.files import read_if_present


class Guests(NamedTuple):
    """The guests in this host's tree.

    own:    ids of the guests in this host's directory.
    others: `ID of NODE` for each guest of another node, left over from a cluster that this host has left.
    """

    own: tuple[int, ...]
    others: tuple[str, ...]


def find_guests(paths: NodePaths, names: Collection[str]) -> Guests:
    """Return the guests in this host's tree, whether or not the daemon is running. Raises OSError or ClientError.

    names: the names that identify this host. Guests stored under one of them count as its own.
    """
    if service.running_pid(paths) is None:
        found = old_cluster.find_guests(paths)
    else:
        with Client(paths.socket, name="clusterctl") as client:
            listed = json.loads(client.special(".vmlist")["text"]).get("ids", {})
        found = {int(number): str(guest["node"]) for number, guest in listed.items()}
    return Guests(
        tuple(sorted(number for number, node in found.items() if node in names)),
        tuple(f"{number} of {node}" for number, node in sorted(found.items()) if node not in names),
    )


_PMXCFS_TIMEOUT = 10.0  # seconds


def check_no_pmxcfs_guests(paths: NodePaths) -> None:
    """Raise Conflict if pmxcfs has guests on this host, because clusterd's files would replace their configurations."""
    if not paths.is_default or not programs.is_running(programs.PMXCFS):
        return
    data = call_within(_PMXCFS_TIMEOUT, lambda: read_if_present(service.MOUNT / ".vmlist"), "pmxcfs did not respond")
    listed = json.loads(data or b"{}").get("ids", {})
    if listed:
        text = f"pmxcfs has guests on this host ({join_first(sorted(map(int, listed)))}), which clusterd would hide"
        hint = "back them up and remove them, or move them with their cluster: run `clusterctl import`"
        raise Conflict(text, hint)
