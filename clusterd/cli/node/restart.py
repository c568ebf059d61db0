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

    You can run this on all nodes at once, for example after an update. The nodes then restart one after the other, and
    only while the remaining nodes keep quorum. If a missing node makes that impossible, the command waits for that
    node. With `--wait never` it never gives up; the Debian package uses this after an upgrade.

    Exits with 6 if DLM is running on this node, and with 1 if a service does not start again.
    """
    from clusterd.admin.node.restart import restart_node
    from clusterd.cli.processes.this_host import checked_paths

    paths = checked_paths(ui)
    with ui.client() as client:
        result = restart_node(client, paths, wait)
    ui.print_answer(result, lambda: result["changed"][0])
