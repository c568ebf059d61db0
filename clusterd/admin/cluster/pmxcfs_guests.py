"""Checks that clusterd would not hide the guests that pmxcfs has on this host."""

from __future__ import annotations

import json

from clusterd.admin.importing import programs
from clusterd.admin.processes import service
from clusterd.client import Conflict
from clusterd.host.deadlines import call_within
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first
from transport.io.files import read_if_present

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
