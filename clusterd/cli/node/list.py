"""`node list`: lists all nodes."""

from __future__ import annotations

from typing import Any

import click

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal


@command
@click.option("--usage", is_flag=True, help="show each node's CPU, memory and disk usage")
def nodes(ui: Terminal, usage: bool) -> int:
    """List all nodes, including offline ones."""
    if usage:
        return _usage(ui)
    with ui.client() as client:
        answer = client.nodes()

    def human() -> Any:
        from clusterd.cli import render

        return render.nodes(answer["nodes"])

    ui.print_answer(answer, human)
    return 0


def _usage(ui: Terminal) -> int:
    """Print the latest resource usage of each node.

    If a node has not reported its usage in the last few minutes, print `-`, or null with --json.
    """
    from dataclasses import asdict

    from cfs.node_status.metrics import NODE_KEY, NodeSample

    with ui.client() as client:
        answer = client.nodes()
        lines = [*client.metrics("pve-node-")["metrics"], *client.metrics(NODE_KEY)["metrics"]]
    samples = {line["node"]: NodeSample.parse(line["text"]) for line in lines}
    rows = []
    for node in answer["nodes"]:
        sample = samples.get(node["name"])
        used = {name: value for name, value in asdict(sample).items() if name != "sub"} if sample is not None else None
        rows.append({**node, "usage": used})

    def human() -> Any:
        from clusterd.cli import render

        return render.usage(rows)

    ui.print_answer({"nodes": rows}, human)
    return 0
