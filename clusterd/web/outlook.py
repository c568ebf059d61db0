"""Predicts for each node what happens if it fails or is removed."""

from __future__ import annotations

from clusterd.client import AsyncClient
from clusterd.config.amend import remove_node
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.schema import NodeSelector, load_config
from clusterd.control.responses.status import Status
from clusterd.health.may_fail import describe_obstacle
from clusterd.health.verdict import VerdictSummary, cluster_state
from clusterd.web.advice import is_in_cluster
from quorum.votes import threshold
from quorum.what_if import QuorumForecast
from transport.errors import BadArgument


def predict_losses(status: Status) -> dict[int, bool]:
    """Return, for each online node, whether the other nodes could still write without it.

    The result is empty if the cluster cannot write now.
    """
    if status["tolerance"]["obstacle"] == "no_writes" or not is_in_cluster(status):
        return {}
    return {node["id"]: node["id"] in status["may_fail"]["nodes"] for node in status["nodes"] if node["online"]}


async def predict_removal(cluster: AsyncClient, status: Status, removed: int) -> str:
    """Predict the cluster's quorum and fault tolerance after a node's removal. Return a summary, or "" if unknown.

    Only the votes are known in advance. The result is therefore "" if a node's store currently limits fault tolerance.
    It is also "" with an arbiter, because the arbiter's votes depend on the number of nodes.
    """
    draft = ConfigDraft((await cluster.config_text())["text"].encode())
    try:
        remove_node(draft, removed)
        options = load_config(draft.text, NodeSelector(id=status["node"]["id"]), active=True).quorum
    except (ConfigError, BadArgument):
        return ""
    left = [node for node in status["nodes"] if node["id"] != removed]
    online = [node for node in left if node["online"]]
    is_healthy = {node["id"] for node in online} <= {*status["store"]["durable_on"]} and not describe_obstacle(status)
    if options.device or not status["quorum"]["quorate"] or not online or not is_healthy:
        return ""
    expected, total = sum(node["votes"] for node in left), sum(node["votes"] for node in online)
    needed = threshold(expected, total, counted=len(online), two_node=options.two_node)
    votes = {**status["quorum"]["votes"], "expected": expected, "total": total, "quorum": needed}
    members = [node["id"] for node in online]
    quorum = {**status["quorum"], "votes": votes, "members": members, "quorate": total >= needed}
    without_sites = [{**node, "site": None} for node in left]  # failures of whole sites are not predicted here
    then: Status = {**status, "nodes": without_sites, "quorum": quorum}  # type: ignore[typeddict-item]
    forecast = QuorumForecast(options, cluster_state(then, options), str)
    spare = [node for node in members if len(members) > 1 and forecast.after_loss([node]).quorate]
    then["may_fail"] = {"nodes": spare, "arbiter": None, "sites": []}
    then["tolerance"] = {"count": forecast.tolerated_failures(), "obstacle": "votes", "concerns": []}
    return VerdictSummary().text(then, options)
