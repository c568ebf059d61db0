"""The views of a node in memory."""

from __future__ import annotations

from typing import Any, cast

from clusterd.node.node import Node
from clusterd.server.handlers.status import NodeViews
from tests.clusterd.memory import MemoryCluster


def views_of(memory: MemoryCluster, node: Node) -> NodeViews:
    return NodeViews(
        node,
        "0.1.0",
        started=0.0,
        now=lambda: memory.now,
        wall=lambda: memory.now + 1e9,
        loop=cast(Any, dict),
    )
