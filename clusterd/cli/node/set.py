"""`node set`: changes a node's votes, site or address."""

from __future__ import annotations

from functools import partial

import click

from clusterd.admin.shared import names
from clusterd.cli import options
from clusterd.cli.config.progress import confirmed_change, run_change
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, Value, number
from clusterd.client import UsageError

node_argument = argument("node", "name, id or address of the node", MEMBER)


@offered_to_dialogs()
@command
@node_argument
@click.option("--votes", metavar="V", type=number(0, 65535), help="number of votes, 0 or more")
@click.option("--address", metavar="ADDR", help="new address; the node must already have it")
@click.option("--link", metavar="K", type=number(0, 7), help="the link of the new address; default: 0")
@click.option(
    "--site", metavar="NAME", type=Value(names.site_name), help="the node's site, such as a room; '' for none"
)
@options.dry_run
@confirmed_change
def set_(
    ui: Terminal, node: str, votes: int | None, address: str | None, link: int | None, site: str | None, dry_run: bool
) -> None:
    """Change a node's votes, site or address.

    Votes are changed one at a time, so that two partitions can never both be quorate (split brain).
    """
    from clusterd.admin.node import set as workflow

    if [votes, address, site].count(None) != 2 or (link is not None and address is None):
        raise UsageError(
            "specify either --votes V, --site NAME or --address ADDR [--link K]", "clusterctl node set --help"
        )
    if votes is not None:
        run_change(ui, partial(workflow.set_votes, node=node, votes=votes, dry_run=dry_run))
    elif address is not None:
        run_change(ui, partial(workflow.set_address, node=node, address=address, link=link or 0, dry_run=dry_run))
    else:
        run_change(ui, partial(workflow.set_site, node=node, site=site or "", dry_run=dry_run))
