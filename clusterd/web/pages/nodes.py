"""The node list, and a page for each node: its state and last state change, its load, and the effect of losing it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from cfs.node_status.metrics import NODE_KEY, NodeSample
from clusterd.client import AsyncClient, Failed, NotFound
from clusterd.control.responses.status import Node, Status
from clusterd.health import clock_report, running_version
from clusterd.health.running_version import RunningVersion
from clusterd.web.absence import silent_since
from clusterd.web.advice import describe_arbiter
from clusterd.web.charts import read_charts
from clusterd.web.guests import read_guests
from clusterd.web.outlook import predict_losses


async def load_list(request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
    only = request.query_params.get("only", "")
    reports = (await cluster.metrics(clock_report.KEY))["metrics"]  # much faster than one request for each node
    versions = {line["node"]: RunningVersion(line["text"].rpartition(":")[0]) for line in reports}
    rows = await _describe(cluster, status, status["nodes"], versions)
    shown = [row for row in rows if only not in ("online", "offline") or row["online"] == (only == "online")]
    return {"nodes": shown, "only": only, "arbiter": describe_arbiter(status)}


async def load_one(request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
    name = request.path_params["name"]
    found = [node for node in status["nodes"] if node["name"] == name]
    if not found:
        raise NotFound(f"{name[:63]} is not a node of this cluster", "it may have been removed or renamed")
    (row,) = await _describe(cluster, status, found, {})
    links = (await cluster.links())["links"]
    problems = [one for one in status["problems"] if one["node"] == row["id"]]
    return {
        "node": row,
        "links": [link for link in links if link["peer"] == row["id"]],
        "problems": problems,
        "guests": await _guests_of(cluster, name),
        "charts": await read_charts(cluster, name),
        "elsewhere": _find_elsewhere(request, status, row["id"]),
    }


async def _guests_of(cluster: AsyncClient, name: str) -> dict[str, list[int]] | None:
    """Return the guests of a node, or None while the daemon cannot read the files."""
    try:
        return await read_guests(cluster, name)
    except Failed:
        return None


def _find_elsewhere(request: Request, status: Status, shown: int) -> str:
    """Return the URL of this page on another online node, or "" if no other node is online.

    shown: the id of the node to prefer if it is online.
    """
    others = [node for node in status["nodes"] if node["online"] and not node["local"]]
    others.sort(key=lambda node: node["id"] != shown)
    if not others:
        return ""
    address = others[0]["addresses"][0]
    host = f"[{address}]" if ":" in address else address
    return f"https://{host}:{request.scope['server'][1]}{request.url.path}"


async def _describe(
    cluster: AsyncClient, status: Status, nodes: list[Node], versions: Mapping[str, RunningVersion]
) -> list[dict[str, Any]]:
    """Return the template variables for each node.

    versions: the software versions that are already known, by node name.
    """
    survives = predict_losses(status)
    lines = (await cluster.metrics(NODE_KEY))["metrics"]
    samples = {line["node"]: NodeSample.parse(line["text"]) for line in lines}
    links = (await cluster.links())["links"]
    return [
        {
            **node,
            "survives": survives.get(node["id"]),
            "usage": samples.get(node["name"]) if node["online"] else None,
            "version": versions.get(node["name"]) or await _version_of(cluster, node),
            "silent_since": silent_since(node, links),
        }
        for node in nodes
    ]


async def _version_of(cluster: AsyncClient, node: Node) -> RunningVersion | None:
    """Return the version that a node runs or has last reported, or None if it has reported none."""
    try:
        return RunningVersion.decode((await cluster.value(running_version.KEY, node["name"]))["data"])
    except NotFound:
        return None
