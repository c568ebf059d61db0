"""Defines the commands that find problems and predict failures."""

from __future__ import annotations

from clusterd.cli.command import Command, Option

COMMANDS = (
    Command(
        "doctor",
        "doctor.run:run",
        "find problems on this node and suggest fixes",
        options=(Option("deep", "also read the store back from disk, and repair any damage"),),
        notes="Shows the problems of the whole cluster, as `status` does, and checks the\n"
        "daemon, configuration, network and disk of this node. It also works when the\n"
        "daemon is not running. Skipped checks are marked `-`; run the command as\n"
        "root to check everything. Exits 1 if there is a problem; warnings do not count.",
    ),
    Command(
        "explain quorum",
        "explain.quorum:run",
        "show whether quorum survives the loss of one or two nodes",
        notes="The prediction is based on the current votes, active options and online nodes.\n"
        "Exits 0 even without quorum; in scripts, use `clusterctl quorum`.",
    ),
    Command(
        "explain failover",
        "explain.failover:run",
        "show how fast a failed node or link is detected",
        notes="Lists the active timeouts and the corosync.conf keys that set them.",
    ),
    Command(
        "compat status",
        "status.compat:status",
        "list connected programs, and why others are refused",
        notes="These programs use this node through clusterd-compat, such as Pacemaker.",
    ),
    Command(
        "qnetd status",
        "status.arbiter:status",
        "show the clusters that use the arbiter on this host",
        notes="For each cluster: the nodes that have the arbiter's vote, since when, and what\n"
        "the arbiter is waiting for. The arbiter is the service clusterd-qnetd. Exit 3 if\n"
        "it does not run on this host.",
    ),
)
