"""`fs discarded`: lists quarantined files, shows their content, and restores them."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from clusterd.cli.declare import argument, command
from clusterd.cli.files.files import print_data
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, Value, completion_client, tree_path
from clusterd.client import UsageError
from clusterd.text import plural, printable

if TYPE_CHECKING:
    from clusterd.control.responses.files import QuarantinedEntry, SetAside
    from clusterd.jobs.quarantine import Copied

_HELP = "clusterctl fs discarded --help"


def _complete_id(ui: Terminal, typed: str) -> list[str]:
    with completion_client(ui) as client:
        return [row["id"] for row in client.discarded()["discarded"]]


@command
@argument(
    "ident",
    "list the files under this id; a unique prefix is enough",
    Value(complete=_complete_id),
    metavar="ID",
    required=False,
)
@argument("given", "print this file", metavar="PATH", required=False, nargs=-1)
@click.option("--restore", is_flag=True, help="restore each PATH unless it exists in /etc/pve")
@click.option("--all", "everything", is_flag=True, help="restore all files under ID")
@click.option("--overwrite", is_flag=True, help="also replace files that differ in /etc/pve")
@click.option("--to", metavar="DIR", type=LOCAL_FILE, help="copy each PATH, or everything, to a new local directory")
def discarded(
    ui: Terminal,
    *,
    ident: str | None,
    given: tuple[str, ...],
    restore: bool,
    everything: bool,
    overwrite: bool,
    to: str | None,
) -> int:
    """List, show and restore quarantined files.

    Files are quarantined when a merge or a join replaces them. They are read from
    this host's disk, so run this as root or as the daemon's user. Restoring a
    directory restores its contents and never removes files. Exits 6 if /etc/pve
    contains a different version of a file, which is then kept.
    """
    from clusterd.admin.files.restore import restore_quarantined
    from clusterd.jobs import quarantine

    paths, restore = [tree_path(path).strip("/") for path in given], restore or everything
    if ident is None and (restore or to or overwrite):
        raise UsageError("fs discarded: missing argument ID", "to list all ids, run `clusterctl fs discarded`")
    if restore and to:
        raise UsageError("--to cannot be combined with --restore or --all", _HELP)
    if restore and bool(paths) == everything:
        raise UsageError("specify either --restore PATH... or --all", _HELP)
    if overwrite and not restore:
        raise UsageError("--overwrite requires --restore or --all", _HELP)
    if len(paths) > 1 and not (restore or to):
        raise UsageError("only one file can be printed; for several, use --to DIR or --restore", _HELP)
    with ui.client() as client:
        listed = client.discarded()
        if ident is None:
            ui.print_answer(listed, lambda: _render_items(listed["discarded"]))
            return 0
        folder = quarantine.find_folder(listed["discarded"], ident)
        found, trouble = quarantine.read_folder(folder, ui.daemon_rights())
        chosen = quarantine.select_entries(found, paths)
        if trouble:
            print_error(f"some files cannot be read: {trouble}")
        if restore:
            result, done = restore_quarantined(client, folder.name, chosen, paths, overwrite=overwrite)
            ui.print_answer(result, lambda: "\n".join(map(printable, done.lines())))
            return done.status
        if to:
            copied = quarantine.copy_entries(folder.name, chosen, Path(to))
            ui.print_answer(copied, lambda: _describe_copy(copied))
        elif paths:
            print_data(ui, quarantine.read_file(found, paths[0]))
        else:
            compared = quarantine.compare_entries(client, folder.name, chosen)
            ui.print_answer(compared, lambda: _render_entries(compared["entries"]))
    return 0


def _render_items(rows: list[SetAside]) -> Any:
    from clusterd.cli import render

    return render.quarantine(rows) if rows else "nothing is quarantined"


def _render_entries(rows: list[QuarantinedEntry]) -> Any:
    from clusterd.cli import render

    different = [row for row in rows if row["present"] != "same"]
    same = len(rows) - len(different)
    footer = f"{plural(same, 'entry is', 'entries are')} identical in /etc/pve" if same else ""
    return render.quarantined_entries(different, footer) if different else footer or "empty"


def _describe_copy(result: Copied) -> str:
    lines = [f"{plural(result['files'], 'file')} copied to {result['directory']}"]
    lines += [f"{path}  skipped: its content is incomplete" for path in result["incomplete"]]
    return "\n".join(map(printable, lines))
