"""Defines the command that moves a cluster from corosync or Proxmox VE to clusterd, and back."""

from __future__ import annotations

from clusterd.cli.command import Command, Option
from clusterd.cli.specs.cluster import DRY_RUN, YES

COMMANDS = (
    Command(
        "import",
        "cluster.migration:run",
        "move a running corosync or Proxmox VE cluster to clusterd",
        options=(
            Option("undo", "move the cluster back"),
            Option("without", "continue although NODE is switched off", "NODE", many=True),
            YES,
            DRY_RUN,
        ),
        notes="Run this on all nodes. Each checks its host, then waits until all nodes are\n"
        "ready. Then all of them change together. Resources and guests keep running, but\n"
        "nothing manages them until the change is complete. Names, ids, addresses, votes\n"
        "and the files of /etc/pve stay the same.\n"
        "The command lists how it converts corosync.conf, and all problems at once. With\n"
        "--dry-run it makes the same checks; run that on all nodes at once, too.\n"
        "If the command is interrupted, run it again on all nodes to continue, or with\n"
        "--undo on all nodes to go back.",
    ),
)
