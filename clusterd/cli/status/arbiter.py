"""`qnetd status`: shows the clusters that use the arbiter on this host."""

from __future__ import annotations

import shutil

from clusterd.cli.context import CommandContext
from clusterd.health.arbiter_text import render
from clusterd.host.local_arbiter import SOCKET, NoArbiter, ask


def status(context: CommandContext) -> int:
    try:
        answer = ask(context.options["socket"] or SOCKET, "status")
    except NoArbiter as error:
        if shutil.which("clusterd-qnetd") is None:
            hint = "run this on the arbiter's host, or `clusterctl qdevice status` on a node"
            raise NoArbiter("there is no arbiter on this host", hint) from error
        raise
    context.print_answer(answer, lambda: render(answer))
    return 0
