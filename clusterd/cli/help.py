"""Generates the help pages from the command table. Each page fits an 80x24 terminal."""

from __future__ import annotations

import sys
import textwrap

from clusterd.cli.grammar import (
    BY_WORDS,
    COMMANDS,
    GLOBAL_OPTIONS,
    GROUP_WORDS,
    GROUPS,
    TOPICS,
    Command,
    Option,
)

_TRY = {
    "lab": (
        "",
        "Try:  clusterctl lab up                   start three nodes with two links",
        "      clusterctl --node 1 status          run any command on one of them",
        "      clusterctl lab cut 1 2,3            isolate node 1: it loses quorum",
        "      clusterctl lab heal                 reconnect it",
        "      clusterctl lab down",
    )
}
_LEFT = 19  # minimum width of the left column
_MARGIN = 12
"""Width of the overview's first column, which contains the topics."""


def page(topic: tuple[str, ...]) -> str:
    """Return the help page for a command, a command group or a topic, or the overview for anything else."""
    if topic in BY_WORDS:
        return _command(BY_WORDS[topic])
    if topic and topic[0] in GROUP_WORDS:
        return _group(topic[0])
    if topic and topic[0] in TOPICS:
        return _topic(topic[0])
    return _all()


def _all() -> str:
    lines = [_bold("clusterctl [--socket PATH | [--lab NAME] --node N] COMMAND [ARGS] [--json]"), ""]
    for topic, commands in TOPICS.items():
        words = list(dict.fromkeys(_in_overview(command.words) for command in commands))
        wrapped = textwrap.wrap("  ".join(words), 80 - _MARGIN, break_on_hyphens=False, break_long_words=False)
        lines += [
            f"  {topic if first else '':<{_MARGIN - 2}}{row}"
            for first, row in zip((True, *[False] * 9), wrapped, strict=False)
        ]
    lines += ["  For details, run: clusterctl COMMAND --help, or clusterctl help TOPIC", ""]
    lines += _rows(_options(GLOBAL_OPTIONS[:-2]))
    lines += ["", "Exit status: 0 success, 1 failure, 2 usage or configuration error,"]
    lines += ["3 no daemon, 4 no quorum, 5 outcome unknown, 6 conflict, 7 not found, 8 denied,"]
    lines += ["9 limit exceeded, 124 timeout"]
    return "\n".join(lines)


def _in_overview(words: str) -> str:
    """Return the command's name, or `GROUP ...` for a command in a group."""
    group, _, inside = words.partition(" ")
    return f"{group} ..." if inside else group


def _topic(topic: str) -> str:
    rows: dict[str, str] = {}
    for command in TOPICS[topic]:
        group, _, inside = command.words.partition(" ")
        title = GROUPS.get(group, "")
        rows[_in_overview(command.words)] = title[:1].lower() + title[1:] if inside else command.summary
    more = ["", "For details, run: clusterctl COMMAND --help"]
    return "\n".join([_bold(f"clusterctl: {topic}"), "", *_rows(list(rows.items())), *more])


def _group(group: str) -> str:
    commands = [command for command in COMMANDS if command.words.startswith(group + " ")]
    rows = [(_with_arguments(command), command.summary) for command in commands]
    return "\n".join(
        [
            _bold(GROUPS[group]),
            "",
            *_rows(rows),
            *_TRY.get(group, ()),
            "",
            f"For details, run: clusterctl {group} COMMAND --help",
        ]
    )


def _command(command: Command) -> str:
    usage = command.usage if len(command.usage) < 68 else f"{_with_arguments(command)} [OPTIONS]"
    lines = [_bold(f"clusterctl {usage}"), ""]
    lines += [command.summary[0].upper() + command.summary[1:] + ".", ""]
    parameters = [(argument.name, argument.help) for argument in command.arguments] + _options(command.options)
    lines += [*_rows(parameters), ""] if parameters else []
    lines += [command.notes, ""] if command.notes else []
    lines += ["Global options: --socket, --node, --lab, --json, --help"]
    return "\n".join(lines)


def _with_arguments(command: Command) -> str:
    return " ".join([command.words, *(argument.shown for argument in command.arguments)])


def _options(options: tuple[Option, ...]) -> list[tuple[str, str]]:
    return [(option.spelled, option.help) for option in options if not option.hidden]


def _rows(rows: list[tuple[str, str]]) -> list[str]:
    """Format the rows as lines with two aligned columns."""
    width = max([_LEFT, *(len(left) + 1 for left, _ in rows)])
    return [_row(left, right, width) for left, right in rows]


def _row(left: str, right: str, width: int = _LEFT) -> str:
    return f"  {left:<{width}} {right}"


def _bold(text: str) -> str:
    return f"\x1b[1m{text}\x1b[0m" if sys.stdout.isatty() else text
