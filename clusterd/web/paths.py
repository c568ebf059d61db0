"""Combines the link reports of all nodes into a list of down or slow paths and a node-by-node matrix for each link."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median
from typing import Any, NamedTuple

from clusterd.client import AsyncClient
from clusterd.control.responses.status import Node, Status
from clusterd.health import link_report
from clusterd.health.link_report import ReportedLink

SLOW, LOSSY = 3.0, 0.02
"""A path is slow if its latency is SLOW times that of most paths on its link, and lossy from this share of pings on."""
_LEAST = 0.001
"""Latencies below this number of seconds are never slow."""
MAX_FIGURES = 12
"""Maximum number of nodes for which the table shows latencies. For more nodes, it shows only states."""


class Path(NamedTuple):
    """A faulty network path between two nodes, as reported by the source node.

    source, target: the names of the two nodes.
    """

    source: str
    target: str
    link: ReportedLink
    fault: str


class NetworkMap(NamedTuple):
    """All network paths between the nodes.

    links:   the numbers of all links.
    faults:  the paths that are down or slow, worst first.
    total:   the number of reported paths.
    silent:  the names of the online nodes that have not published a link report yet.
    reports: the paths that each online node has reported, by node id and then by (peer, link).
    """

    links: list[int]
    faults: list[Path]
    total: int
    silent: list[str]
    reports: dict[int, dict[tuple[int, int], ReportedLink]]


async def read_map(cluster: AsyncClient, status: Status) -> NetworkMap:
    """Read the reports of all nodes. Paths to offline nodes are left out, because they are expected to be down."""
    names = {node["id"]: node["name"] for node in status["nodes"] if node["online"]}
    ids = {name: ident for ident, name in names.items()}
    values = (await cluster.values(link_report.KEY))["values"]
    reports = {
        ids[value["node"]]: {
            (row.peer, row.link): row for row in link_report.decode(value["data"]) if row.peer in names
        }
        for value in values
        if value["node"] in ids
    }
    rows = [(source, row) for source, paths in reports.items() for row in paths.values()]
    links = sorted({row.link for _, row in rows})
    usual = {link: _usual_latency([row for _, row in rows if row.link == link]) for link in links}
    faults = [
        Path(names[source], names[row.peer], row, fault)
        for source, row in rows
        if (fault := _fault(row, usual[row.link]))
    ]
    faults.sort(key=lambda path: (path.link.state == "up", path.link.link))  # and otherwise in the order of the nodes
    return NetworkMap(
        links, faults, len(rows), [name for ident, name in names.items() if ident not in reports], reports
    )


def _usual_latency(rows: Sequence[ReportedLink]) -> float:
    return median([row.latency_s for row in rows if row.latency_s is not None] or [0.0])


def _fault(row: ReportedLink, usual: float) -> str:
    """Return why a path needs attention, or ""."""
    if row.state != "up":
        return row.state
    if row.loss >= LOSSY:
        return "lossy"
    return "slow" if (row.latency_s or 0.0) > max(SLOW * usual, _LEAST) else ""


def table_of(network: NetworkMap, status: Status, link: int) -> list[dict[str, Any]]:
    """Return a row for each node with its paths to all nodes on one link.

    Each cell is a pair: its text, and True if the path is faulty.
    """
    figures = len(status["nodes"]) <= MAX_FIGURES

    def cell(source: Node, target: Node) -> tuple[str, bool]:
        if source is target or not (source["online"] and target["online"]):
            return "", False
        report = network.reports.get(source["id"])
        if report is None:
            return "?", False
        row = report.get((target["id"], link))
        if row is None:
            return "", False
        if row.state != "up":
            return f"✕ {row.state}" if figures else "✕", True
        return f"{row.latency_s * 1000:.2f}" if figures and row.latency_s is not None else "·", False

    return [{**node, "cells": [cell(node, peer) for peer in status["nodes"]]} for node in status["nodes"]]
