"""Restarts this node's services once the other nodes can keep quorum without it.

A lock ensures that only one node restarts at a time. However, the lock is released as soon as the daemon stops, before
the node has rejoined. After taking the lock, a node therefore also waits until enough other nodes are up to date to
form a quorum.
"""

from __future__ import annotations

import math
from contextlib import ExitStack
from typing import TYPE_CHECKING

from clusterd.admin.active_config import load_active_config
from clusterd.admin.processes import service
from clusterd.client import Client, Conflict, Failed, NoQuorum, Timeout, UsageError
from clusterd.health.may_fail import describe_obstacle
from clusterd.health.verdict import cluster_state
from clusterd.host import disk_probe
from clusterd.host.waiting import Deadline
from quorum.what_if import QuorumForecast

if TYPE_CHECKING:
    from clusterd.admin.this_host import DaemonChange
    from clusterd.control.responses.status import Status
    from clusterd.state.node_paths import NodePaths
    from quorum.options import QuorumOptions

LOCK = "restart"
_INTERVAL = 0.5  # seconds between two checks of the other nodes
_DLM_GROUP = "dlm:controld"
_NOT_WORTH_WAITING = ("votes", "no_writes", "level", "foreign_arbiter", "arbiter_unknown")
"""The obstacles (clusterd/node/tolerance.py) that waiting does not remove. Some end only with the restart."""


def restart_node(client: Client, paths: NodePaths, timeout: float | None) -> DaemonChange:
    """Wait until the cluster can keep quorum without this node, then restart the node's services.

    timeout: the maximum wait in seconds, or None for no limit.
    Raises Timeout if the wait takes longer.
    Raises Conflict if the node would be fenced, or would be unable to start again.
    """
    with ExitStack() as held:
        _check_dlm(client)
        _check_disk(client, paths)
        _wait_for_turn(client, held, Deadline(timeout))
        _check_dlm(client)  # the wait may have taken hours
        _check_disk(client, paths)
        started = service.restart(paths)
    return {"pid": started.pid, "systemd": started.systemd, "changed": [f"clusterd was restarted, pid {started.pid}"]}


def _check_dlm(client: Client) -> None:
    """Raise Conflict if dlm_controld is connected. It would exit and abandon its locks, so the node would be fenced."""
    try:
        connected = client.programs()["connected"]
    except UsageError:  # a daemon of version 0.2.0 does not serve such programs
        return
    if any(program["group"] == _DLM_GROUP for program in connected):
        raise Conflict(
            "dlm_controld does not survive a restart of clusterd, and this node would be fenced; nothing was changed",
            "stop everything that uses DLM on this node, then run systemctl stop dlm",
        )


def _check_disk(client: Client, paths: NodePaths) -> None:
    """Raise Conflict if the daemon's disk is not writable, because the daemon could not start again after stopping."""
    text = "this node cannot write to its disk, so it could not join again"
    hint = "free some space, or repair that disk; to restart anyway, run `clusterctl stop` and `clusterctl start`"
    if client.status()["store"]["state"] == "disk_error":
        raise Conflict(f"{text}; nothing was changed", hint)
    try:
        disk_probe.time_writes(paths.state, 1)  # an idle daemon may not have noticed yet
    except Failed as error:
        raise Conflict(f"{text} ({error.message}); nothing was changed", hint) from None


def _wait_for_turn(client: Client, held: ExitStack, deadline: Deadline) -> None:
    """Take the restart lock, and wait until the other nodes can keep quorum without this node.

    Return immediately if this node is not quorate.

    held: an ExitStack that holds the lock until the daemon stops.
    Raises Timeout if the deadline passes.
    """
    while _has_quorum(status := client.status()):
        left = None if math.isinf(deadline.left) else max(0.001, deadline.left)
        lease = client.lease(LOCK, text="clusterctl node restart", wait=left)
        try:
            held.enter_context(lease)
        except NoQuorum as error:  # a quorate node whose store is read-only
            if not deadline.sleep(_INTERVAL):
                raise Timeout(f"{error.message}; nothing was changed", "run clusterctl status") from None
            continue
        while not lease.lost:
            status = client.status()
            missing = find_missing(status, load_active_config(client, status["node"]["id"]).quorum)
            if not missing:
                return
            if not deadline.sleep(_INTERVAL):
                text = f"restarting this node now would cost the cluster its quorum: {', '.join(missing)}"
                raise Timeout(
                    f"{text}; nothing was changed",
                    "see `clusterctl status`; to restart anyway, run `clusterctl stop` and `clusterctl start`",
                )


def _has_quorum(status: Status) -> bool:
    return status["quorum"]["quorate"] and "Forced" not in status["quorum"]["flags"]


def missing_nodes(status: Status) -> list[str]:
    """Return a phrase such as `n2 is offline` for each node that is offline or not up to date.

    If there is no such node, return any other temporary reason to delay a restart.
    """
    current = set(status["store"]["durable_on"])
    missing = [f"{node['name']} is offline" for node in status["nodes"] if not node["online"]]
    behind = [node["name"] for node in status["nodes"] if node["online"] and node["id"] not in current]
    missing += [f"{name} is not up to date" for name in behind]
    return missing or [describe_obstacle(status)] * _is_worth_waiting(status)


def _is_worth_waiting(status: Status) -> bool:
    return "tolerance" in status and status["tolerance"]["obstacle"] not in _NOT_WORTH_WAITING


def find_missing(status: Status, options: QuorumOptions) -> list[str]:
    """Return the reasons why this node must wait before restarting, or an empty list if it may restart now.

    The list is also empty if waiting would not help: all nodes are online and up to date, and the arbiter works.
    """
    current, missing = set(status["store"]["durable_on"]), missing_nodes(status)
    if "may_fail" in status and status["node"]["id"] in status["may_fail"]["nodes"]:
        return []
    if _is_worth_waiting(status):
        return missing
    state = cluster_state(status, options)
    others = [node for node in state.votes if node in current and node != status["node"]["id"]]
    if missing and others and QuorumForecast(options, state, str).after_membership(others).quorate:
        return []
    return missing
