"""`value get` and `value set`: read and write the values that nodes publish about themselves."""

from __future__ import annotations

import os

import click

from clusterd.cli.declare import argument, command
from clusterd.cli.files.files import print_data, read_content
from clusterd.cli.terminal import Terminal
from clusterd.text import plural, printable


@command
@argument("key", "name of the value")
@click.option("--of", metavar="NODE", help="name of the node; default: this node")
def get(ui: Terminal, key: str, of: str | None) -> None:
    """Print a node's status value."""
    with ui.client() as client:
        print_data(ui, client.value(key, of))


@command
@argument("key", "name of the value, at most 255 bytes")
@argument("value", "at most 32 KiB; stdin if omitted or `-`", required=False)
def set_(ui: Terminal, key: str, value: str | None) -> None:
    """Set a status value for this node.

    The value is sent to all nodes at once, with or without quorum. An empty value
    deletes the key. Values are kept in memory and lost when this node's daemon
    restarts. The value `nodeip` is the address that other nodes show for this node.
    """
    data = read_content(None) if value is None or value == "-" else os.fsencode(value)
    with ui.client() as client:
        done = client.set_value(key, data)
    result = f"set, {plural(done['size'], 'byte')}" if done["size"] else "deleted"
    ui.print_answer(done, lambda: f"{printable(done['key'])}  {result}")
