"""The start page: whether the cluster has quorum, which failures it can tolerate, and what needs attention."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.log_kinds import EVENTS
from clusterd.control.responses.status import Status
from clusterd.text import join_names
from clusterd.web.advice import describe_arbiter, find_missing, suggest_growth

SHOWN = 10
"""Number of events on the page."""


async def load(_: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
    history = await cluster.log(SHOWN, kinds=EVENTS)
    names = {node["id"]: node["name"] for node in status["nodes"]}
    return {
        "events": history["entries"],
        "growth": suggest_growth(status),
        "missing": find_missing(status, (await cluster.links())["links"]),
        "arbiter": describe_arbiter(status),
        "names": lambda nodes: join_names([names.get(node, f"node {node}") for node in nodes]) if nodes else "no node",
    }
