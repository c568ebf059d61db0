"""`config show`, `get`, `set`, `edit`, `undo` and `reload`: read and change corosync.conf."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

import click

from clusterd.admin.shared import names
from clusterd.admin.shared.summaries import describe_reload, describe_undo
from clusterd.cli import options
from clusterd.cli.config.progress import ChangeProgress, confirmed_change, run_change
from clusterd.cli.declare import argument, command
from clusterd.cli.output import write_stderr
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value
from clusterd.client import ConfigRefused, UsageError
from clusterd.text import printable


def _complete_key(ui: Terminal, typed: str) -> Iterable[str]:
    from clusterd.admin.config.get import list_defaults

    return list_defaults().keys() - {"totem.config_version", "totem.key"}


@command
def show(ui: Terminal) -> None:
    """Print the active corosync.conf."""
    with ui.client() as client:
        result = client.config_text()
    ui.print_answer(result, lambda: result["text"].removesuffix("\n"))


@command
@argument("key", "SECTION.KEY, such as totem.token", Value(complete=_complete_key))
def get(ui: Terminal, key: str) -> None:
    """Print the value of a key in corosync.conf.

    If the key is not set, this prints its default, with a note on stderr. Nodes and links have their numbers in the
    key, as in nodelist.node.1.name and totem.interface.0.mcastport.
    """
    from clusterd.admin.config.get import read_setting

    with ui.client() as client:
        result = read_setting(client, key)
    value = result["default"] if result["value"] is None else result["value"]
    if ui.json:
        ui.print_json(result)
        return
    if result["value"] is None:
        write_stderr(f"{key} is not set" + ("" if value is None else "; this is its default"))
    if value is not None:
        ui.print(printable(value))


@command
@argument("key", "SECTION.KEY, such as totem.token", Value(names.config_key, _complete_key))
@argument("value", "new value; totem.token is in milliseconds", required=False)
@click.option("--unset", is_flag=True, help="remove the key and use its default value")
@options.dry_run
@confirmed_change
def set_(ui: Terminal, key: str, value: str | None, unset: bool, dry_run: bool) -> None:
    """Change a key in corosync.conf."""
    from clusterd.admin.config.set import set_key

    if (value is None) != unset:
        raise UsageError("specify either a value or --unset", "clusterctl config set --help")
    run_change(ui, partial(set_key, key=key, value=value, dry_run=dry_run))


@command
@options.dry_run
@confirmed_change
def edit(ui: Terminal, dry_run: bool) -> None:
    """Change corosync.conf in your editor.

    Uses $VISUAL or $EDITOR, and increments config_version for you. If the nodes reject your text, you can edit it
    again. A private copy is kept until the text is applied.
    """
    from clusterd.admin.config.edit import replace_text
    from clusterd.cli import steps
    from clusterd.cli.files.editor import PrivateCopy, interrupt_on_signals

    interrupt_on_signals()
    with ui.client() as client:
        client.connect().check_change({})
        seen = client.config_text()
        with PrivateCopy("corosync.conf", seen["text"].encode()) as copy:
            while True:
                client.close()  # no connection is needed while the user edits
                copy.edit()
                text = copy.read().decode(errors="replace")
                copy.kept = text != seen["text"]
                try:
                    result = replace_text(client, seen, text, dry_run=dry_run, report=ChangeProgress(ui))
                    break
                except (ConfigRefused, UsageError) as error:
                    if ui.json or not steps.is_interactive():
                        raise
                    write_stderr(error.summary)
                    if steps.ask("Edit it again? (yes/no)").lower() not in ("y", "yes"):
                        raise
            copy.kept = copy.kept and dry_run
    if ui.json:
        ui.print_json(result | {"copy": copy.path} if copy.kept else result)
    elif copy.kept:
        ui.print(f"nothing was changed; your text was saved in {copy.path}")


@command
@options.dry_run
def undo(ui: Terminal, dry_run: bool) -> None:
    """Roll back an unconfirmed configuration change.

    A change is confirmed when all members have reconnected on every new link and on every link that was up before.
    If that takes more than a minute, the change is rolled back automatically.
    """
    with ui.client() as client:
        result = client.config_back(dry_run=dry_run)
    ui.print_answer(result, lambda: describe_undo(result, dry_run))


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
