"""`node restart`: restarts this node's services as soon as the other nodes can keep quorum without this node."""

from __future__ import annotations

import click

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECONDS, Value

_WAIT = Value(lambda text: None if text == "never" else SECONDS.parse(text))


@command
@click.option("--wait", metavar="S", type=_WAIT, default="600", help="give up after S seconds (exit 124); default: 600")
def restart(ui: Terminal, wait: float | None) -> None:
    """Restart this node's services, if quorum allows.

    Run it on all nodes at once, for example after an update: they restart one
    after the other, and only while the remaining nodes keep quorum. If a missing
    node makes that impossible, the command waits for it: with `--wait never`,
    without a limit, as the Debian package does after an upgrade. While DLM runs
    on this node, it exits with 6. If a service does not come back, it exits with 1.
    """
    from clusterd.admin.node.restart import restart_node
    from clusterd.cli.processes.this_host import checked_paths

    paths = checked_paths(ui)
    with ui.client() as client:
        result = restart_node(client, paths, wait)
    ui.print_answer(result, lambda: result["changed"][0])
