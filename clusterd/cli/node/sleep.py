"""`node sleep`: switches a node off without a loss of quorum."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER


@command
@argument("node", "name, id or address of the node; default: this one", MEMBER, required=False)
@options.yes
@options.dry_run
def sleep(ui: Terminal, node: str | None, yes: bool, dry_run: bool) -> None:
    """Give up a node's vote, and power it off.

    Moves or stops its guests, and takes its vote away first. So three nodes can go down to one, which keeps writing.
    The last node with a vote cannot sleep, and three votes must remain while guests are protected. Asks first if one
    copy of the files would be left, or if no second node could run a protected guest.
    """
    from clusterd.admin.node.sleep import sleep_node

    with ui.client() as client:
        node = node or client.connect().node_name
        result = sleep_node(
            client, node, confirm=lambda text: confirm(f"{text} (yes/no)", yes), dry_run=dry_run, report=ui
        )
    ui.print_answer(result, lambda: next(iter(result["changed"]), f"{result['name']} already sleeps"))
