"""The network page: paths that are down or slow, a node-by-node matrix, and the details of this node's links."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import groupby
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.responses.status import Status
from clusterd.web.links import read_links
from clusterd.web.paths import MAX_FIGURES, read_map, table_of

MAX_FAULTS = 20
"""Maximum number of faulty paths on the page."""


async def load(request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
    answer = await cluster.links()
    rows = sorted(answer["links"], key=lambda link: (link["link"], link["state"] == "up", link["name"]))
    links = {number: list(group) for number, group in groupby(rows, key=lambda link: link["link"])}
    problems = [one for one in status["problems"] if one["check"] == "links"]
    settings = await read_links(cluster, status)
    network = await read_map(cluster, status)
    wanted = request.query_params.get("link", "")
    shown = next((link for link in network.links if str(link) == wanted), min(network.links, default=0))
    return {
        "links": links,
        "settings": settings,
        "dropped": answer["dropped"],
        "problems": problems,
        "network": network,
        "link": shown,
        "table": table_of(network, status, shown),
        "figures": len(status["nodes"]) <= MAX_FIGURES,
        "max_faults": MAX_FAULTS,
    }
