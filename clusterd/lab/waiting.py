"""Waits until a lab is ready: queries its daemons until they agree, or reports why they do not."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from clusterd.client import Client, ClientError, ConfigRefused, Failed, NoDaemon, Timeout
from clusterd.control import sockets
from clusterd.control.codes import ARBITER, EXIT_STATUS
from clusterd.host.waiting import Deadline
from clusterd.lab import cuts, layout, process
from clusterd.lab.layout import Lab, describe
from clusterd.text import format_ids

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

_POLL = 0.05  # seconds between two rounds of queries
_POLL_PER_NODE = 0.05  # further seconds for each node above _FEW_NODES; the daemons would be busy with their answers
_FEW_NODES = 9
_STABLE_AFTER = 1.0  # seconds a ring must last if its members cannot be predicted
_UNREACHABLE_AFTER = 3.0  # seconds a ring must last before a node counts as unreachable without a cut
_STORE_TIMEOUT = 2.0  # seconds for a synced store to become writable; on a full disk it never does
_LOG_LINES = 15


class Progress:
    """Reports what a command is waiting for, without repeating the same message."""

    def __init__(self, tell: Callable[[str], None]) -> None:
        self._report = tell
        self._last = ""

    def __call__(self, what: str) -> None:
        if what != self._last:
            self._last = what
            self._report(what)


def wait_until_answering(lab: Lab, nodes: list[int], deadline: float, progress: Progress) -> None:
    """Wait until each node's daemon answers.

    Raises ConfigRefused if a daemon has rejected its configuration, and Failed if it has exited for another reason.
    Raises Timeout if the deadline passes.
    """
    for ident in nodes:
        progress(f"waiting for {describe(ident)} to start")
        while not _is_answering(lab, ident):
            require_running(lab, [ident])
            _pause(deadline, f"{describe(ident)} is not responding yet", lab)


def wait_until_complete(lab: Lab, deadline: float, progress: Progress) -> None:
    """Wait until all nodes are members of one ring, quorate, synced and writable."""

    def lacks(views: dict[int, Status]) -> str:
        for ident in lab.ids:
            view = views.get(ident)
            if view is None or view["ring"]["phase"] != "operational" or view["ring"]["members"] != lab.ids:
                members = format_ids(view["ring"]["members"], "no members") if view is not None else "no members"
                return f"node {ident} sees {members} instead of all {len(lab.ids)} nodes"
            if not view["quorum"]["quorate"]:
                return f"node {ident} is not quorate: {view['quorum']['reason']}"
            if view["store"]["state"] != "synced" or not view["store"]["writable"]:
                return f"node {ident}'s store is {view['store']['state']} and not yet writable"
        return _ring_difference([views[ident] for ident in lab.ids])

    _wait_until(lab, lab.ids, lacks, deadline, progress)


def wait_until_stable(lab: Lab, started: list[int], deadline: float, progress: Progress) -> None:
    """Wait until the started nodes have formed a stable ring with all the running nodes that they can reach.

    If a started node is quorate, also wait until its store is synced.

    The membership cannot be predicted if reachability is not transitive: A and B both reach C, but not each other.
    In that case, a ring is accepted after one second if all its members agree on it.

    A node may also be missing without any cut, for example because of a firewall. In that case, the ring is accepted
    once it has lasted for three seconds and all paths to the missing node are down.
    """
    watch = _RingAges()

    def lacks(views: dict[int, Status]) -> str:
        running = sorted(views)
        reach = cuts.reachable_nodes(lab, running)
        for ident in started:
            if ident not in views:
                return f"node {ident} is not responding"
            view = views[ident]
            members = view["ring"]["members"]
            together = _connected_nodes(reach, ident)
            clear = all(reach[node] == together for node in together)
            missing = clear and members != sorted(together)
            if missing and watch.age(ident, view["ring"]["id"]) >= _UNREACHABLE_AFTER:
                missing = not _unreachable(lab, ident, together - set(members))
            if view["ring"]["phase"] != "operational" or missing:
                seen = format_ids(members, "no members")
                return f"node {ident} sees {seen} instead of {format_ids(sorted(together))}"
            apart = _ring_difference([views[node] for node in members if node in views])
            if apart:
                return apart
            if not clear and watch.age(ident, view["ring"]["id"]) < _STABLE_AFTER:
                return f"node {ident}'s ring is not stable yet"
            store = _unready_store(view, watch.age(ident, view["ring"]["id"]))
            if store:
                return f"node {ident}'s store is {store}"
        return ""

    _wait_until(lab, started, lacks, deadline, progress)


class _RingAges:
    """Records when each node first reported its current ring."""

    def __init__(self) -> None:
        self._since: dict[int, tuple[str | None, float]] = {}

    def age(self, ident: int, ring: str | None) -> float:
        if self._since.get(ident, ("", 0.0))[0] != ring:
            self._since[ident] = (ring, time.monotonic())
        return time.monotonic() - self._since[ident][1]


def _unready_store(view: Status, age: float) -> str:
    """Return the store's state if the store is not ready yet but worth waiting for. Otherwise, return "".

    A store is not worth waiting for if it is damaged or has no quorum. The same applies if it has been synced for some
    time but is still read-only.
    """
    state = view["store"]["state"]
    if not view["quorum"]["quorate"] or state not in ("syncing", "synced"):
        return ""
    opened = state == "synced" and (view["store"]["writable"] or age >= _STORE_TIMEOUT)
    return "" if opened else state


def _unreachable(lab: Lab, ident: int, others: set[int]) -> bool:
    """Return True if a node reports that all its paths to the nodes in `others` are down."""
    try:
        with Client(lab.socket(ident), timeout=1.0, name="lab") as client:
            return not any(row["state"] == "up" for row in client.links()["links"] if row["peer"] in others)
    except ClientError:
        return False


def read_statuses(lab: Lab, timeout: float) -> dict[int, Status]:
    """Return the status of each running daemon that answers within `timeout` seconds."""
    found: dict[int, Status] = {}
    for ident in lab.ids:
        if process.read_state(lab.node_dir(ident)).state != "running":
            continue
        try:
            with Client(lab.socket(ident), timeout=timeout, name="lab") as client:
                found[ident] = client.status()
        except ClientError:
            continue
    return found


def require_running(lab: Lab, nodes: list[int]) -> None:
    """Raise an error if the daemon of any of these nodes has exited.

    If the daemon rejected its configuration, raise ConfigRefused with all the problems that it logged. Otherwise, raise
    Failed with the last lines of its log.
    """
    for ident in nodes:
        found = process.read_state(lab.node_dir(ident))
        if found.state not in ("running", "paused"):
            lines = last_lines(lab.log(ident), process.last_run_offset(lab.node_dir(ident)))
            problems = [line for line in lines if ident != ARBITER and line.startswith(lab.config(ident))]
            if found.exit == EXIT_STATUS["CONFIG"] and problems:
                raise ConfigRefused(f"node {ident} refused its configuration", "", ident, problems=problems)
            status = "" if found.exit is None else f" with status {found.exit}"
            raise Failed(f"{describe(ident)} exited{status}", f"see {lab.log(ident)}", ident, log=lines)


def last_lines(path: str, start: int = 0) -> list[str]:
    """Return the last lines of a log, starting no earlier than byte `start`."""
    try:
        with open(path, "rb") as file:
            file.seek(max(start, file.seek(0, 2) - 8192))
            return file.read().decode(errors="replace").splitlines()[-_LOG_LINES:]
    except OSError:
        return []


def _wait_until(
    lab: Lab, nodes: list[int], lacks: Callable[[dict[int, Status]], str], deadline: float, progress: Progress
) -> None:
    while True:
        require_running(lab, nodes)
        lacking = lacks(read_statuses(lab, 1.0))
        if not lacking:
            return
        progress(lacking)
        _pause(deadline, lacking, lab)


def _pause(deadline: float, lacking: str, lab: Lab) -> None:
    seconds = _POLL + _POLL_PER_NODE * max(0, len(lab.ids) - _FEW_NODES)
    if not Deadline(deadline - time.monotonic()).sleep(seconds):
        hint = "cuts are active" if layout.read_json(lab.cuts_file) else lab.command("status")
        raise Timeout(f"not ready in time: {lacking}", hint)


def _is_answering(lab: Lab, ident: int) -> bool:
    try:
        if ident == ARBITER:
            with contextlib.closing(sockets.connect(lab.socket(ident), 1.0)):
                return True
        with Client(lab.socket(ident), timeout=1.0, name="lab") as client:
            client.connect()
    except (NoDaemon, OSError):
        return False
    return True


def _connected_nodes(reach: dict[int, set[int]], start: int) -> set[int]:
    """Return all nodes that can be reached from `start`, directly or through others."""
    found = {start}
    while grown := {node for known in found for node in reach[known]} - found:
        found |= grown
    return found


def _ring_difference(views: list[Status]) -> str:
    rings = {(view["ring"]["id"], view["ring"]["phase"]) for view in views}
    return "" if len(rings) <= 1 else f"rings differ: {', '.join(sorted(str(ring) for ring, _ in rings))}"
