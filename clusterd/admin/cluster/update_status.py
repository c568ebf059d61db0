"""Reports the progress of an update: each node's version, the store's active feature level, and the next step."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, TypedDict

from clusterd import __version__
from clusterd.admin.node.restart import missing_nodes
from clusterd.admin.shared.active_config import load_active_config
from clusterd.client import Client, NotFound
from clusterd.health import running_version
from clusterd.health.running_version import RunningVersion
from clusterd.health.verdict import cluster_state
from clusterd.text import is_asleep, join_names
from quorum.what_if import QuorumForecast

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node, Status
    from quorum.options import QuorumOptions

FEATURES = {2: "locks, transactions, appends and mounts"}
"""Store level (cfs/limits.py) -> what needs it."""
RESTART = "clusterctl node restart"


class NodeVersion(TypedDict):
    """The program that a node runs, as far as it is known. quorate_without: True if the others can spare the node."""

    id: int
    name: str
    online: bool
    local: bool
    version: str | None
    build: str | None
    since: float | None
    level: int | None
    quorate_without: bool | None


class StoreLevel(TypedDict):
    """The store level in use, the highest one that any node supports, and the nodes that prevent it."""

    active: int | None
    newest: int | None
    blocked_by: list[int]


class NextUpdate(TypedDict):
    """The next node to update. install: the version to install first, if any. wait_for: what has to change before."""

    id: int
    name: str
    install: str | None
    command: str
    quorate_without: bool | None
    wait_for: list[str]


class UpdateStatus(TypedDict):
    """The progress of an update. outdated: the ids of the nodes that do not run the newest version."""

    time: float
    nodes: list[NodeVersion]
    installed: str
    newest: str
    outdated: list[int]
    level: StoreLevel
    next: NextUpdate | None


def check_update(client: Client) -> UpdateReport:
    """Read the versions of all nodes, and compare them with the one installed on this host."""
    answer = client.status()
    options = load_active_config(client, answer["node"]["id"]).quorum
    return UpdateReport(answer, options, _running_versions(client, answer), __version__)


def _running_versions(client: Client, status: Status) -> dict[int, RunningVersion]:
    """Return node id -> the clusterd version that the node runs, for the nodes whose version is known."""
    found = {}
    for node in status["nodes"]:
        running = None
        try:
            running = RunningVersion.decode(client.value(running_version.KEY, node["name"])["data"])
        except NotFound:
            if node["local"]:
                running = RunningVersion(status["node"]["version"], status["time"] - status["node"]["uptime_s"])
        if running is not None:
            found[node["id"]] = running
    return found


class UpdateReport:
    """Reports the progress of an update, as JSON data and as text.

    status:    one node's answer to `status`.
    options:   the quorum options of the active configuration.
    running:   node id -> the last version that the node is known to have run.
    installed: the version installed on this host, which its daemon may not be running yet.
    """

    def __init__(
        self, status: Status, options: QuorumOptions, running: Mapping[int, RunningVersion], installed: str
    ) -> None:
        self._status = status
        self._installed = installed
        self._running = running
        self._names = {node["id"]: node["name"] for node in status["nodes"]}
        self._behind = {node["id"] for node in status["nodes"] if node["online"]} - {*status["store"]["durable_on"]}
        self._forecast: QuorumForecast | None = None
        if status["quorum"]["quorate"]:
            self._forecast = QuorumForecast(options, cluster_state(status, options), self._names.__getitem__)

    @property
    def asleep(self) -> set[int]:
        """The ids of the sleeping nodes."""
        return {node["id"] for node in self._status["nodes"] if is_asleep(node)}

    # -- as data ---------------------------------------------------------------------------------------------

    def answer(self) -> UpdateStatus:
        """Return the answer for `--json`."""
        newest = max((self._installed, *(one.version for one in self._running.values())), key=_order)
        nodes = [self._node(node) for node in self._status["nodes"]]
        outdated = [node for node in nodes if node["version"] not in (newest, None)]
        return {
            "time": self._status["time"],
            "nodes": nodes,
            "installed": self._installed,
            "newest": newest,
            "outdated": [node["id"] for node in outdated],
            "level": self._level(nodes),
            "next": self._next(outdated, newest),
        }

    def _node(self, node: Node) -> NodeVersion:
        running = self._running.get(node["id"])
        return {
            "id": node["id"],
            "name": node["name"],
            "online": node["online"],
            "local": node["local"],
            "version": running.version if running else None,
            "build": running.build if running else None,
            "since": running.since if running else None,
            "level": node["level"] or (running.level if running else None),
            "quorate_without": self._quorate_without(node["id"]) if node["online"] else None,
        }

    def _quorate_without(self, node: int) -> bool | None:
        """Return True if the cluster stays writable without this node, or None if there is no quorum now.

        The answer normally comes from the daemon's status. If the arbiter has not reported the state of its disk yet,
        count the votes of the other nodes whose stores are up to date.
        """
        if self._forecast is None:
            return None
        if self._status["tolerance"]["obstacle"] != "arbiter_unknown":
            return node in self._status["may_fail"]["nodes"]
        lost = {node, *self._behind} & {*self._forecast.members}
        return len(lost) < len(self._forecast.members) and self._forecast.after_loss(sorted(lost)).quorate

    def _level(self, nodes: list[NodeVersion]) -> StoreLevel:
        """Return the store's active feature level, the highest supported level, and the nodes blocking an upgrade."""
        active = self._status["store"]["level"]
        newest = max((node["level"] for node in nodes if node["level"]), default=active)
        blocked = [node["id"] for node in nodes if not node["online"] or (node["level"] or 0) < (newest or 0)]
        return {"active": active, "newest": newest, "blocked_by": blocked if active != newest else []}

    def _next(self, outdated: list[NodeVersion], newest: str) -> NextUpdate | None:
        """Return the next node to update and the prerequisites for doing so, or None if no node is outdated."""
        if not outdated:
            return None

        def order(one: NodeVersion) -> tuple[bool, bool, bool, int]:
            """Return the sort key that decides which node to update first.

            Online nodes come first. Among them, prefer nodes that are not needed for quorum. As a last criterion before
            the node id, prefer the local node if it only needs a restart.
            """
            return not one["online"], not one["quorate_without"], not self._is_installed(one, newest), one["id"]

        node = min(outdated, key=order)
        return {
            "id": node["id"],
            "name": node["name"],
            "install": None if self._is_installed(node, newest) else newest,
            "command": RESTART,
            "quorate_without": node["quorate_without"],
            "wait_for": [] if node["quorate_without"] or not node["online"] else missing_nodes(self._status),
        }

    def _is_installed(self, node: NodeVersion, newest: str) -> bool:
        return node["local"] and self._installed == newest

    # -- as text ---------------------------------------------------------------------------------------------

    def summary(self) -> list[str]:
        """Describe what is left to update, and the next step."""
        answer = self.answer()
        return [*self._version_lines(answer), *self._level_lines(answer["level"]), *self._next_lines(answer)]

    def _version_lines(self, answer: UpdateStatus) -> list[str]:
        unknown = [node["id"] for node in answer["nodes"] if node["version"] is None]
        lines = []
        if answer["outdated"]:
            lines.append(f"Not updated to {answer['newest']} yet: {self._join(answer['outdated'])}.")
        elif not unknown:
            lines.append(f"All nodes run clusterd {answer['newest']}.")
        if unknown:
            lines.append(f"Unknown version, not online since this node started: {self._join(unknown)}.")
        return lines

    def _level_lines(self, level: StoreLevel) -> list[str]:
        """Return a line about store features that are supported but not active yet, or no lines if there are none."""
        active, newest = level["active"], level["newest"]
        if active is None or newest is None or active == newest:
            return []
        new = [text for number, text in FEATURES.items() if active < number <= newest] or ["new features"]
        text = f"Not used yet: {', '.join(new)} (feature level {newest})."
        if level["blocked_by"]:
            return [f"{text} This needs {self._join(level['blocked_by'])} to be online and updated."]
        return [f"{text} This becomes active when it is first needed."]

    def _next_lines(self, answer: UpdateStatus) -> list[str]:
        following = answer["next"]
        if following is None:
            return []
        name, wait = following["name"], following["wait_for"]
        if wait:
            return [f"Next: wait. Without {name} the cluster would lose quorum, because {join_names(wait)}."]
        install = f"install clusterd {following['install']}, then " if following["install"] else ""
        lines = [f"Next: on {name}, {install}run: {following['command']}"]
        if any(node["id"] == following["id"] and is_asleep(node) for node in self._status["nodes"]):
            lines.insert(0, f"{name} is asleep. First run: clusterctl node wake {name}")
        if following["quorate_without"] is False:
            lines.append(f"The cluster has no node to spare: it has no quorum while {name} restarts.")
        return lines

    def _join(self, nodes: list[int]) -> str:
        return join_names([self._names[node] for node in nodes])


def _order(version: str) -> tuple[list[int], bool, list[int], str]:
    """Return a sort key by which 0.4.0.dev0 comes before 0.4.0. Any text is accepted, as it comes from other nodes."""
    release, dev, count = version.partition(".dev")
    first, second = ([int(number) for number in re.findall(r"\d{1,9}", part)] for part in (release, count))
    return first, not dev, second, version
