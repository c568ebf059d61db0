"""`node maintenance`: empties a node and keeps guests away from it, or brings them back."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, one_of


@offered("clusterd.admin.node.maintenance:Maintenance", is_long=True)
@command
@argument("node", "name, id or address of the node", MEMBER)
@argument("state", "on or off", one_of("on", "off"), metavar="on|off")
@options.dry_run
def maintenance(ui: Terminal, node: str, state: str, dry_run: bool) -> int:
    """Put a node into maintenance, or take it out.

    `on` migrates the node's guests to other nodes, and `off` migrates them back. While the node is in maintenance, no
    guest is migrated to it, restarted on it after a failure, or created on it. The node keeps its vote.

    A guest that cannot be migrated is left as it is. The command exits with 1 if such a guest may be running, or if a
    guest cannot be migrated back. Run the command again to continue.
    """
    from clusterd.admin.node.maintenance import describe_remaining, set_maintenance
    from clusterd.cli.hints import adapt_commands

    with ui.client() as client:
        result = set_maintenance(client, node, on=state == "on", dry_run=dry_run, report=ui)
    ui.print_answer(result, lambda: None)
    if remaining := describe_remaining(result):
        ui.print_failure(adapt_commands(ui, remaining))
    return int(bool(remaining))
