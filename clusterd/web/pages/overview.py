"""The start page: the cluster at a glance, what needs attention, and what has happened lately."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from starlette.requests import Request

from cfs.node_status.metrics import NODE_KEY, NodeSample
from clusterd.client import AsyncClient, ClientError
from clusterd.control.log_kinds import EVENTS, TOPIC_TAGS
from clusterd.control.responses.status import Link, LogEntry, Problem, Status
from clusterd.health import device_summary
from clusterd.host import daily_backup
from clusterd.text import is_missing, join_names
from clusterd.web import round_trips, topology
from clusterd.web.absence import silent_since
from clusterd.web.advice import describe_arbiter, find_missing, suggest_growth
from clusterd.web.guests import count_guests
from clusterd.web.paths import read_map

SHOWN = 8
"""Number of events on the page."""
_SEARCHED = 200  # entries of the log
_WARNING = 4  # a priority in the log


async def load(_: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
    names = {node["id"]: node["name"] for node in status["nodes"]}
    links, is_small = (await cluster.links())["links"], len(names) <= topology.MAX_NODES
    return {
        "events": list(filter(_is_news, (await cluster.log(_SEARCHED, kinds=EVENTS))["entries"]))[:SHOWN],
        "growth": suggest_growth(status),
        "missing": find_missing(status, links),
        "arbiter": describe_arbiter(status),
        "names": lambda nodes: join_names([names.get(node, f"node {node}") for node in nodes]) if nodes else "no node",
        "down": [node["id"] for node in status["nodes"] if is_missing(node)],
        "nodes": await _describe_nodes(cluster, status, links),
        "guests": await count_guests(cluster),
        "backup": await _read_last_backup(cluster),
        "picture": topology.lay_out(status, (await read_map(cluster, status)).reports) if is_small else None,
        "trips": round_trips.draw(links),
        "page_of": lambda problem: _page_of(problem, names),
    }


def _is_news(entry: LogEntry) -> bool:
    """The record has a line for each file that a command has written. The command's own note says what it has done."""
    if entry["tag"] == TOPIC_TAGS["change"]:
        return entry["priority"] <= _WARNING
    return entry["tag"] not in TOPIC_TAGS.values()


async def _describe_nodes(cluster: AsyncClient, status: Status, links: Sequence[Link]) -> list[dict[str, Any]]:
    samples = {line["node"]: NodeSample.parse(line["text"]) for line in (await cluster.metrics(NODE_KEY))["metrics"]}
    return [
        {
            **node,
            "usage": samples.get(node["name"]) if node["online"] else None,
            "silent_since": silent_since(node, links),
        }
        for node in status["nodes"]
    ]


async def _read_last_backup(cluster: AsyncClient) -> tuple[int, str] | None:
    """Return the Unix time and the node of the latest daily backup."""
    with suppress(ClientError, ValueError):
        return max((int(one["data"]), one["node"]) for one in (await cluster.values(daily_backup.KEY))["values"])
    return None


def _page_of(problem: Problem, names: Mapping[int, str]) -> tuple[str, str]:
    """Return the address and the title of the page that says more about a problem."""
    if guest := problem.get("guest"):
        return f"/guests/{guest}", f"VM {guest}"
    if problem["check"] == "links":
        return "/network", "Network"
    if problem["check"] == device_summary.CHECK:
        return "/nodes#arbiter", "Arbiter"
    name = names.get(problem["node"] or 0)
    return (f"/nodes/{name}", name) if name else ("/nodes", "All nodes")
