"""`link add`, `link set` and `link remove`: change the links on all nodes."""

from __future__ import annotations

from functools import partial
from ipaddress import ip_network

import click

from clusterd.admin.shared import names
from clusterd.cli import options
from clusterd.cli.config.progress import confirmed_change, run_change
from clusterd.cli.declare import argument, command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number

_Pairs = tuple[tuple[str, str], ...]
_link = argument("link", "link number, 0 to 7", number(0, 7), metavar="K")
_addresses = argument(
    "addresses",
    "a node's address on this link",
    Value(names.node_address),
    metavar="NODE=ADDR",
    required=False,
    nargs=-1,
)
_priority = click.option(
    "--priority", metavar="N", type=number(0, 255), help="0 to 255; the link with the highest value is used first"
)
_port = click.option("--port", metavar="N", type=number(1, 65535), help="UDP port; default: 5405 + K")


@command
@_link
@_addresses
@click.option(
    "--network",
    metavar="CIDR",
    type=Value(lambda text: str(ip_network(text))),
    help="use the nodes' addresses in a network such as 10.1.0.0/24",
)
@_priority
@_port
@options.dry_run
@confirmed_change
def add(
    ui: Terminal,
    link: int,
    addresses: _Pairs,
    network: str | None,
    priority: int | None,
    port: int | None,
    dry_run: bool,
) -> None:
    """Add a link to all nodes."""
    from clusterd.admin.link.add import add_link

    workflow = partial(add_link, link=link, addresses=addresses, network=network, priority=priority, port=port)
    run_change(ui, partial(workflow, dry_run=dry_run))


@command
@_link
@_addresses
@_priority
@_port
@options.dry_run
@confirmed_change
def set_(ui: Terminal, link: int, addresses: _Pairs, priority: int | None, port: int | None, dry_run: bool) -> None:
    """Change a link's priority, port or addresses."""
    from clusterd.admin.link.set import set_link

    run_change(ui, partial(set_link, link=link, addresses=addresses, priority=priority, port=port, dry_run=dry_run))


@command
@_link
@options.dry_run
@confirmed_change
def remove(ui: Terminal, link: int, dry_run: bool) -> None:
    """Remove a link from all nodes."""
    from clusterd.admin.link.remove import remove_link

    run_change(ui, partial(remove_link, link=link, dry_run=dry_run))
