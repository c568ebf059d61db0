"""Finds the problems of the whole cluster. `clusterctl status` and `clusterctl doctor` both show this list.

Some problems are visible only to one node, such as a failed link or a full disk. Every node publishes its own as a
NodeReport in the status value KEY. All other problems follow from state that every node has.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from itertools import combinations
from typing import NamedTuple

from clusterd.control import frames
from clusterd.control.responses.status import Problem, Status
from clusterd.handlers.wording import join_names

KEY = "clusterd/problems"
"""The status value with a node's report. Nodes without problems have none."""
FIREWALL_KEY = "clusterd-firewall"
"""The status value in which clusterd-firewall reports why it cannot adapt a node's firewall."""
MAX_CLOCK_DIFFERENCE = 1.0
"""In seconds. Certificates and logs depend on accurate clocks; the cluster itself does not."""
FENCING_TOKEN = 3.0
"""The shortest token timeout, in seconds, that is safe with programs that fence nodes. It is corosync's default."""
LOW_SPACE, MIN_SPACE = 1 << 30, 256 << 20
"""Thresholds in bytes for a warning and an error. MIN_SPACE is twice the default size limit of the tree."""
_MAX_LINKS, _MAX_PROBLEMS = 100, 20  # a report must fit into one status value
_MAX_TEXT = 200
_MAX_SETTINGS = 10
_ORDER = ("quorum", "duplicates", "disk space", "links", "in force", "configuration", "certificates", "versions")

CHECK_TITLES = {"in force": "active config", "set aside": "quarantine"}
"""Check name -> title for people, if different. `--json` keeps the original names for compatibility."""

NameOf = Callable[[int], str]


def error(check: str, node: int | None, text: str, fix: str | None) -> Problem:
    return {"severity": "error", "node": node, "text": text, "fix": fix, "check": check}


def warning(check: str, node: int | None, text: str, fix: str | None) -> Problem:
    return {"severity": "warning", "node": node, "text": text, "fix": fix, "check": check}


class FailedLink(NamedTuple):
    """A link on which a node cannot reach another member."""

    link: int
    peer: int
    reason: str


class NodeReport(NamedTuple):
    """The problems that only one node can see.

    restart: the settings that take effect only after this node restarts.
    fencing: the connected programs that can fence nodes.
    """

    links: tuple[FailedLink, ...] = ()
    restart: tuple[str, ...] = ()
    problems: tuple[Problem, ...] = ()
    fencing: tuple[str, ...] = ()

    def encode(self) -> bytes:
        """Return the status value; empty if there is nothing to report."""
        if self == NodeReport():
            return b""
        links = [(link, peer, reason[:_MAX_TEXT]) for link, peer, reason in self.links[:_MAX_LINKS]]
        problems = [{**one, "text": one["text"][:_MAX_TEXT]} for one in self.problems[:_MAX_PROBLEMS]]
        restart = [setting[:_MAX_TEXT] for setting in self.restart[:_MAX_SETTINGS]]
        found = {"links": links, "restart": restart, "problems": problems, "fencing": self.fencing}
        return json.dumps(found, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, data: bytes) -> NodeReport:
        """Decode a report. An unknown format, for example from a later version, yields an empty report."""
        try:
            found = json.loads(data)
            links = tuple(FailedLink(int(link), int(peer), str(reason)) for link, peer, reason in found["links"])
            restart, fencing = tuple(map(str, found["restart"])), tuple(map(str, found.get("fencing", ())))
            report = cls(links, restart, tuple(map(_read_problem, found["problems"])), fencing)
            frames.pack({"report": report})  # fails if `status` could not send it to clients
            return report
        except (ValueError, TypeError, LookupError, OverflowError, RecursionError):
            return cls()


def _read_problem(found: Mapping[str, object]) -> Problem:
    node, fix = found["node"], found["fix"]
    make = error if found["severity"] == "error" else warning
    return make(
        str(found["check"]),
        node if isinstance(node, int) else None,
        str(found["text"]),
        None if fix is None else str(fix),
    )


def sort_problems(found: Iterable[Problem]) -> list[Problem]:
    """Return the problems without duplicates, worst first."""
    unique = {(one["check"], one["text"]): one for one in found}.values()
    return sorted(
        unique,
        key=lambda one: (
            one["severity"] != "error",
            _ORDER.index(one["check"]) if one["check"] in _ORDER else len(_ORDER),
            one["node"] or 0,
        ),
    )


# -- problems that follow from a node's status -------------------------------------------------------------------


def quorum_problems(status: Status, reasons: Mapping[int, str | None]) -> list[Problem]:
    """Return the problems with membership, quorum and files. reasons: why other nodes cannot be reached, if known."""
    cluster, quorum, me = status["cluster"], status["quorum"], status["node"]["id"]
    if removed := cluster.get("removed"):
        text = f"{removed['by']} removed this node from the cluster"
        return [error("quorum", me, text, "clusterctl leave, then clusterctl add")]
    if cluster.get("standalone"):
        fix = "clusterctl create NAME for a new cluster, or clusterctl add ADDR to join one"
        return [warning("quorum", me, "this host is not in a cluster", fix)]
    if "Forced" in quorum["flags"]:
        return [warning("quorum", me, "local mode: what is written now is stored only on this node", None)]
    found = [*_offline_nodes(status, reasons), *_store_problems(status)]
    if not quorum["quorate"] and not found:
        found.append(error("quorum", None, f"not quorate: {quorum['reason']}", "clusterctl explain quorum"))
    if trial := cluster.get("trial"):
        left = round(trial["until"] - status["time"])
        ends = f"will be rolled back in {left} s" if left > 0 else "is being rolled back"
        missing = f": {'; '.join(trial['missing'])}" if trial["missing"] else " unless all nodes confirm it"
        text = f"configuration version {cluster['config_version']} {ends}{missing}"
        found.append(warning("in force", None, text, "clusterctl undo, to roll back at once"))
    return found


def _offline_nodes(status: Status, reasons: Mapping[int, str | None]) -> list[Problem]:
    found = []
    make = warning if status["quorum"]["quorate"] else error
    for node in status["nodes"]:
        if node["online"]:
            continue
        if node["local"]:  # no ring has formed yet
            found.append(make("quorum", node["id"], f"{node['name']} has not joined the others yet", None))
            continue
        why = (reasons.get(node["id"]) or "").replace("this node", status["node"]["name"])
        hold = f" ({node['reason']})" if node.get("reason") else ""
        if "no process is listening" in why:
            command, text = "start", f"{node['name']} answers, but clusterd is not running there"
        else:
            command, text = "doctor", f"{node['name']} is offline{f': {why}' if why else ''}"
        found.append(make("quorum", node["id"], f"{text}{hold}", f"on {node['name']}: clusterctl {command}"))
    return found


def _store_problems(status: Status) -> list[Problem]:
    store, me = status["store"], status["node"]["id"]
    if store["state"] in ("damaged", "disk_error"):
        return []  # published by the node itself
    if store["alarm"]:
        return [error("quorum", None, "two histories of the files conflict", "clusterctl recover")]
    if status["quorum"]["quorate"] and not store["writable"]:
        return [error("quorum", me, f"files are read-only on {status['node']['name']}: {store['reason']}", None)]
    if store["kind"] == "narrow" and all(node["online"] for node in status["nodes"]):
        return [warning("quorum", None, "removed nodes still count as holders of the files", "clusterctl recover")]
    return []


# -- problems that follow from the reports of all nodes ----------------------------------------------------------


def link_problems(reports: Mapping[int, NodeReport], name_of: NameOf) -> list[Problem]:
    """Return the failed links between members. reports: the reports of all members."""
    failed: dict[int, dict[tuple[int, int], str]] = {}
    for node, report in sorted(reports.items()):
        for link, peer, reason in report.links:
            if peer in reports:
                pair = (min(node, peer), max(node, peer))
                failed.setdefault(link, {}).setdefault(pair, reason.replace("this node", name_of(node)))
    found = list[Problem]()
    for link, pairs in sorted(failed.items()):
        found += _failures_of_link(link, pairs, sorted(reports), name_of)
    return found


def _failures_of_link(
    link: int, pairs: dict[tuple[int, int], str], members: list[int], name_of: NameOf
) -> Iterable[Problem]:
    """Yield one problem if the link is down everywhere, otherwise one for each affected node or pair."""
    fix = "clusterctl check-network"
    if len(members) > 2:
        if len(pairs) == len(list(combinations(members, 2))):
            yield warning("links", None, f"link {link} is down between all nodes{_common(pairs.values())}", fix)
            return
        for node in members:
            own = [pair for pair in pairs if node in pair]
            if len(own) == len(members) - 1:
                reason = _common([pairs.pop(pair) for pair in own])
                yield warning("links", node, f"link {link} of {name_of(node)} is down{reason}", fix)
    if len(pairs) > len(members):
        yield warning("links", None, f"link {link} is down between {len(pairs)} pairs of nodes", fix)
        return
    for (one, other), reason in sorted(pairs.items()):
        text = f"link {link} between {name_of(one)} and {name_of(other)} is down"
        yield warning("links", None, f"{text}: {reason}" if reason else text, fix)


def _common(reasons: Iterable[str]) -> str:
    """Return the reason after a colon if all reasons are the same, otherwise an empty string."""
    found = set(reasons)
    return f": {found.pop()}" if len(found) == 1 and "" not in found else ""


def restart_problems(reports: Mapping[int, NodeReport], name_of: NameOf) -> list[Problem]:
    """Return a problem for each group of nodes that must restart to apply the same settings."""
    nodes: dict[tuple[str, ...], list[int]] = {}
    for node, report in sorted(reports.items()):
        if report.restart:
            nodes.setdefault(report.restart, []).append(node)
    found = []
    for settings, group in nodes.items():
        names, command = join_names([name_of(node) for node in group]), "clusterctl restart"
        where = f"on {names}" if len(group) == 1 else "on one node at a time"
        text = f"{names} must restart to apply: {'; '.join(settings)}"
        found.append(warning("in force", group[0] if len(group) == 1 else None, text, f"{where}: {command}"))
    return found


def fencing_problem(reports: Mapping[int, NodeReport], token: float, name_of: NameOf) -> Problem | None:
    """Return a problem if the token timeout is too short for the programs that can fence nodes. token: seconds."""
    programs = sorted({program for report in reports.values() for program in report.fencing})
    if not programs or token >= FENCING_TOKEN:
        return None
    nodes = join_names([name_of(node) for node, report in sorted(reports.items()) if report.fencing])
    text = f"{join_names(programs)} on {nodes} may fence healthy nodes: a silent node is excluded after {token:g} s"
    return warning("in force", None, text, f"clusterctl set totem.token {FENCING_TOKEN * 1000:.0f}")


def clock_problems(ahead: Mapping[int, float], name_of: NameOf) -> list[Problem]:
    """Return a problem for each wrong clock. ahead: seconds by which each node's clock is ahead of this node's.

    If the clocks of more than half of the nodes agree, they are considered right.
    """
    if len(ahead) < 2:
        return []
    fix = "Synchronize the clocks, for example with chrony: apt install chrony"

    def near(node: int) -> list[int]:
        return [other for other in sorted(ahead) if abs(ahead[other] - ahead[node]) <= MAX_CLOCK_DIFFERENCE]

    best = max((near(node) for node in sorted(ahead)), key=len)
    if 2 * len(best) <= len(ahead):
        first, last = min(ahead, key=lambda n: (ahead[n], n)), max(ahead, key=lambda n: (ahead[n], n))
        text = f"the clock of {name_of(last)} is {ahead[last] - ahead[first]:.1f} s ahead of {name_of(first)}'s"
        return [warning("clocks", None, text, fix)]
    right = sorted(ahead[node] for node in best)[len(best) // 2]
    found = []
    for node in sorted(ahead.keys() - set(best)):
        off = ahead[node] - right
        side = "ahead of" if off > 0 else "behind"
        text = f"the clock of {name_of(node)} is {abs(off):.1f} s {side} the others"
        found.append(warning("clocks", node, text, fix))
    return found


def version_problems(versions: Mapping[int, str], name_of: NameOf) -> list[Problem]:
    """Return a warning if not all nodes run the same version. versions: the known versions by node."""
    nodes: dict[str, list[str]] = {}
    for node, version in sorted(versions.items()):
        nodes.setdefault(version, []).append(name_of(node))
    if len(nodes) < 2:
        return []
    mixed = "; ".join(f"{version} on {join_names(names, ', ')}" for version, names in sorted(nodes.items()))
    text = f"the nodes run different versions: {mixed}"
    return [warning("versions", None, text, "clusterctl update status")]


def level_problems(levels: Mapping[int, int], active: int, name_of: NameOf) -> list[Problem]:
    """Return a problem for each member that cannot read the files. levels: the store level that each supports."""
    return [
        error(
            "versions",
            node,
            f"clusterd on {name_of(node)} is too old to read the files",
            f"on {name_of(node)}: Install the version that the other nodes run",
        )
        for node, level in sorted(levels.items())
        if level < active
    ]


# -- problems of one node ----------------------------------------------------------------------------------------


def store_problem(node: int, name: str, state: str) -> Problem:
    """Return the problem of a node whose store is `damaged` or has a `disk_error`."""
    if state == "damaged":
        text = f"the files on {name} are damaged: the other nodes must replace them"
        return error("quorum", node, text, f"on {name}: clusterctl doctor")
    return error("quorum", node, f"{name} cannot write to its disk", f"on {name}: clusterctl doctor")


def identity_problem(node: int, name: str) -> Problem:
    text = f"two machines run as {name}: one is a clone of the other"
    return error("duplicates", node, text, "on the clone: clusterctl stop")


def disabled_link_problem(node: int, name: str, link: int, reason: str) -> Problem:
    return error("links", node, f"link {link} of {name} is disabled: {reason}", f"on {name}: clusterctl doctor")


def certificate_problem(node: int, name: str, reason: str) -> Problem:
    text = f"{name} cannot renew the certificates: {reason}"
    return warning("certificates", node, text, f"on {name}: clusterctl updatecerts")


def refused_join_problem(node: int, newcomer: str, address: str) -> Problem:
    """Return the problem of a node that has refused a newcomer. address: that of the refusing node."""
    text = f"another program tried to add {newcomer}, which only clusterctl can do"
    return warning("programs", node, text, f"on {newcomer}: clusterctl add {address}")


def firewall_problem(node: int, name: str, reason: str) -> Problem:
    text = f"the firewall of {name} may block the cluster: {reason}"
    return warning("firewall", node, text[:_MAX_TEXT], f"on {name}: clusterctl doctor")


def disk_problem(node: int, name: str, free: int, directory: str) -> Problem | None:
    """Return a problem if the disk of the state directory is almost full. free: bytes."""
    if free >= LOW_SPACE:
        return None
    make = error if free < MIN_SPACE else warning
    text = f"{name} has only {free >> 20} MiB free in {directory}"
    return make("disk space", node, text, "Free some space: the node cannot write to a full disk")
