"""`link remove`: removes a link from all nodes."""

from __future__ import annotations

from functools import partial

from clusterd.cli import options
from clusterd.cli.config.progress import confirmed_change, run_change
from clusterd.cli.declare import command
from clusterd.cli.link.link_options import link_parameter
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal


@offered_to_dialogs()
@command
@link_parameter
@options.dry_run
@confirmed_change
def remove(ui: Terminal, link: int, dry_run: bool) -> None:
    """Remove a link from all nodes."""
    from clusterd.admin.link.remove import remove_link

    run_change(ui, partial(remove_link, link=link, dry_run=dry_run))
