"""`expected`: changes the number of expected votes."""

from __future__ import annotations

from clusterd.admin.cluster.expected import set_expected
from clusterd.cli import options
from clusterd.cli.cluster.status import verdict_line
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import number


@offered_to_dialogs()
@command
@argument("votes", "number of votes, 1 or more", number(1, 0xFFFFFFFF), metavar="N")
@options.dry_run
def expected(ui: Terminal, votes: int, dry_run: bool) -> None:
    """Set the number of expected votes.

    Use this to regain quorum if the cluster has permanently lost nodes. Make sure that those nodes are powered off;
    otherwise, two partitions could be quorate at the same time (split brain). The expected votes rise again when nodes
    join.
    """
    with ui.client() as client:
        verdict, differs = set_expected(client, votes, dry_run)
    prefix = f"expected votes can be set to {votes}. Now: " if dry_run else ""
    if not differs:
        prefix = f"expected votes are already {votes}. "
    ui.print_answer(verdict, lambda: prefix + verdict_line(verdict))
