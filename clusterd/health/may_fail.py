"""Describes for `status` which failures the cluster can survive, as predicted by clusterd/node/tolerance.py."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.health.problems import warning
from clusterd.text import join_names, number_word

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem, Status

_CAUSES = {
    "no_writes": "the cluster cannot write",
    "disk": "{names} cannot write to disk",
    "stale_copy": "the files on {names} are not up to date",
    "voters": "the cluster file system has not adopted the configured nodes and votes yet",
    "level": "the cluster file system does not use the arbiter yet",
    "arbiter_unreached": "the arbiter does not vote for {names}",
    "arbiter_disk": "the arbiter cannot write to its disk",
    "no_record": "the arbiter has no record of this cluster",
    "no_proof": "the arbiter has no proof that the other nodes have the newest writes",
    "foreign_arbiter": "the arbiter is a corosync-qnetd, whose vote would not be enough",
    "arbiter_unknown": "the arbiter has not reported whether its disk works",
}
"""Obstacle -> clause. The obstacle `votes` needs no explanation."""
_FIXES = {
    "voters": "Start all nodes",
    "level": "Start all nodes, then: clusterctl update status",
    "no_record": "Start all nodes, and let each of them reach the arbiter",
    "no_proof": "Start all nodes",
    "foreign_arbiter": "Replace corosync-qnetd with clusterd-qnetd: clusterctl arbiter setup --help",
    "arbiter_unknown": "Update clusterd on the arbiter and on all nodes",
}
"""The obstacles that no other problem reports, and that do not pass by themselves."""


def describe_obstacle(status: Status) -> str:
    """Return a phrase that explains what limits fault tolerance, or "" if the number of votes is the only limit."""
    tolerance = status["tolerance"]
    if tolerance["obstacle"] not in _CAUSES:
        return ""
    names = _names(status, tolerance["concerns"])
    return _CAUSES[tolerance["obstacle"]].format(names=join_names(names) if names else "some nodes")


def describe_tolerance(status: Status, after_list: bool = False, with_arbiter: bool = False) -> str:
    """Return a sentence about which nodes may fail without stopping writes, or "" if the cluster cannot write.

    after_list:   True if the sentence will follow a list of the nodes. It then refers to the nodes as "them".
    with_arbiter: True if that list also includes the arbiter.
    """
    nodes, count = status["may_fail"]["nodes"], status["tolerance"]["count"]
    if status["tolerance"]["obstacle"] == "no_writes":
        return ""
    spare = _names(status, nodes) + ["the arbiter"] * bool(with_arbiter and status["may_fail"]["arbiter"])
    if count and after_list:
        text = f"Any {number_word(count)} of them may fail"
    elif count:
        text = "Any one node may fail" if count == 1 else f"Any {number_word(count)} nodes may fail"
    elif not spare:
        text = "None of them may fail" if after_list else "No node may fail"
    else:
        text = f"Only {join_names(spare, ' or ')} may fail"
    cause = describe_obstacle(status)
    if not cause or (after_list and not with_arbiter and status["tolerance"]["obstacle"] == "arbiter_unreached"):
        return f"{text}."
    return f"{text}, but no more: {cause}." if count else f"{text}: {cause}."


def online_sites(status: Status) -> dict[str, list[int]]:
    """Return the online nodes of each site, sorted by site. Return nothing unless the cluster has several sites."""
    names = sorted({site for node in status["nodes"] if (site := node["site"])})
    online = {name: [one["id"] for one in status["nodes"] if one["online"] and one["site"] == name] for name in names}
    return {name: nodes for name, nodes in online.items() if nodes and len(names) > 1}


def describe_sites(status: Status) -> str:
    """Return a sentence about which site may fail, or "" if the cluster has no two sites or cannot write."""
    sites = online_sites(status)
    spare = status["may_fail"]["sites"]
    if not sites or status["tolerance"]["obstacle"] == "no_writes":
        return ""
    if not spare:
        return "No site may fail."
    if needed := [site for site in sites if site not in spare]:
        return f"Site {join_names(spare, ' or ')} may fail, but not {join_names(needed, ' or ')}."
    return "Either site may fail." if len(spare) == 2 else "Any one site may fail."


def site_problem(status: Status) -> Problem | None:
    """Return a warning if only some nodes have a site."""
    missing = [node["name"] for node in status["nodes"] if not node["site"]]
    if len(missing) in (0, len(status["nodes"])):
        return None
    text = f"no site is set for {join_names(missing)}, which could therefore fail together with any site"
    return warning("configuration", None, text, f"clusterctl node set {missing[0]} --site NAME", code="site_missing")


def tolerance_problem(status: Status) -> Problem | None:
    """Return a warning if the cluster tolerates fewer node failures than its votes would allow.

    Return None if another problem already reports the cause.
    """
    fix = _FIXES.get(status["tolerance"]["obstacle"])
    if fix is None:
        return None
    text = f"the cluster tolerates fewer node failures than its votes would allow: {describe_obstacle(status)}"
    return warning("quorum", None, text, fix, code="fewer_may_fail")


def _names(status: Status, nodes: list[int]) -> list[str]:
    names = {node["id"]: node["name"] for node in status["nodes"]}
    return [names.get(node, f"node {node}") for node in nodes]
