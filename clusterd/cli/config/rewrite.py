"""`config rewrite`: replaces this node's corosync.conf with the active configuration."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal


@command
@options.dry_run
def rewrite(ui: Terminal, dry_run: bool) -> None:
    """Write the active configuration to this node's file.

    Use it when `status` reports that corosync.conf is outdated. Edits in that file that were never applied are lost.
    The running cluster does not change, and no quorum is needed.
    """
    with ui.client() as client:
        result = client.config_rewrite(dry_run=dry_run)
    unchanged = f"the file already has the active configuration, version {result['config_version']}"
    text = "\n".join(result["changed"]) or f"{unchanged}; nothing was changed"
    ui.print_answer({**result, "dry_run": dry_run}, lambda: text)
