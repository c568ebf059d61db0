"""`node set`, `node rename`, `rename`, and the older forms `set-votes` and `set-address`."""

from __future__ import annotations

from functools import partial

import click

from clusterd.admin.shared import names
from clusterd.cli import options
from clusterd.cli.config.progress import confirmed_change, run_change
from clusterd.cli.declare import argument, command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, Value, number
from clusterd.client import UsageError

_VOTES = number(0, 65535)
_node = argument("node", "name, id or address of the node", MEMBER)
_link = click.option("--link", metavar="K", type=number(0, 7), help="the link of the new address; default: 0")


@command
@_node
@click.option("--votes", metavar="V", type=_VOTES, help="number of votes, 0 or more")
@click.option("--address", metavar="ADDR", help="new address; the node must already have it")
@_link
@click.option("--site", metavar="NAME", type=Value(names.site_name), help="room or town of the node; '' for none")
@options.dry_run
@confirmed_change
def set_(
    ui: Terminal, node: str, votes: int | None, address: str | None, link: int | None, site: str | None, dry_run: bool
) -> None:
    """Change a node's votes, site or address.

    Votes change one at a time, so that two parts can never both be quorate.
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


@command
@_node
@argument("votes", "number of votes, 0 or more", _VOTES, metavar="V")
@options.dry_run
def set_votes(ui: Terminal, node: str, votes: int, dry_run: bool) -> None:
    """Change a node's votes, like `node set NODE --votes V`."""
    from clusterd.admin.node import set as workflow

    run_change(ui, partial(workflow.set_votes, node=node, votes=votes, dry_run=dry_run))


@command
@_node
@argument("address", "new address; the node must already have it", metavar="ADDR")
@_link
@options.dry_run
def set_address(ui: Terminal, node: str, address: str, link: int | None, dry_run: bool) -> None:
    """Change a node's address, like `node set NODE --address ADDR`."""
    from clusterd.admin.node import set as workflow

    run_change(ui, partial(workflow.set_address, node=node, address=address, link=link or 0, dry_run=dry_run))


@command
@_node
@argument("new", "new name of the node", Value(names.node_name))
@options.dry_run
def rename(ui: Terminal, node: str, new: str, dry_run: bool) -> None:
    """Rename a node.

    Its files move to nodes/NEW; storages, replication jobs and placement rules get the new name.
    Then rename the host to match. If the command is interrupted, run it again.
    """
    from clusterd.admin.node.rename import rename_node

    run_change(ui, partial(rename_node, wanted=node, new=new, dry_run=dry_run))


@command
@argument("new", "new name of the node", Value(names.node_name), required=False)
@click.option("--cluster", metavar="NEW", type=Value(names.cluster_name), help="new name of the cluster")
@click.option("--node", metavar="OLD", type=MEMBER, help="current name of the node")
@options.dry_run
def rename_either(ui: Terminal, new: str | None, cluster: str | None, node: str | None, dry_run: bool) -> None:
    """Rename the cluster.

    Use `rename --cluster NEW`. `rename --node OLD NEW` is the same as `node rename`.
    """
    from clusterd.admin.cluster.rename import rename_cluster
    from clusterd.admin.node.rename import rename_node

    if cluster is not None and node is None:
        if new is not None:
            raise UsageError(f"unexpected argument {new!r}", "clusterctl rename --cluster NEW")
        run_change(ui, partial(rename_cluster, new=cluster, dry_run=dry_run))
    elif cluster is None and node is not None:
        if new is None:
            raise UsageError("the new name is missing", "clusterctl node rename OLD NEW")
        run_change(ui, partial(rename_node, wanted=node, new=new, dry_run=dry_run))
    else:
        raise UsageError("specify either --cluster NEW or --node OLD NEW", "clusterctl rename --help")
