"""Parses pvecm's command line. Options follow Perl's Getopt::Long, and error messages match Proxmox VE's."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from clusterd.cli.pvecm.commands import COMMANDS
from clusterd.cli.pvecm.syntax import Command, Failure, Parameter, boolean


def find(words: list[str], commands: Sequence[Command] = COMMANDS) -> tuple[Command, list[str]]:
    """Return the command and the words after it. Each word of the command's name may be shortened to a unique prefix.

    Raises Failure if there is no such command.
    """
    from clusterd.cli.pvecm.usage import overview

    by_name, program = {one.name: one for one in commands}, commands[0].program
    if not words:
        raise Failure(f"ERROR: no command specified\n{overview(commands)}")
    if words[0] in by_name:
        return by_name[words[0]], words[1:]
    matches = [name for name in by_name if _fits(name.split(), words)]
    if len(matches) == 1:
        return by_name[matches[0]], words[len(matches[0].split()) :]
    if group := [one for one in commands if " " in one.name and one.name.split()[0].startswith(words[0])]:
        problem = (
            f"unknown command '{program} {words[0]} {words[1]}'"
            if words[1:]
            else f"'{program} {words[0]}' is incomplete"
        )
        raise Failure(f"ERROR: {problem}\n{overview(group)}")
    if (program, words[0]) == ("pvecm", "addnode"):  # run here by Proxmox VE's `pvecm add --use_ssh` on the new host
        raise Failure("a host cannot be added from a member: run `clusterctl join ADDRESS` on the new host")
    raise Failure(f"ERROR: unknown command '{program} {words[0]}'\n{overview(commands)}")


def _fits(name: list[str], typed: list[str]) -> bool:
    return len(typed) >= len(name) and all(map(str.startswith, name, typed))


def parse(command: Command, words: list[str]) -> dict[str, Any]:
    """Return all arguments and options by name. Raises Failure with a list of all invalid parameters."""
    given, positional, problems = _options(command, words)
    if problems:
        raise Failure("\n".join([*problems, "400 unable to parse option", command.usage]))
    needed = sum(not one.optional for one in command.arguments)
    if len(positional) < needed:
        raise Failure(f"400 not enough arguments\n{command.usage}")
    if len(positional) > len(command.arguments):
        raise Failure(f"400 too many arguments\n{command.usage}")
    arguments = [(one, text) for one, text in zip(command.arguments, positional, strict=False)]
    values: dict[str, Any] = dict.fromkeys(one.name for one in (*command.arguments, *command.options))
    wrong = []
    for one, text in [*arguments, *given]:
        try:
            values[one.name] = one.convert(text) if one.shown else boolean(text)
        except ValueError as error:
            wrong.append(f"{one.name}: {error}")
    if wrong:
        raise Failure("\n".join(["400 Parameter verification failed.", *wrong, command.usage]))
    return values


def _options(command: Command, words: list[str]) -> tuple[list[tuple[Parameter, str]], list[str], list[str]]:
    """Return the options as (option, text), the positional arguments, and the errors."""
    known = {option.name: option for option in command.options}
    given: list[tuple[Parameter, str]] = []
    positional: list[str] = []
    problems: list[str] = []
    left = list(words)
    while left:
        word = left.pop(0)
        if word == "--":
            return given, positional + left, problems
        if not word.startswith("-") or word == "-" or word[1:].isdecimal():
            positional.append(word)
            continue
        name, equals, text = word.lstrip("-").partition("=")
        option = known.get(name)
        if option is None and command.others and re.fullmatch(command.others, name):
            option = Parameter(name, "", "<string>")
        if option is None:
            problems.append(f"Unknown option: {name}")
            continue
        if not equals and left and (option.shown or left[0] in ("0", "1", "true", "false")):
            text = left.pop(0)
        if option.shown and not text:
            problems.append(f"Option {name} requires an argument")
        given.append((option, text))
    return given, positional, problems
