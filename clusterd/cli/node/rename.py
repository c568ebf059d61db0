"""`node rename`, and `rename`, which renames the cluster or a node."""

from __future__ import annotations

from functools import partial

import click

from clusterd.admin.shared import names
from clusterd.cli import options
from clusterd.cli.config.progress import run_change
from clusterd.cli.declare import argument, command
from clusterd.cli.node.set import node_argument
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, Value
from clusterd.client import UsageError


@offered_to_dialogs()
@command
@node_argument
@argument("new", "new name of the node", Value(names.node_name))
@options.dry_run
def rename(ui: Terminal, node: str, new: str, dry_run: bool) -> None:
    """Rename a node.

    The node's files move to nodes/NEW. Storages, replication jobs and affinity rules are updated with the new name.
    Afterwards, change the host name to match. If the command is interrupted, run it again.
    """
    from clusterd.admin.node.rename import rename_node

    run_change(ui, partial(rename_node, wanted=node, new=new, dry_run=dry_run))


@offered_to_dialogs("NEW", "--node")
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
