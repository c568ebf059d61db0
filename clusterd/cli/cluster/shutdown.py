"""`shutdown`: stops all guests, and powers off all hosts."""

from __future__ import annotations

import click

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.output import print_error
from clusterd.cli.steps import confirm, is_interactive
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import number
from clusterd.control.codes import MAX_SHUTDOWN, MIN_SHUTDOWN


@command
@click.option(
    "--timeout",
    metavar="S",
    type=number(MIN_SHUTDOWN, MAX_SHUTDOWN),
    default=300,
    help="power off after S seconds at the latest; default: 300",
)
@options.yes
@options.dry_run
def shutdown(ui: Terminal, timeout: int, yes: bool, dry_run: bool) -> int:
    """Stop all guests, then power off all hosts.

    Guests shut down in reverse start-up order, and are not migrated. After the next boot, they start as they would
    after a power failure.

    The command does not need quorum, and asks for confirmation only at a terminal, so UPS software can call it. A
    shutdown cannot be cancelled once it has begun. Exits with 1 if a host may still be powered on.
    """
    from clusterd.admin.cluster.shutdown import shut_down

    def ask(question: str) -> None:
        confirm(f"{question} (yes/no)", yes or not is_interactive())

    with ui.client() as client:
        result = shut_down(client, timeout, ask, dry_run=dry_run, report=ui)
    if ui.json:
        ui.print_json(result)
    if left := [one["name"] for one in result["nodes"] if not one["off"]]:
        print_error(f"{'would stay' if dry_run else 'may still be'} on: {', '.join(left)}; run `poweroff` there")
    return int(bool(left))
