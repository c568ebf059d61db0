"""`arbiter remove`: lets the cluster continue without an arbiter."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.arbiter.setup import print_result
from clusterd.cli.declare import command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.text import printable


@offered_to_dialogs()
@command
@options.yes
@options.dry_run
def remove(ui: Terminal, yes: bool, dry_run: bool) -> None:
    """Remove the arbiter from this cluster.

    Before another cluster with the same name can use the arbiter, run
    `clusterd-qnetd forget NAME` on the arbiter's host.
    """
    from clusterd.admin.arbiter.remove import remove_arbiter

    with ui.client() as client:
        outcome = remove_arbiter(client, confirm=lambda text: confirm(printable(text), yes), dry_run=dry_run, report=ui)
    print_result(ui, outcome)
