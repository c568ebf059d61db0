"""`node sleep`: switches a node off without a loss of quorum."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER


@command
@argument("node", "name, id or address of the node; default: this node", MEMBER, required=False)
@options.yes
@options.dry_run
def sleep(ui: Terminal, node: str | None, yes: bool, dry_run: bool) -> None:
    """Power a node off, and remove its vote until it wakes.

    The command first migrates or stops the node's guests, and then removes the node's vote. A three-node cluster can
    thus shrink to one node and stay writable.

    The last node with a vote cannot sleep. If there are high availability (HA) guests, three votes must remain. The
    command asks for confirmation if only one copy of /etc/pve would be left, or if an HA guest would have no node to
    fail over to.
    """
    from clusterd.admin.node.sleep import sleep_node

    with ui.client() as client:
        node = node or client.connect().node_name
        result = sleep_node(
            client, node, confirm=lambda text: confirm(f"{text} (yes/no)", yes), dry_run=dry_run, report=ui
        )
    ui.print_answer(result, lambda: next(iter(result["changed"]), f"{result['name']} is already asleep"))
