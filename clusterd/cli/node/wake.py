"""`node wake`: switches a sleeping node on again."""

from __future__ import annotations

from functools import partial

import click

from clusterd.cli.declare import argument, command
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, SECONDS
from clusterd.text import label_list


@command
@argument("node", "name, id or address of the node", MEMBER)
@click.option("--timeout", metavar="S", type=SECONDS, default=600.0, help="exit with 5 after S seconds; default: 600")
def wake(ui: Terminal, node: str, timeout: float) -> int:
    """Wake a sleeping node, and bring its guests back.

    The command sends a wake-on-LAN packet, so run it on a node in the same network. The node gets its vote back
    automatically once it has caught up, even if you press its power button instead.

    This command also undoes an unfinished `node sleep`. Exits with 1 if a guest cannot return to the node.
    """
    from clusterd.admin.node.node_guests import describe_ways_out
    from clusterd.admin.node.wake import wake_node
    from clusterd.cli.hints import adapt_commands

    with ui.client() as client:
        switch_on = partial(_start_in_lab, ui.lab_name) if ui.node else None
        result = wake_node(client, node, timeout=timeout, switch_on=switch_on, report=ui)
    ui.print_answer(result, lambda: next(iter(result["changed"]), f"{result['name']} is already awake"))
    if failed := [one for one in result["guests"] if one["error"]]:
        text = f"{label_list('VM', [one['id'] for one in failed])} cannot return to {result['name']}"
        print_error(text, adapt_commands(ui, f"{describe_ways_out(failed)}; then run the command again"))
    return int(bool(failed))


def _start_in_lab(lab: str, node: int) -> None:
    import time

    from clusterd.lab import actions, layout, waiting

    actions.start(layout.load_existing(lab), [node], time.monotonic() + 30.0, waiting.Progress(lambda _: None))
