"""`node sleep`: switches a node off without a loss of quorum."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER

node_argument = argument("node", "name, id or address of the node", MEMBER)


@command
@node_argument
@options.yes
@options.dry_run
def sleep(ui: Terminal, node: str, yes: bool, dry_run: bool) -> None:
    """Give up a node's vote, and power it off.

    Moves or stops its guests, and takes its vote away first. So three nodes can go down to one, which keeps writing.
    The last node with a vote cannot sleep. Asks first if one copy of the files would be left, or if guests would lose
    their protection.
    """
    from clusterd.admin.node.sleep import sleep_node

    with ui.client() as client:
        result = sleep_node(
            client, node, confirm=lambda text: confirm(f"{text} (yes/no)", yes), dry_run=dry_run, report=ui
        )
    ui.print_answer(result, lambda: next(iter(result["changed"]), f"{result['name']} already sleeps"))
