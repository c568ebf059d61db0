"""Restarts this node's services once the other nodes can keep quorum without it.

Nodes queue for the lease LOCK, which ends as soon as its holder's daemon stops. The holder therefore also takes the
lock directory RESTARTING, which outlives the daemon and expires by itself. It releases that when it can write again.
"""

from __future__ import annotations

import math
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING

from cfs.tree.locks import LOCK_DIRECTORY, LOCK_TIMEOUT
from clusterd.admin.processes import outcomes, service
from clusterd.admin.shared.active_config import load_active_config
from clusterd.client import Client, ClientError, Conflict, Failed, LimitExceeded, NoQuorum, Timeout
from clusterd.health.may_fail import describe_obstacle
from clusterd.health.verdict import cluster_state
from clusterd.host import disk_probe, extensions
from clusterd.host.waiting import Deadline, wait_until
from clusterd.text import is_missing
from quorum.what_if import QuorumForecast

if TYPE_CHECKING:
    from clusterd.admin.processes.this_host import DaemonChange
    from clusterd.control.responses.status import Status
    from clusterd.state.node_paths import NodePaths
    from quorum.options import QuorumOptions

LOCK = "restart"
RESTARTING = f"{LOCK_DIRECTORY}/clusterd-restart"
RETURN_TIMEOUT = 60.0
"""Seconds to wait for the restarted node to accept writes."""
_ANYWAY = "see `clusterctl status`; to restart anyway, run `clusterctl stop` and `clusterctl start`"
_INTERVAL = 0.5  # seconds between two checks of the other nodes
_DLM_GROUP = "dlm:controld"
_NOT_WORTH_WAITING = ("votes", "no_writes", "level", "foreign_arbiter", "arbiter_unknown")
"""The obstacles (clusterd/node/tolerance.py) that waiting does not remove. Some end only with the restart."""


def restart_node(client: Client, paths: NodePaths, timeout: float | None) -> DaemonChange:
    """Wait until the cluster can keep quorum without this node, then restart the node's services.

    timeout: the maximum wait in seconds, or None for no limit.
    Raises Timeout if the wait takes longer.
    Raises Conflict if the node would be fenced, or would be unable to start again.
    Raises Failed if a service does not come back, or if the node no longer accepts writes.
    """
    with ExitStack() as held:
        _check_dlm(client)
        _check_disk(client, paths)
        locked = _wait_for_turn(client, held, Deadline(timeout))
        _check_dlm(client)  # the wait may have taken hours
        _check_disk(client, paths)
        running = outcomes.list_running(paths)
        service.restart_mount(paths)  # first, so that the new version keeps writers waiting
        for planned_restart in extensions.load_all("restarts").values():
            held.enter_context(planned_restart(client, paths))
        started = service.restart(paths)
        text = f"clusterd was restarted, pid {started.pid}"
        if locked and not wait_until(lambda: _is_writable(client), RETURN_TIMEOUT, _INTERVAL / 5):
            raise Failed(f"{text}, but accepts no writes after {RETURN_TIMEOUT:.0f} s", "run clusterctl status")
    outcomes.check_restarted(paths, running)
    return {"pid": started.pid, "systemd": started.systemd, "changed": [text]}


def _is_writable(client: Client) -> bool:
    with suppress(ClientError):
        return client.status()["store"]["writable"]
    return False


def _check_dlm(client: Client) -> None:
    """Raise Conflict if dlm_controld is connected. It would exit and abandon its locks, so the node would be fenced."""
    connected = client.programs()["connected"]
    if any(program["group"] == _DLM_GROUP for program in connected):
        raise Conflict(
            "dlm_controld does not survive a restart of clusterd, and this node would be fenced; nothing was changed",
            "stop everything that uses DLM on this node, then run systemctl stop dlm",
        )


def _check_disk(client: Client, paths: NodePaths) -> None:
    """Raise Conflict if the daemon's disk is not writable, because the daemon could not start again after stopping."""
    text = "this node cannot write to its disk, so it could not rejoin the cluster after a restart"
    hint = "see `clusterctl status` for the fix; to restart anyway, run `clusterctl stop` and `clusterctl start`"
    if client.status()["store"]["state"] == "disk_error":
        raise Conflict(f"{text}; nothing was changed", hint)
    try:
        disk_probe.time_writes(paths.state, 1)  # an idle daemon may not have noticed yet
    except Failed as error:
        raise Conflict(f"{text} ({error.message}); nothing was changed", hint) from None


def _wait_for_turn(client: Client, held: ExitStack, deadline: Deadline) -> bool:
    """Take the restart locks once no other node is restarting, and the others can keep quorum without this node.

    Return False, without the locks, if this node is not quorate. If the reason may be another node's restart, wait for
    that first.

    held: an ExitStack that releases the locks.
    Raises Timeout if the deadline passes.
    """
    while True:
        expiry = Deadline(LOCK_TIMEOUT)  # without quorum, nobody deletes an expired lock
        while not _has_quorum(status := client.status()):
            if not (other := _describe_restart(client, status)) or not expiry.left:
                return False
            _pause(deadline, other)
        left = None if math.isinf(deadline.left) else max(0.001, deadline.left)
        lease = client.lease(LOCK, text="clusterctl node restart", wait=left)
        try:
            with ExitStack() as attempt:
                attempt.enter_context(lease)
                while not lease.lost:
                    if reason := _find_reason_to_wait(client):
                        _pause(deadline, reason)
                    else:
                        _take_lock(client, attempt)
                        held.push(attempt.pop_all())
                        return True
        except NoQuorum as error:  # a quorate node whose store is read-only
            _pause(deadline, error.message, "run clusterctl status")


def _pause(deadline: Deadline, reason: str, hint: str = _ANYWAY) -> None:
    """Sleep until the next check. Raises Timeout, with the reason for waiting, if the deadline has passed."""
    if not deadline.sleep(_INTERVAL):
        raise Timeout(f"{reason}; nothing was changed", hint) from None


def _find_reason_to_wait(client: Client) -> str:
    status = client.status()
    if other := _describe_restart(client, status):
        return other
    missing = find_missing(status, load_active_config(client, status["node"]["id"]).quorum)
    return f"the cluster would lose quorum if this node restarted now: {', '.join(missing)}" if missing else ""


def _describe_restart(client: Client, status: Status) -> str:
    """Return a phrase such as `n2 is restarting` if another node holds RESTARTING, otherwise ""."""
    try:
        holder = client.stat(RESTARTING)["writer"]
    except ClientError:  # also if the store is not readable, which a restart may repair
        return ""
    others = (node for node in status["nodes"] if node["id"] != status["node"]["id"])
    return next((f"{node['name']} is restarting" for node in others if node["id"] == holder), "")


def _take_lock(client: Client, held: ExitStack) -> None:
    """Take RESTARTING anew, even if an interrupted command has left it, so that it does not expire during the restart.

    A store that is full has no room for the lock. The restart then relies on the lease alone.
    """

    def release() -> None:
        with suppress(ClientError):  # it expires
            client.remove(RESTARTING)

    release()
    held.callback(release)
    with suppress(LimitExceeded):
        client.mkdir(RESTARTING, parents=True)


def _has_quorum(status: Status) -> bool:
    return status["quorum"]["quorate"] and "Forced" not in status["quorum"]["flags"]


def missing_nodes(status: Status) -> list[str]:
    """Return a phrase such as `n2 is offline` for each node that is offline or not up to date.

    If there is no such node, return any other temporary reason to delay a restart.
    """
    current = set(status["store"]["durable_on"])
    missing = [f"{node['name']} is offline" for node in status["nodes"] if is_missing(node)]
    behind = [node["name"] for node in status["nodes"] if node["online"] and node["id"] not in current]
    missing += [f"{name} is not up to date" for name in behind]
    return missing or [describe_obstacle(status)] * _is_worth_waiting(status)


def _is_worth_waiting(status: Status) -> bool:
    return status["tolerance"]["obstacle"] not in _NOT_WORTH_WAITING


def find_missing(status: Status, options: QuorumOptions) -> list[str]:
    """Return the reasons why this node must wait before restarting, or an empty list if it may restart now.

    The list is also empty if waiting would not help: all nodes are online and up to date, and the arbiter works.
    """
    current, missing = set(status["store"]["durable_on"]), missing_nodes(status)
    if status["node"]["id"] in status["may_fail"]["nodes"]:
        return []
    if _is_worth_waiting(status):
        return missing
    state = cluster_state(status, options)
    others = [node for node in state.votes if node in current and node != status["node"]["id"]]
    if missing and others and QuorumForecast(options, state, str).after_membership(others).quorate:
        return []
    return missing
