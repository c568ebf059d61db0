"""Turns the values of a request into the arguments of a command, with the command's own parser.

No value can become an option. Each option is joined to its value with `=`, and the arguments follow `--`.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

import click

from clusterd.cli.terminal import Terminal
from clusterd.client import UsageError
from clusterd.web.offered.parameters import CONFIRM, MAX_ITEMS, Parameter
from clusterd.web.offered.table import Offered
from clusterd.web.worker.messages import Given

MAX_VALUE = 64 << 10  # characters
_MAX_REASON = 300  # characters


def invalid(parameter: str, reason: str, hint: str = "") -> UsageError:
    """Return the error for a wrong parameter. parameter: its name in the API."""
    if len(reason) > _MAX_REASON:  # it quotes the value, and ends with what was expected
        reason = f"{reason[: _MAX_REASON // 2]} ... {reason[-_MAX_REASON // 2 :]}"
    return UsageError(f"{parameter}: {reason}", hint or "nothing was changed", parameter=parameter)


def parse_values(offered: Offered, given: Given, ui: Terminal, extra: Sequence[str] = ()) -> click.Context:
    """Check the values of a request, and return the context in which the command can be invoked. Raises UsageError.

    extra: further options. They must not come from the request.
    """
    for spelling in given:
        if spelling not in offered.parameters:
            raise invalid(spelling[:40], f"`{offered.words}` has no such parameter")
    arguments = _list_arguments(offered, given)
    options = [f"{spelling}={value}" if value is not None else spelling for spelling, value in _options(offered, given)]

    context = click.Context(offered.command, obj=ui, info_name=offered.words)
    try:
        offered.command.parse_args(context, [*extra, *options, "--", *arguments])
    except click.BadParameter as error:
        names = [parameter.name for parameter in offered.parameters.values() if parameter.declaration is error.param]
        reason = "this parameter is required" if isinstance(error, click.MissingParameter) else error.message
        raise invalid(names[0] if names else offered.words, reason) from None

    if offered.offer.check:
        offered.offer.check(context.params)
    _require_confirmation(offered, given, context)
    return context


def format_line(offered: Offered, given: Given) -> str:
    """Return the command line that a user would type for these values. Secrets in them are masked."""
    arguments = [
        parameter.kind.mask(value)
        for parameter in offered.parameters.values()
        if not parameter.is_option
        for value in _as_list(given.get(parameter.spelling, []))
    ]
    options = []
    for spelling, value in given.items():
        parameter = offered.parameters.get(spelling)
        if parameter is None or not parameter.is_option:
            continue
        if parameter.is_flag:
            options.append(spelling)
            continue
        for text in map(parameter.kind.mask, _as_list(value)):
            options += [f"{spelling}={text}"] if text.startswith("-") else [spelling, text]

    start = ["clusterctl", *offered.words.split()]
    if any(word.startswith("-") for word in arguments):  # these would be read as options
        return shlex.join([*start, *options, "--", *arguments])
    return shlex.join([*start, *arguments, *options])


def _list_arguments(offered: Offered, given: Given) -> list[str]:
    """Return the positional arguments. A later one must not take the place of one that was omitted."""
    arguments = []
    omitted = None
    for parameter in offered.parameters.values():
        if parameter.is_option:
            continue
        values = _read(parameter, given)
        if values and omitted is not None:
            raise invalid(omitted.name, "this parameter is required")
        if not values:
            omitted = omitted or parameter
        arguments += values
    return arguments


def _options(offered: Offered, given: Given) -> list[tuple[str, str | None]]:
    """Return the spelling and the value of each option that is given. A flag has the value None."""
    options: list[tuple[str, str | None]] = []
    for parameter in offered.parameters.values():
        if parameter.is_option:
            options += [(parameter.spelling, None if parameter.is_flag else text) for text in _read(parameter, given)]
    return options


def _read(parameter: Parameter, given: Given) -> list[str]:
    """Return the values of a parameter. Raises UsageError if a command line could not have them."""
    values = _as_list(given.get(parameter.spelling, []))
    most = MAX_ITEMS if parameter.is_repeated else 1
    if len(values) > most:
        raise invalid(parameter.name, f"too many values; at most {most}")

    for text in values:
        if len(text) > MAX_VALUE:
            raise invalid(parameter.name, f"a value is longer than {MAX_VALUE} characters")
        if "\0" in text:
            raise invalid(parameter.name, "NUL characters are not allowed")
        try:
            text.encode()
        except UnicodeEncodeError:
            raise invalid(parameter.name, "a value is not valid Unicode") from None
    return values


def _as_list(value: str | list[str]) -> list[str]:
    return [value] if isinstance(value, str) else value


def _require_confirmation(offered: Offered, given: Given, context: click.Context) -> None:
    confirmation = offered.offer.confirmation
    if confirmation is None or CONFIRM in given or context.params.get("dry_run"):
        return
    if confirmation.is_needed is None or confirmation.is_needed(context.params):
        raise invalid(confirmation.name, f"set this to true to {confirmation.text}")
