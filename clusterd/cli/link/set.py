"""`link set`: changes a link on all nodes."""

from __future__ import annotations

from functools import partial

from clusterd.cli import options
from clusterd.cli.config.progress import confirmed_change, run_change
from clusterd.cli.declare import command
from clusterd.cli.link.link_options import (
    Pairs,
    addresses_parameter,
    link_parameter,
    port_parameter,
    priority_parameter,
)
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal


@offered_to_dialogs()
@command
@link_parameter
@addresses_parameter
@priority_parameter
@port_parameter
@options.dry_run
@confirmed_change
def set_(ui: Terminal, link: int, addresses: Pairs, priority: int | None, port: int | None, dry_run: bool) -> None:
    """Change a link's priority, port or addresses."""
    from clusterd.admin.link.set import set_link

    run_change(ui, partial(set_link, link=link, addresses=addresses, priority=priority, port=port, dry_run=dry_run))
