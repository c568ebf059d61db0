"""Parses a command line with click, and rephrases click's errors. Options may appear anywhere before `--`."""

from __future__ import annotations

from collections.abc import Iterable

import click

from clusterd.cli.declare import HELP, VERSION, Argument, Command, Group
from clusterd.cli.root import ROOT
from clusterd.cli.terminal import Terminal
from clusterd.client.errors import UsageError

_SECRETS = ("--token", "--code", "--password", "--passphrase")


class UsageProblem(UsageError):  # noqa: N818  its text is printed for the user
    """Raised for an invalid command line. Its hint is the command that prints the relevant help.

    page: a help page to print before the error. It is set if the user did not name a subcommand.
    """

    page = ""


def parse(arguments: list[str], ui: Terminal | None = None) -> click.Context:
    """Parse the command-line arguments, and return the command's click context. Store the global options in `ui`.

    Raises UsageProblem if the command line is invalid. Raises click's Exit after printing the help or the version.
    """
    context = click.Context(ROOT, info_name="clusterctl", obj=ui or Terminal())
    context.meta["arguments"] = arguments
    rest = _parse_into(context, arguments)
    while isinstance(group := context.command, Group):
        word, command, rest = group.resolve_command(context, rest)
        if command is None:
            raise _no_command(context, group, word, rest)
        context = click.Context(command, context, word)
        rest = _parse_into(context, rest)
    if rest:
        raise _problem(context, f"{_typed(context)}: unexpected argument {rest[0]!r}")
    return context


def _parse_into(context: click.Context, arguments: list[str]) -> list[str]:
    """Parse the options and arguments of one group or command into its context. Return the remaining arguments."""
    try:
        return context.command.parse_args(context, list(arguments))
    except click.UsageError as error:
        raise _problem(context, _describe(context, error)) from None


def _describe(context: click.Context, error: click.UsageError) -> str:
    """Return click's error as one line, in words that do not depend on click's version."""
    options = {flag: one for one in context.command.get_params(context) for flag in one.opts if flag.startswith("-")}
    match error:
        case click.NoSuchOption(option_name=name) if name in _SECRETS and f"{name}-file" in options:
            text = f"{name} is refused, because all users of this host can read command lines"
            return f"{text}: use {name}-file FILE, or `{name}-file -` for stdin"
        case click.NoSuchOption(option_name=name):
            return f"unknown option: {name}{_suggestion(name, options)}"
        case click.BadOptionUsage(option_name=name) if name in options:
            value = options[name].metavar
            return f"{name} requires a value: {value}" if value else f"{name} does not take a value"
        case click.MissingParameter(param=Argument() as missing):
            return f"{_typed(context)}: missing argument {missing.human_readable_name} ({missing.help})"
        case click.MissingParameter(param=click.Option() as missing_option):
            return f"{_typed(context)}: missing option {max(missing_option.opts, key=len)}"
        case click.BadParameter(param=click.Parameter() as bad):
            return (
                f"{bad.human_readable_name if isinstance(bad, Argument) else max(bad.opts, key=len)}: {error.message}"
            )
    return error.format_message()


def _no_command(context: click.Context, group: Group, word: str | None, rest: list[str]) -> UsageProblem:
    """Return the error for a missing or unknown command.

    If the user asked for the group's help or for the version, print that instead and raise click's Exit.
    """
    for option in (VERSION, HELP):
        if option.callback and not set(option.opts).isdisjoint(rest):
            option.callback(context, option, True)
    typed = _typed(context)
    if word is not None:
        return _problem(context, f"unknown command: {f'{typed} {word}'.lstrip()}{_suggest_command(group, word, rest)}")
    if rest:
        flags = [flag for one in (*group.get_params(context), HELP, VERSION) for flag in one.opts]
        name = rest[0].partition("=")[0]
        return _problem(context, f"unknown option: {name}{_suggestion(name, flags)}")
    from clusterd.cli.help import page

    problem = _problem(context, f"{typed}: missing command".removeprefix(": "))
    problem.page = page(group)
    return problem


def _suggest_command(group: Group, word: str, rest: list[str]) -> str:
    """Return a "did you mean" suffix with a whole command, or "". An alias is shown by its current name."""
    from clusterd.cli.suggestions import find_by_synonym, suggest

    subgroups = {name: member for name, member in group.members.items() if isinstance(member, Group)}
    subcommands = [f"{name} {member}" for name, subgroup in subgroups.items() for member in subgroup.members]
    current = {alias: words for alias, words in group.aliases.items() if ":" not in words}
    near = find_by_synonym(word, subcommands) or suggest(word, [*group.all_members(), *current])
    if near is None:
        return ""
    near = current.get(near, near)
    if rest and isinstance(below := group.members.get(near) or group.find(near), Group):
        near += f" {rest[0] if rest[0] in below.members else suggest(rest[0], below.members) or ''}"
    return f" (did you mean {f'{group.words} {near}'.strip()}?)"


def _suggestion(word: str, known: Iterable[str]) -> str:
    from clusterd.cli.suggestions import suggest

    near = suggest(word, known)
    return f" (did you mean {near}?)" if near else ""


def _typed(context: click.Context) -> str:
    """Return the command's words as the user has typed them."""
    return f"{_typed(context.parent)} {context.info_name}".lstrip() if context.parent else ""


def _problem(context: click.Context, message: str) -> UsageProblem:
    assert isinstance(context.command, Command)
    return UsageProblem(message, " ".join(["clusterctl", *context.command.words.split(), "--help"]))
