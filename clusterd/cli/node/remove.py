"""`node remove`: removes another node from the cluster."""

from __future__ import annotations

import click

from clusterd.admin.shared.summaries import describe_removal
from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER


@offered_to_dialogs()
@command
@argument("node", "name, id or address of the node", MEMBER)
@click.option("--leave", "even_online", is_flag=True, help="remove the node even if it is online, and stop its daemon")
@click.option("--force", is_flag=True, help="remove the node even if its directory contains guests")
@options.yes
@options.dry_run
def remove(ui: Terminal, node: str, even_online: bool, force: bool, yes: bool, dry_run: bool) -> None:
    """Remove a node from the cluster.

    Requires quorum, but not all nodes need to be online. The removed node's keys become invalid immediately, so it
    cannot regain quorum even if it is restarted. Its files remain in nodes/NAME until you remove them. To add the node
    again, run `leave` and then `join` on that host.
    """
    from clusterd.admin.node.remove import remove_node

    with ui.client() as client:
        result = remove_node(
            client,
            node,
            even_online=even_online,
            force=force,
            confirm=lambda question: confirm(f"{question} (yes/no)", yes),
            dry_run=dry_run,
            report=ui,
        )
        ui.print_answer(result, lambda: describe_removal(client, result))
