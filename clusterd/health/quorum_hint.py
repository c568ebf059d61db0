"""Suggests what to do after a node has refused a change for lack of quorum."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.text import is_missing, join_names

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status


def regain_quorum(status: Status) -> str:
    """Return advice on how to make a node accept changes again after it has refused one."""
    away = [node["name"] for node in status["nodes"] if is_missing(node) and not node["local"]]
    if status["cluster"]["removed"]:
        return "this node was removed from the cluster, so run the command on a member"
    gives_way = next((node["gives_way"] for node in status["nodes"] if node["local"]), None)
    if gives_way == "disk_recovering":
        return "this node rejoins the cluster within a minute, so try again"
    if gives_way:
        return "free some space on this node, or repair the disk; `clusterctl status` shows more"
    if status["quorum"]["quorate"] and status["store"]["writable"]:
        return "the node has quorum again, so try again"
    if status["quorum"]["quorate"] or not away or any(node["too_slow"] for node in status["nodes"]):
        return "run `clusterctl status` to see why"
    they = "it is" if len(away) == 1 else "they are"
    return f"bring back {join_names(away)}, or if {they} permanently lost, run `clusterctl recover`"
