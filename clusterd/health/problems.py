"""Finds the problems of the whole cluster. `clusterctl status` and `clusterctl doctor` both show this list.

Some problems are visible only to one node, such as a failed link or a full disk. Every node publishes its own as a
NodeReport in the status value KEY. All other problems follow from state that every node has.

To add a problem, call `error` or `warning` with a new `code="..."`, and add its row to docs/reference/problem-codes.md.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping
from itertools import combinations
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

from clusterd.config.defaults import CONFIG_FILE
from clusterd.control import frames
from clusterd.control.hints import after_quorum
from clusterd.control.responses.status import Node, Problem, Status
from clusterd.health.quorum_hint import regain_quorum
from clusterd.host.daily_backup import MAX_AGE, LastRun
from clusterd.text import is_missing, join_names
from transport.link.reasons import PathCode

if TYPE_CHECKING:
    from cfs.events import DiskState
    from clusterd.config.timing import Shortfall
    from transport.link.status import PathRow

KEY = "clusterd/problems"
"""The status value with a node's report. There is none while the cluster has no problems."""
FIREWALL_KEY = "clusterd-firewall"
"""The status value in which clusterd-firewall reports why it cannot adapt a node's firewall."""
MAX_CLOCK_DIFFERENCE = 1.0
"""In seconds. Certificates and logs depend on accurate clocks; the cluster itself does not."""
FENCING_TOKEN = 3.0
"""The shortest token timeout, in seconds, that is safe with programs that fence nodes. It is corosync's default."""
LOW_SPACE, MIN_SPACE = 1 << 30, 256 << 20
"""Thresholds in bytes for a warning and an error. MIN_SPACE is twice the default size limit of the tree."""
_MAX_LINKS, _MAX_PROBLEMS = 100, 20  # a report must fit into one status value
_MAX_TEXT, _MAX_REASON = 200, 150
_MAX_SETTINGS = 10
_MAX_ONSETS, _MAX_KIND = 40, 40
_RENAMING = re.compile(r"(?P<old>\w[\w.-]{0,254})\n(?P<new>\S+)\n", re.ASCII)
_ORDER = ("quorum", "duplicates", "disk space", "links", "in force", "configuration", "certificates", "versions")
_FIXED_BY_CHANGES = (
    *("arbiter_refuses", "certificate_renewal_failed", "config_warning", "foreign_join", "stalls", "token_too_short"),
    *("own_certificate_expired", "own_certificate_expires", "own_certificate_unusable", "rename_unfinished"),
)

CHECK_TITLES = {"in force": "active config", "set aside": "quarantine"}
"""Check name -> title for people, if different. `--json` keeps the original names for compatibility."""

NameOf = Callable[[int], str]


def error(check: str, node: int | None, text: str, fix: str | None, *, code: str, since: float = 0.0) -> Problem:
    """Return a problem that requires immediate action.

    since: the Unix time at which the problem began. The default is the time when it is first noticed (onsets.py).
    """
    return {"severity": "error", "node": node, "text": text, "fix": fix, "check": check, "code": code, "since": since}


def warning(check: str, node: int | None, text: str, fix: str | None, *, code: str, since: float = 0.0) -> Problem:
    """Return a problem that does not stop the cluster from working. The arguments are the same as for `error`."""
    return {**error(check, node, text, fix, code=code, since=since), "severity": "warning"}


class FailedLink(NamedTuple):
    """A link on which a node cannot reach another member."""

    link: int
    peer: int
    reason: str


class NodeReport(NamedTuple):
    """The problems that one node publishes because the other nodes cannot detect them.

    restart: the settings that take effect only after this node restarts.
    fencing: the connected programs that can fence nodes.
    lossy:   a (link, peer) pair for each path with high packet loss to another member.
    onsets:  the time at which each of the cluster's problems began, according to this node (onsets.py).
    """

    links: tuple[FailedLink, ...] = ()
    restart: tuple[str, ...] = ()
    problems: tuple[Problem, ...] = ()
    fencing: tuple[str, ...] = ()
    onsets: Mapping[str, float] = MappingProxyType({})
    lossy: tuple[tuple[int, int], ...] = ()

    def outline(self) -> object:
        """Return a value that is equal for reports that differ only in their texts and times."""
        links = [(failed.link, failed.peer) for failed in self.links]
        kinds = [(one["code"], one["node"], one["severity"]) for one in self.problems]
        return links, kinds, self.restart, self.fencing, self.lossy

    def encode(self) -> bytes:
        """Encode the report for publishing to the other nodes. The result is empty if there is nothing to report."""
        if self == NodeReport():
            return b""
        links = [(link, peer, reason[:_MAX_REASON]) for link, peer, reason in self.links[:_MAX_LINKS]]
        problems = [{**one, "text": one["text"][:_MAX_TEXT]} for one in self.problems[:_MAX_PROBLEMS]]
        restart = [setting[:_MAX_TEXT] for setting in self.restart[:_MAX_SETTINGS]]
        onsets = {kind: since for kind, since in list(self.onsets.items())[:_MAX_ONSETS] if len(kind) <= _MAX_KIND}
        found = {"links": links, "restart": restart, "problems": problems, "fencing": self.fencing, "onsets": onsets}
        found["lossy"] = self.lossy[:_MAX_LINKS]
        return json.dumps(found, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, data: bytes) -> NodeReport:
        """Decode a report. An unknown format, for example from a later version, yields an empty report."""
        try:
            found = json.loads(data)
            links = tuple(FailedLink(int(link), int(peer), str(reason)) for link, peer, reason in found["links"])
            restart, fencing = tuple(map(str, found["restart"])), tuple(map(str, found["fencing"]))
            onsets = {kind: time for kind, since in found["onsets"].items() if (time := _read_time(since))}
            lossy = tuple((int(link), int(peer)) for link, peer in found["lossy"])
            report = cls(links, restart, tuple(map(_read_problem, found["problems"])), fencing, onsets, lossy)
            frames.pack({"report": report})  # fails if `status` could not send it to clients
            return report
        except (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError):
            return cls()


def _read_problem(found: Mapping[str, object]) -> Problem:
    node, fix = found["node"], found["fix"]
    make = error if found["severity"] == "error" else warning
    problem = make(
        str(found["check"]),
        node if isinstance(node, int) else None,
        str(found["text"]),
        None if fix is None else str(fix),
        code=str(found["code"]),
        since=_read_time(found["since"]),
    )
    if "cause" in found:
        problem["cause"] = str(found["cause"])
    return problem


def _read_time(found: object) -> float:
    """Return a Unix time that another node has reported, or 0 if it is invalid or out of range."""
    return float(found) if isinstance(found, int | float) and 0 < found < 1 << 33 else 0.0


def postpone_fixes(found: Iterable[Problem], status: Status) -> list[Problem]:
    """Return the problems, with their suggested fixes adjusted if the cluster has no quorum.

    A fix that changes the cluster needs quorum, so it gets the prefix "First restore the quorum".
    """
    return [
        {**one, "fix": after_quorum(one["fix"], status)} if one["fix"] and one["code"] in _FIXED_BY_CHANGES else one
        for one in found
    ]


def sort_problems(found: Iterable[Problem]) -> list[Problem]:
    """Return the problems without duplicates, worst first."""
    unique = {(one["check"], one["text"]): one for one in found}.values()
    return sorted(
        unique,
        key=lambda one: (
            one["severity"] != "error",
            _ORDER.index(one["check"]) if one["check"] in _ORDER else len(_ORDER),  # fixed format
            one["node"] or 0,
        ),
    )


# -- problems that follow from a node's status -------------------------------------------------------------------


def quorum_problems(status: Status, paths: Mapping[int, PathRow]) -> list[Problem]:
    """Return the problems that concern membership, quorum and the replicated files.

    paths: maps each node to one failed network path to it. Nodes without a failed path are omitted.
    """
    cluster, quorum, me = status["cluster"], status["quorum"], status["node"]["id"]
    if removed := cluster["removed"]:
        text = f"{removed['by']} removed this node from the cluster"
        return [error("quorum", me, text, "clusterctl leave, then clusterctl join ADDR", code="node_removed")]
    if cluster["standalone"]:
        fix = "clusterctl create NAME for a new cluster, or clusterctl join ADDR to join one"
        return [warning("quorum", me, "this host is not in a cluster", fix, code="standalone")]
    if "Forced" in quorum["flags"]:
        text = "local mode: what is written now is stored only on this node"
        return [warning("quorum", me, text, None, code="local_mode")]
    found = [*_offline_nodes(status, paths), *_store_problems(status)]
    if not quorum["quorate"] and not found:
        text = f"not quorate: {quorum['reason']}"
        found.append(error("quorum", None, text, "clusterctl explain quorum", code="no_quorum"))
    if trial := cluster["trial"]:
        left = round(trial["until"] - status["time"])
        ends = f"will be rolled back in {left} s" if left > 0 else "is being rolled back"
        missing = f": {'; '.join(trial['missing'])}" if trial["missing"] else " unless all nodes confirm it"
        step = "To roll it back now: clusterctl config undo" if quorum["quorate"] and left > 0 else None
        if trial.get("stays"):
            ends, step = "stays active, but blocks other changes", "Repair that disk"
        text = f"configuration version {cluster['config_version']} {ends}{missing}"
        found.append(warning("in force", None, text, step, code="config_unconfirmed"))
    return found


def _offline_nodes(status: Status, paths: Mapping[int, PathRow]) -> list[Problem]:
    found = []
    make = warning if status["quorum"]["quorate"] else error
    is_away = gives_way(status)
    for node in status["nodes"]:
        if node["gives_way"]:
            found.append(_give_way_problem(node))
            continue
        if not is_missing(node) or node["too_slow"] or (is_away and node["id"] not in paths):
            continue
        if node["local"]:  # no ring has formed yet
            text = f"{node['name']} has not joined the others yet"
            found.append(make("quorum", node["id"], text, None, code="node_joining"))
            continue
        text, fix = _explain_absence(node["name"], paths.get(node["id"]), status["node"]["name"])
        if node["votes"] and not status["quorum"]["votes"]["total"]:  # only sleepers have woken
            fix = (
                f"Start {node['name']}. If it is permanently lost, wake all other nodes, then: "
                "clusterctl recover --dry-run"
            )
        hold = f" ({node['reason']})" if node["reason"] else ""
        found.append(make("quorum", node["id"], f"{text}{hold}", fix, code="node_offline"))
    return found


def slow_network_problem(status: Status, shortfall: Shortfall | None) -> Problem | None:
    """Return a problem if nodes answer, but too slowly to be members.

    shortfall: the timeout that is too short; None if the cluster can raise it.
    """
    make = warning if status["quorum"]["quorate"] else error
    if shortfall is not None:
        steps = f"{shortfall.remedy}, raise config_version by one, and run `clusterctl node restart`"
        fix = f"On every node, run `clusterctl config rewrite`, then make the same change in {CONFIG_FILE}: {steps}"
        return make("quorum", None, str(shortfall), fix, code="network_too_slow")
    if any(node["too_slow"] for node in status["nodes"]):
        text = "the network is too slow for the current timeouts, so the cluster is raising them"
        return make("quorum", None, text, None, code="network_too_slow")
    return None


def unreadable_problem(status: Status, reason: str) -> Problem | None:
    """Return a problem if this node needs missing nodes before it can show its files.

    reason: why it refuses reads; "" if it does not.
    """
    if not reason or status["store"]["state"] != "syncing" or status["quorum"]["quorate"]:
        return None  # other problems have the reason
    way_out = regain_quorum(status)
    text = f"the files cannot be read on {status['node']['name']}: {reason}"
    return error("store", status["node"]["id"], text, way_out[0].upper() + way_out[1:], code="store_unreadable")


def gives_way(status: Status) -> bool:
    """Return True if this node is staying out of the cluster's ring because its disk has failed."""
    return any(node["local"] and node["gives_way"] for node in status["nodes"])


def _give_way_problem(node: Node) -> Problem:
    name = node["name"]
    if node["gives_way"] == "disk_recovering":
        text = f"{name} has stepped down, and rejoins when its disk has worked for a while (at most a minute)"
        return warning("quorum", node["id"], text, None, code="node_gives_way")
    text = f"{name} has stepped down and stays out of the cluster, because it cannot write to its disk"
    return error("quorum", node["id"], text, disk_hint(name), code="node_gives_way")


def disk_hint(name: str) -> str:
    """Return the fix for a node whose disk is full, failing or hanging."""
    return (
        f"on {name}: Free some space if the disk is full, otherwise repair the disk; "
        "clusterd then resumes automatically"
    )


def slow_disk_problem(node: int, name: str, disk: DiskState, slow: float) -> Problem | None:
    """Return a problem if a disk hangs, or if two writes in a row were slow. None if it reports errors instead.

    slow: the seconds from which a write is slow.
    """
    fix = (
        f"on {name}: Reduce the load (from a backup, for example) on the disk that holds clusterd's state directory, "
        "or mount another disk there"
    )
    if disk.has_error:
        return None
    if disk.silence:
        text = f"the disk of {name} has not responded for {disk.silence:.0f} s"
        return error("quorum", node, text, f"{fix}. If the disk is idle, check the kernel log", code="disk_slow")
    if min(disk.latencies) >= slow:
        text = f"the disk of {name} is slow: a write takes {disk.latencies[1]:.1f} s, which also delays a failover"
        return warning("quorum", node, text, fix, code="disk_slow")
    return None


def _explain_absence(name: str, path: PathRow | None, me: str) -> tuple[str, str]:
    """Return why a node is offline, and the suggested fix.

    path: a failed path to that node; None if all its links are up.
    me:   this node's name.
    """
    doctor = f"on {name}: clusterctl doctor"
    if path is None:
        return f"{name} is offline", doctor
    if path.code is PathCode.REFUSED:
        return f"{name} is reachable, but clusterd is not running there", f"on {name}: clusterctl start"
    fixes: dict[PathCode | None, str] = {
        PathCode.ONE_WAY: doctor,
        PathCode.LOSSY: "Repair the network: `clusterctl link list` shows the packet loss",
        PathCode.WRONG_KEY: "Copy authkey from a member to the node without quorum, and restart clusterd there",
        PathCode.WRONG_IDENTITY: f"on {name}: clusterctl doctor; on {me}: clusterctl doctor",
    }
    return f"{name} is offline: {describe_path(path, me)}", fixes.get(
        path.code, f"Power on {name}. If it is already running, {doctor}"
    )


def describe_path(path: PathRow, me: str) -> str:
    """Explain why a network path is down.

    The text refers to nodes by name, so it is correct on any node that displays it.

    me: the name of the node at which the path starts.
    """
    texts: dict[PathCode | None, str] = {
        PathCode.ONE_WAY: f"{path.name} does not receive {me}'s packets on link {path.link}",
        PathCode.WRONG_KEY: f"{path.name} and {me} use different cluster keys",
        PathCode.WRONG_IDENTITY: f"{path.name} or {me} has an identity key that does not match corosync.conf",
    }
    return texts.get(path.code, path.reason or "")


def _store_problems(status: Status) -> list[Problem]:
    store, me = status["store"], status["node"]["id"]
    if store["state"] in ("damaged", "disk_error"):
        return []  # published by the node itself
    if store["alarm"]:
        return [
            error("quorum", None, "two histories of /etc/pve conflict", "clusterctl recover", code="store_conflict")
        ]
    if status["quorum"]["quorate"] and not store["writable"]:
        text = f"files are read-only on {status['node']['name']}: {store['reason']}"
        return [error("quorum", me, text, None, code="store_read_only")]
    if store["kind"] == "narrow" and all(node["online"] for node in status["nodes"]):
        text = "removed nodes still count toward the data majority of /etc/pve"
        return [warning("quorum", None, text, "clusterctl recover", code="store_removed_holders")]
    return []


# -- problems that follow from the reports of all nodes ----------------------------------------------------------


def link_problems(reports: Mapping[int, NodeReport], name_of: NameOf) -> list[Problem]:
    """Return warnings for the links between members that are down or lose many packets.

    reports: the NodeReport of each member.
    """
    failed: dict[int, dict[tuple[int, int], str]] = {}
    lossy: dict[int, dict[tuple[int, int], str]] = {}
    for node, report in sorted(reports.items()):
        for link, peer, reason in report.links:
            if peer in reports:
                failed.setdefault(link, {}).setdefault((min(node, peer), max(node, peer)), reason)
        for link, peer in report.lossy:
            if peer in reports:
                lossy.setdefault(link, {})[min(node, peer), max(node, peer)] = ""
    found, fix = list[Problem](), "clusterctl link check"
    for link, pairs in sorted(failed.items()):
        down = {pair: reason for pair, reason in pairs.items() if pair not in lossy.get(link, ())}  # it keeps returning
        grouped = _group_pairs(link, "is down", down, sorted(reports), name_of)
        found += [warning("links", node, text, fix, code="link_down") for node, text in grouped]
    for link, pairs in sorted(lossy.items()):
        grouped = _group_pairs(link, "loses many packets", pairs, sorted(reports), name_of)
        found += [warning("links", node, text, fix, code="link_lossy") for node, text in grouped]
    return found


def _group_pairs(
    link: int, trouble: str, pairs: dict[tuple[int, int], str], members: list[int], name_of: NameOf
) -> Iterable[tuple[int | None, str]]:
    """Yield the messages for a faulty link, combining the affected pairs of nodes where possible.

    If the link is faulty between all nodes, a single message covers the cluster. If it is faulty between one node and
    all others, a single message covers that node. Each result is (that node's id or None, message).

    trouble: the verb phrase for the messages, such as `is down`.
    pairs:   maps each affected pair of nodes to the reason, which may be "".
    """
    if len(members) > 2:
        if len(pairs) == len(list(combinations(members, 2))):
            yield None, f"link {link} {trouble} between all nodes{_common(pairs.values())}"
            return
        for node in members:
            own = [pair for pair in pairs if node in pair]
            if len(own) == len(members) - 1:
                reason = _common([pairs.pop(pair) for pair in own])
                yield node, f"link {link} of {name_of(node)} {trouble}{reason}"
    if len(pairs) > len(members):
        yield None, f"link {link} {trouble} between {len(pairs)} pairs of nodes"
        return
    for (one, other), reason in sorted(pairs.items()):
        text = f"link {link} between {name_of(one)} and {name_of(other)} {trouble}"
        yield None, f"{text}: {reason}" if reason else text


def _common(reasons: Iterable[str]) -> str:
    """Return the message suffix ": reason" if all reasons are the same, otherwise ""."""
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
        names, command = join_names([name_of(node) for node in group]), "clusterctl node restart"
        where = f"on {names}" if len(group) == 1 else "on one node at a time"
        text = f"{names} must restart to apply: {'; '.join(settings)}"
        only = group[0] if len(group) == 1 else None
        found.append(warning("in force", only, text, f"{where}: {command}", code="restart_needed"))
    return found


def fencing_problem(reports: Mapping[int, NodeReport], token: float, name_of: NameOf) -> Problem | None:
    """Return a problem if the token timeout is too short for the programs that can fence nodes.

    token: the token timeout in seconds.
    """
    programs = sorted({program for report in reports.values() for program in report.fencing})
    if not programs or token >= FENCING_TOKEN:
        return None
    nodes = join_names([name_of(node) for node, report in sorted(reports.items()) if report.fencing])
    text = (
        f"{join_names(programs)} on {nodes} may fence healthy nodes: "
        f"an unresponsive node is excluded after only {token:g} s"
    )
    fix = f"clusterctl config set totem.token {FENCING_TOKEN * 1000:.0f}"
    return warning("in force", None, text, fix, code="token_too_short")


def clock_problems(ahead: Mapping[int, float], name_of: NameOf) -> list[Problem]:
    """Return a problem for each node whose clock is wrong.

    If more than half of the clocks agree with each other, those clocks are considered correct.

    ahead: the number of seconds by which each node's clock is ahead of this node's.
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
        return [warning("clocks", None, text, fix, code="clock_wrong")]
    right = sorted(ahead[node] for node in best)[len(best) // 2]
    found = []
    for node in sorted(ahead.keys() - set(best)):
        off = ahead[node] - right
        side = "ahead of" if off > 0 else "behind"
        text = f"the clock of {name_of(node)} is {abs(off):.1f} s {side} the others"
        found.append(warning("clocks", node, text, fix, code="clock_wrong"))
    return found


def version_problems(versions: Mapping[int, str], name_of: NameOf) -> list[Problem]:
    """Return a warning if the nodes run different versions of clusterd.

    versions: the version of each node, if known.
    """
    nodes: dict[str, list[str]] = {}
    for node, version in sorted(versions.items()):
        nodes.setdefault(version, []).append(name_of(node))
    if len(nodes) < 2:
        return []
    mixed = "; ".join(f"{version} on {join_names(names, ', ')}" for version, names in sorted(nodes.items()))
    text = f"the nodes run different versions: {mixed}"
    return [warning("versions", None, text, "clusterctl update status", code="versions_differ")]


def level_problems(levels: Mapping[int, int], active: int, name_of: NameOf) -> list[Problem]:
    """Return a problem for each member whose version of clusterd is too old to read the replicated files.

    levels: the highest store level that each member supports.
    """
    return [
        error(
            "versions",
            node,
            f"clusterd on {name_of(node)} is too old to read the cluster file system",
            f"on {name_of(node)}: Install the version that the other nodes run",
            code="version_too_old",
        )
        for node, level in sorted(levels.items())
        if level < active
    ]


# -- problems of one node ----------------------------------------------------------------------------------------


def store_problem(node: int, name: str, state: str, way_out: str | None) -> Problem:
    """Return the problem to report for a node whose store is in the state `damaged` or `disk_error`.

    way_out: the fix to suggest if no other node can restore the damaged store (see `repair_hint`).
    """
    if state == "damaged":
        outlook = "no other node can restore them now" if way_out else "the other nodes are restoring them"
        fix = way_out or f"on {name}: clusterctl doctor"
        return error("quorum", node, f"the files on {name} are damaged: {outlook}", fix, code="store_damaged")
    return error("quorum", node, f"{name} cannot write to its disk", disk_hint(name), code="disk_error")


def repair_hint(best: str, absent: list[str]) -> str:
    """Return the suggested fix for damaged stores that no member can restore.

    best:   the member on which a recovery would lose the least data.
    absent: the configured nodes that are not currently members.
    """
    if not absent:
        return f"on {best}: clusterctl recover"
    return f"Start {join_names(absent)}; if that is impossible, run on {best}: clusterctl recover"


def unrepaired_problem(node: int, name: str, damage: str) -> Problem:
    """Return the problem to report for a node whose store is damaged on disk but still intact in memory."""
    text = f"the files on {name} are intact only in memory: {damage}"
    fix = f"on {name}: clusterctl backup FILE, then check the disk and run clusterctl doctor --deep"
    return error("store", node, text, fix, code="store_unrepaired")


def identity_problem(node: int, name: str) -> Problem:
    text = f"two machines are running as node {name}: one is a clone of the other"
    return error("duplicates", node, text, "on the clone: clusterctl stop", code="node_cloned")


def host_name_problem(node: int, names: Mapping[int, str], host: str) -> Problem | None:
    """Return a problem if a node's host has the name of another node. Programs there would use that node's files.

    names: the configured nodes' names, by id.
    """
    taken = {name.partition(".")[0].lower() for name in names.values()} - {names[node].partition(".")[0].lower()}
    if (short := host.partition(".")[0]).lower() not in taken:
        return None
    text = f"the host of {names[node]} is named {short}, which is the name of another node"
    fix = f"on {names[node]}: hostnamectl set-hostname {names[node]}"
    return error("host name", node, text, fix, code="host_name_taken")


def disabled_link_problem(node: int, name: str, link: int, reason: str) -> Problem:
    text = f"link {link} of {name} is disabled: {reason}"
    return error("links", node, text, f"on {name}: clusterctl doctor", code="link_disabled")


def certificate_problem(node: int, name: str, reason: str) -> Problem:
    text = f"{name} cannot renew the certificates: {reason}"
    return warning("certificates", node, text, f"on {name}: clusterctl updatecerts", code="certificate_renewal_failed")


def refused_join_problem(node: int, newcomer: str, address: str) -> Problem:
    """Return a warning that a program other than clusterctl has tried to add the host `newcomer` to the cluster.

    address: the address of the node that refused the attempt.
    """
    text = f"another program tried to add the node {newcomer}, but only clusterctl can add nodes"
    return warning("programs", node, text, f"on {newcomer}: clusterctl join {address}", code="foreign_join")


def rename_problem(record: bytes, names: Mapping[int, str]) -> Problem | None:
    """Return a warning if a node has its new name, but `node rename` has not moved its files yet.

    record: the old and the new name, from the file RENAMING (clusterd/paths.py).
    names:  the configured nodes' names, by id.
    """
    found = _RENAMING.fullmatch(record.decode(errors="replace"))
    ids = {name: node for node, name in names.items()}
    if found is None or found["old"] in ids or found["new"] not in ids:
        return None
    text = f"the files and guests of {found['new']} are still under its former name {found['old']}"
    fix = f"clusterctl node rename {found['old']} {found['new']}"
    return warning("configuration", ids[found["new"]], text, fix, code="rename_unfinished")


def outdated_config_problem(node: int, name: str, reason: str) -> Problem:
    """Return a warning that a node ignores its corosync.conf. reason: see clusterd/config/outdated.py."""
    text = f"corosync.conf on {name} is outdated, and is not used: {reason}"
    return warning("in force", node, text, f"on {name}: clusterctl config rewrite", code="config_outdated")


def unwritable_config_problem(node: int, name: str, path: str, reason: str) -> Problem:
    """Return a warning that a node cannot store the active configuration in the file at `path`."""
    text = f"{name} cannot write the active configuration to {path}: {reason}"
    fix = f"on {name}: Make the file and its directory writable for clusterd, then run: clusterctl config rewrite"
    return warning("in force", node, text, fix, code="config_unwritable")


def firewall_problem(node: int, name: str, reason: str) -> Problem:
    text = f"the firewall of {name} may block cluster traffic: {reason}"
    return warning("firewall", node, text[:_MAX_TEXT], f"on {name}: clusterctl doctor", code="firewall_not_adapted")


def mount_problem(node: int, name: str) -> Problem:
    """Return a warning that a node's clusterd-mount has been stopped, or has crashed and not come back."""
    text = f"/etc/pve is not available on {name}, because clusterd-mount is not running"
    fix = f"on {name}: clusterctl start; if that does not help, see the log of clusterd-mount"
    return warning("files", node, text, fix, code="mount_stopped")


def backup_problem(node: int, name: str, last: LastRun | None, now: float) -> Problem | None:
    """Return a problem if a node's daily backup has failed or is overdue.

    now: the current Unix time.
    """
    fix = f"On {name}: journalctl -u clusterd-backup; remove the cause, then systemctl start clusterd-backup"
    if last is not None and last.failed:
        return error("backup", node, f"the last backup on {name} failed", fix, code="backup_failed", since=last.time)
    if last is not None and last.time > now + MAX_AGE:
        text = f"the last backup on {name} is dated in the future, so that node's clock was or is wrong"
        return warning("backup", node, text, f"On {name}: systemctl start clusterd-backup", code="backup_overdue")
    if last is not None and now > last.time + MAX_AGE:
        text, fix = f"{name} has made no backup for over two days", f"On {name}: systemctl start clusterd-backup"
        return warning("backup", node, text, fix, code="backup_overdue", since=last.time + MAX_AGE)
    return None


def disk_problem(node: int, name: str, free: int, directory: str) -> Problem | None:
    """Return a problem if the disk that holds the state directory is almost full.

    free: the free space in bytes.
    """
    if free >= LOW_SPACE:
        return None
    make = error if free < MIN_SPACE else warning
    text = f"{name} has only {free >> 20} MiB free in {directory}"
    return make(
        "disk space", node, text, "Free some space: the node cannot write to a full disk", code="disk_space_low"
    )
