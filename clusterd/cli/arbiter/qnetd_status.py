"""`qnetd status`: shows the clusters that use the arbiter on this host."""

from __future__ import annotations

import shutil

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.health.arbiter_text import render
from clusterd.host.local_arbiter import SOCKET, NoArbiter, ask


@command
def status(ui: Terminal) -> None:
    """Show the clusters that use the arbiter on this host.

    For each cluster, shows which nodes have the arbiter's vote and since when, and what the arbiter is waiting for.
    Exits 3 if the arbiter (the service clusterd-qnetd) is not running on this host.
    """
    try:
        answer = ask(ui.socket_path or SOCKET, "status")
    except NoArbiter as error:
        if shutil.which("clusterd-qnetd") is None:
            hint = "run this on the arbiter's host, or `clusterctl arbiter status` on a node"
            raise NoArbiter("there is no arbiter on this host", hint) from error
        raise
    ui.print_answer(answer, lambda: render(answer))
