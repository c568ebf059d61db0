"""`leave`: takes this host out of its cluster."""

from __future__ import annotations

import click

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.paths import node_folder
from clusterd.text import join_first


@command
@click.option("--alone", is_flag=True, help="do not contact other nodes; run `node remove` on a member later")
@click.option("--force", is_flag=True, help="leave even if this node has guests")
@options.yes
@options.dry_run
@options.config
@options.state
def leave(
    ui: Terminal, alone: bool, force: bool, yes: bool, dry_run: bool, config: str | None, state: str | None
) -> None:
    """Remove this host from its cluster.

    The host becomes standalone: it deletes its cluster keys, but keeps its files, which remain writable. The host can
    then join any cluster. Disconnect shared storage first, because two clusters must never use the same storage.
    """
    from clusterd.admin.cluster.leave import leave_cluster
    from clusterd.state.node_paths import node_paths

    result, name, others = leave_cluster(
        node_paths(config, state, ui.socket()),
        alone=alone,
        force=force,
        confirm=lambda question: confirm(f"{question} (yes/no)", yes),
        dry_run=dry_run,
        report=ui,
    )

    def human() -> str:
        if not result["changed"]:
            return "this host is already standalone; nothing was changed"
        if dry_run:
            return result["changed"][0]
        lines = ["", f"{name} is standalone now. To add it to a cluster, run: clusterctl join ADDR"]
        if others:
            shown = join_first([node_folder(other) for other in others], 4)
            lines.append(f"This host still has the other nodes' files, which you can remove: {shown}")
        if alone:
            lines.append(f"The cluster still lists this host. On a member, run: clusterctl node remove {name}")
        return "\n".join(lines)

    ui.print_answer(result, human)
