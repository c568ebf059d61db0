"""`arbiter allow`: lets this host run the arbiter's heuristics."""

from __future__ import annotations

from functools import partial

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal


@command
@argument("line", "a command line in quotes; default: all configured heuristics", nargs=-1, required=False)
@options.yes
@options.dry_run
def allow(ui: Terminal, line: tuple[str, ...], yes: bool, dry_run: bool) -> None:
    """Let this host run the arbiter's heuristics.

    Run this as root on each node. A heuristic can read the node's keys, so it runs only if its command line is listed
    in /etc/clusterd-heuristics. To revoke the permission, delete the heuristic's line from that file.
    """
    from clusterd.admin.arbiter import allow as heuristics
    from clusterd.state.node_paths import node_paths

    result = heuristics.allow(node_paths(None, None, ui.socket()), line, partial(confirm, yes=yes), dry_run=dry_run)
    text = "\n".join(result["changed"]) or "no further heuristic needs to be allowed; nothing was changed"
    ui.print_answer({**result, "dry_run": dry_run}, lambda: text)
