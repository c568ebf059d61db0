"""`config undo`: rolls back an unconfirmed change."""

from __future__ import annotations

from clusterd.admin.shared.summaries import describe_undo
from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal


@offered_to_dialogs()
@command
@options.dry_run
def undo(ui: Terminal, dry_run: bool) -> None:
    """Roll back an unconfirmed configuration change.

    A change is confirmed when all members have reconnected on every new link and on every link that was up before.
    If that takes more than a minute, the change is rolled back automatically.
    """
    with ui.client() as client:
        result = client.config_back(dry_run=dry_run)
    ui.print_answer(result, lambda: describe_undo(result, dry_run))
