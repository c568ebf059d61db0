"""`config get` and `config show`: read corosync.conf."""

from __future__ import annotations

from collections.abc import Iterable

from clusterd.cli.declare import argument, command
from clusterd.cli.output import write_stderr
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value
from clusterd.text import printable


def complete_key(ui: Terminal, typed: str) -> Iterable[str]:
    from clusterd.admin.config.get import list_defaults

    return list_defaults().keys() - {"totem.config_version", "totem.key"}


@command
def show(ui: Terminal) -> None:
    """Print the active corosync.conf."""
    with ui.client() as client:
        result = client.config_text()
    ui.print_answer(result, lambda: result["text"].removesuffix("\n"))


@command
@argument("key", "SECTION.KEY, such as totem.token", Value(complete=complete_key))
def get(ui: Terminal, key: str) -> None:
    """Print the value of a key in corosync.conf.

    If the key is not set, this prints its default, with a note on stderr. To select a node or a link, put its number in
    the key, as in nodelist.node.1.name and totem.interface.0.mcastport.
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
