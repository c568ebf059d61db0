"""`link add`: adds a link to all nodes."""

from __future__ import annotations

from functools import partial
from ipaddress import ip_network

import click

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
from clusterd.cli.values import Value


@offered_to_dialogs()
@command
@link_parameter
@addresses_parameter
@click.option(
    "--network",
    metavar="CIDR",
    type=Value(lambda text: str(ip_network(text))),
    help="use the nodes' addresses in a network such as 10.1.0.0/24",
)
@priority_parameter
@port_parameter
@options.dry_run
@confirmed_change
def add(
    ui: Terminal,
    link: int,
    addresses: Pairs,
    network: str | None,
    priority: int | None,
    port: int | None,
    dry_run: bool,
) -> None:
    """Add a link to all nodes."""
    from clusterd.admin.link.add import add_link

    workflow = partial(add_link, link=link, addresses=addresses, network=network, priority=priority, port=port)
    run_change(ui, partial(workflow, dry_run=dry_run))
