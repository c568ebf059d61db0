"""Defines the arguments that `link add`, `set` and `remove` share."""

from __future__ import annotations

import click

from clusterd.admin.shared import names
from clusterd.cli.declare import argument
from clusterd.cli.values import Value, number

Pairs = tuple[tuple[str, str], ...]
link_parameter = argument("link", "link number, 0 to 7", number(0, 7), metavar="K")
addresses_parameter = argument(
    "addresses",
    "a node's address on this link",
    Value(names.node_address),
    metavar="NODE=ADDR",
    required=False,
    nargs=-1,
)
priority_parameter = click.option(
    "--priority", metavar="N", type=number(0, 255), help="0 to 255; the link with the highest value is used first"
)
port_parameter = click.option("--port", metavar="N", type=number(1, 65535), help="UDP port; default: 5405 + K")
