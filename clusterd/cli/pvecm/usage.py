"""`pvecm help`: prints help from pvecm's command table."""

from __future__ import annotations

from collections.abc import Sequence

from clusterd.cli.output import write
from clusterd.cli.pvecm.commands import COMMANDS
from clusterd.cli.pvecm.syntax import Command, Failure, Parameter


def overview(commands: Sequence[Command]) -> str:
    """Return the usage of these commands, one per line."""
    return "\n".join(
        [
            f"USAGE: {commands[0].program} <COMMAND> [ARGS] [OPTIONS]",
            "",
            *(f"       {command.usage}" for command in commands),
        ]
    )


def page(command: Command) -> str:
    """Return the full help of one command."""
    lines = [f"USAGE: {command.usage}", "", f"  {command.help}"]
    for one in command.arguments:
        lines += ["", f"  <{one.name}>  {one.shown}", "", f"      {one.help}"]
    for one in command.options:
        lines += ["", f"  {_option(one)}", "", f"      {one.help}"]
    return "\n".join(lines)


def _option(one: Parameter) -> str:
    return f"--{one.name}  {one.shown or '<boolean>'}"


def show(
    command: str | None, subcommand: str | None, verbose: bool | None, commands: Sequence[Command] = COMMANDS
) -> int:
    """Run `pvecm help`."""
    if command is not None:
        name = " ".join(filter(None, (command, subcommand)))
        shown = [one for one in commands if f"{one.name} ".startswith(f"{name} ")]
        if not shown:
            raise Failure(f"ERROR: unknown command '{commands[0].program} {name}'\n{overview(commands)}")
        write("\n\n".join(map(page, shown)) + "\n")
    elif verbose:
        write("\n\n".join(map(page, commands)) + "\n")
    else:
        write(overview(commands) + "\n")
    return 0
