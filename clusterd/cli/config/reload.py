"""`config reload`: applies this node's edited corosync.conf."""

from __future__ import annotations

from clusterd.admin.shared.summaries import describe_reload
from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal


@command
@options.dry_run
def reload(ui: Terminal, dry_run: bool) -> None:
    """Apply this node's edited corosync.conf to all nodes.

    First edit corosync.conf on this node and increment its config_version. The file is applied to all members at the
    same time. If any member rejects it, nothing is changed and all errors are printed (exit 2). The change is rolled
    back unless all members reconnect within a minute, on every new link and every link that was up before.
    """
    with ui.client() as client:
        before = client.status()["cluster"]["config_version"]
        result = client.reload(dry_run=dry_run)
    unchanged = not result["changed"] and result["config_version"] == before
    already = f"configuration version {before} is already active; nothing was changed"
    ui.print_answer(result, lambda: already if unchanged else describe_reload(result, dry_run))
