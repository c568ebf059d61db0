"""Turns the rows in `specs/` into click commands."""

from __future__ import annotations

from typing import Any

import click

from clusterd.cli import command as rows
from clusterd.cli import values
from clusterd.cli.context import CommandContext
from clusterd.cli.declare import Argument, Command, Group
from clusterd.cli.terminal import Terminal
from clusterd.host import extensions

_COMPLETE = {"file": values.LOCAL_FILE, "path": values.TREE_PATH, "member": values.MEMBER}


def find(reference: str) -> Any:
    """Return the command of the row with this function, or else what the reference names."""
    from clusterd.cli.grammar import COMMANDS

    for row in COMMANDS:
        if f"{row.package}.{row.run}" == reference:
            return _command(row)
    found = extensions.load(reference)
    if isinstance(found, rows.CommandGroup):
        return Group(found.title + ".", {row.words.split()[1]: f"{row.package}.{row.run}" for row in found.commands})
    return found


def _type(one: rows.Argument | rows.Option) -> values.Value:
    return _COMPLETE.get(one.complete) or values.Value(one.convert)


def _command(row: rows.Command) -> Command:
    params: list[click.Parameter] = [
        Argument(
            [f"a{n}"], one.help, metavar=one.name, required=one.required, nargs=-1 if one.many else 1, type=_type(one)
        )
        for n, one in enumerate(row.arguments)
    ]
    for n, one in enumerate(row.options):
        kind: dict[str, Any] = {"metavar": one.metavar, "type": _type(one)} if one.metavar else {"is_flag": True}
        names = [f"o{n}", f"--{one.name}", *([f"-{one.short}"] if one.short else [])]
        if one.default is not None:
            kind["default"] = one.default
        params.append(
            click.Option(names, help=one.help, multiple=one.many, required=one.required, hidden=one.hidden, **kind)
        )

    def run(ui: Terminal, **given: Any) -> Any:
        named = {one.name: given[f"a{n}"] for n, one in enumerate(row.arguments)}
        named |= {one.name: given[f"o{n}"] for n, one in enumerate(row.options)}
        named = {k: (list(v) or None) if type(v) is tuple else None if v is False else v for k, v in named.items()}
        options = {"socket": ui.socket_path, "lab": ui.lab, "node": ui.node, "json": ui.json}
        return extensions.load(f"{row.package}.{row.run}")(CommandContext(named, options))

    text = f"{row.summary[0].upper()}{row.summary[1:]}.\n\n{row.notes}".strip()
    return Command(row.words, params=params, callback=run, help=text)
