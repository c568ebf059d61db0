"""`fs log`, `fs diff` and `fs restore`: show and restore earlier versions of files."""

from __future__ import annotations

from typing import Any

import click

from clusterd.cli.declare import command
from clusterd.cli.files.files import optional_path, path_argument
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import REVISION, number
from clusterd.client import UsageError
from clusterd.text import printable


@command
@optional_path
@click.option("--limit", metavar="N", type=number(1, 999), default=50, help="show the latest N changes; default: 50")
def log(ui: Terminal, path: str, limit: int) -> None:
    """Show who changed a file or directory, and when.

    Also works for removed and renamed files. Each node records the changes that it applies, and keeps them for 30 days,
    up to 256 MiB. The history may therefore differ between nodes. A note shows where changes may be missing.
    """
    from clusterd.admin.files.history import list_changes

    with ui.client() as client:
        result = list_changes(client, path, limit)

    def human() -> Any:
        from clusterd.cli import render

        return render.past_changes(result["changes"], result["more"]) if result["changes"] else "no changes"

    ui.print_answer(result, human)


@offered_to_dialogs()
@command
@path_argument
@click.option("--revision", metavar="R", type=REVISION, help="the older version; default: before the latest change")
@click.option("--to", metavar="R", type=REVISION, help="the newer version; default: the current one")
def diff(ui: Terminal, path: str, revision: int | None, to: int | None) -> None:
    """Compare two versions of a file or directory.

    Any revision can be given, not only those that `fs log` lists for PATH.
    """
    from clusterd.admin.files.history import compare_versions, format_differences

    if revision is None and to is not None:
        raise UsageError("--to requires --revision", "clusterctl fs diff --help")
    with ui.client() as client:
        result = compare_versions(client, path, revision, to)
    if ui.is_remote:  # a page colors the lines
        ui.print_diff(format_differences(result).splitlines())
    else:
        ui.print_answer(result, lambda: format_differences(result))


@offered_to_dialogs()
@command
@path_argument
@click.option("--revision", metavar="R", type=REVISION, help="the version to restore; see `fs log`")
def restore(ui: Terminal, path: str, revision: int | None) -> int:
    """Restore a deleted file, or an earlier version.

    Without --revision, PATH must have been deleted, and its last version is restored. The restored version is written
    as a new revision. When you restore a directory, files that were created later are kept, and private files, keys,
    permissions and locks are skipped. If a file is changed during the restore, that change is kept (exit 6).
    """
    from clusterd.admin.files.history import restore_version

    with ui.client() as client:
        result, done = restore_version(client, path, revision)
    ui.print_answer(result, lambda: "\n".join(map(printable, done.lines())))
    return done.status
