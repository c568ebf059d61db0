"""`help` and `version`. Each help page, except `help all`, fits a terminal of 80x24."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import click

from clusterd import __version__, build
from clusterd.cli.declare import Command, Group, argument, command
from clusterd.cli.output import styled
from clusterd.cli.root import ROOT
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value

SYNOPSIS = "clusterctl [--socket PATH | [--lab NAME] --node N] COMMAND [ARGS] [--json]"
_WIDTH = 80
_OVERVIEW = (
    ("status", "Show whether the cluster is healthy"),
    ("doctor", "Find problems on this node and suggest fixes"),
    ("log", "Show the cluster log"),
    ("web", "Print a link that opens the web interface"),
    ("create, join, leave", "Create a cluster, or add or remove this host"),
    ("backup, restore", "Back up the cluster to a file, or restore it"),
    ("node ...", "List, invite, remove, change and restart nodes"),
    ("link ...", "List, change and check the networks between the nodes"),
    ("arbiter ...", "Manage the tie-breaker that two-node clusters need"),
    ("config ...", "Show and change the configuration, corosync.conf"),
    ("fs ...", "Read and change the files that all nodes share"),
    ("lock ...", "Run commands under cluster-wide locks"),
    ("guest ...", "Run and migrate virtual machines (VMs)"),
    ("ha ...", "Restart guests when their node fails (high availability)"),
    ("task ...", "Show what the web interface and the HTTP API have started"),
    ("user, api-token ...", "Manage access to the web interface and the HTTP API"),
    ("lab ...", "Try a cluster on this host, without root"),
    ("version", "Print the version"),
)
"""The lines of `clusterctl --help`. They are written here, so that the page appears without importing any command."""
_HEADINGS = {
    "status": "Cluster status",
    "create": "Form a cluster",
    "backup": "Emergencies",
    "web": "This host",
    "node": "Nodes",
    "link": "Links",
    "arbiter": "The arbiter",
    "config": "Configuration",
    "fs": "Files, locks and values",
    "user": "Access to the web interface",
    "update": "Reports",
    "lab": "A test cluster on this host",
    "guest": "Virtual machines",
}
"""The first command of each section of `help all` -> its heading. The commands are in the order of root.py."""
_EXIT_STATUS = (
    "Exit status: 0 success, 1 failure, 2 usage or configuration error, 3 no daemon, 4 no quorum, 5 outcome unknown, "
    "6 conflict, 7 not found, 8 denied, 9 limit exceeded, 124 timeout"
)


@command
def version(ui: Terminal) -> None:
    """Print the version of clusterctl."""
    ui.print_answer({"version": __version__, "build": build()}, lambda: f"clusterctl {__version__} ({build()})")


@command
@argument(
    "words",
    "a command, or `all` to list every command",
    Value(complete=lambda ui, typed: ["all", *ROOT.all_members()]),
    metavar="COMMAND",
    required=False,
    nargs=-1,
)
def help_(ui: Terminal, words: tuple[str, ...]) -> None:
    """Print the help of a command, or list all commands."""
    found = ROOT.find(" ".join(words[:2])) or ROOT.find(" ".join(words[:1]))
    ui.print(page(found) if found else _all_commands() if words else page(ROOT))


def page(shown: click.Command) -> str:
    """Return the help page of a command or a group."""
    assert isinstance(shown, Command)
    if shown is ROOT:
        rows = [row for row in _OVERVIEW if row[0].split()[0].rstrip(",") in ROOT.all_members()]
        more = "More commands, global options and exit statuses: clusterctl help all"
        return _join(_bold(SYNOPSIS), _table(rows), f"Details of a command: clusterctl COMMAND --help\n{more}")
    summary, *notes = shown.paragraphs
    if isinstance(shown, Group):
        topics = {
            word: (f"{shown.words} {words}", text) for words, text in shown.topics.items() for word in words.split(", ")
        }
        rows = [topics.get(one.words.split()[-1]) or (with_arguments(one), _summary(one)) for one in shown.children()]
        rows = list(dict.fromkeys(rows))
        return _join(_bold(summary), _table(rows), *notes, f"For details, run: clusterctl {shown.words} COMMAND --help")
    line = usage(shown) if len(usage(shown)) < _WIDTH - len("clusterctl ") else f"{with_arguments(shown)} [OPTIONS]"
    rows = parameters(one for one in shown.params if not getattr(one, "hidden", False))
    last = "Global options: --socket, --node, --lab, --json, --help"
    return _join(_bold(f"clusterctl {line}"), _wrap(summary), _table(rows), *map(_wrap, notes), last)


def _all_commands() -> str:
    sections: list[tuple[str, list[tuple[str, str]]]] = []
    for word in ROOT.all_members():
        if word in _HEADINGS:
            sections.append((_HEADINGS[word], []))
        with suppress(ModuleNotFoundError):  # a host that only has the arbiter lacks the libraries of a node
            if found := ROOT.find(word):
                commands = found.walk() if isinstance(found, Group) else [found]
                sections[-1][1].extend([(one.words, _summary(one)) for one in commands])
    sections.append(("Global options", parameters(Command(None).get_params(click.Context(ROOT)))))
    tables = (f"{_bold(f'{heading}:')}\n{_table(rows)}" for heading, rows in sections if rows)
    return _join(_bold(SYNOPSIS), *tables, _wrap(_EXIT_STATUS))


def with_arguments(shown: Command) -> str:
    """Return a command's name followed by its positional arguments, such as `fs put PATH [FILE]`."""
    return " ".join([shown.words, *(one.shown for one in shown.arguments)])


def usage(shown: Command) -> str:
    """Return a command's usage line, such as `fs put PATH [FILE] [--timeout S]`."""
    parts = [with_arguments(shown)]
    for option in shown.options:
        if not option.hidden:
            spelled = f"{min(option.opts, key=len)} {option.metavar or ''}".rstrip()
            parts.append(spelled if option.required else f"[{spelled}]" + "..." * option.multiple)
    return " ".join(parts)


def parameters(params: Iterable[click.Parameter]) -> list[tuple[str, str]]:
    """Return (syntax, description) for each parameter. The syntax looks like `-n, --number N`."""
    return [(_spelling(one), getattr(one, "help", None) or "") for one in params]


def _spelling(one: click.Parameter) -> str:
    if isinstance(one, click.Argument):
        return one.human_readable_name
    return f"{', '.join(sorted(one.opts, key=len))} {one.metavar or ''}".rstrip()


def _summary(shown: Command) -> str:
    return " ".join(shown.paragraphs[0].split()).removesuffix(".")


def _table(rows: list[tuple[str, str]]) -> str:
    formatter = click.HelpFormatter(width=_WIDTH + 2)  # click keeps a margin of two columns
    with formatter.indentation():
        formatter.write_dl(rows or [("", "")])
    return formatter.getvalue().rstrip()


def _wrap(paragraph: str) -> str:
    """Wrap a paragraph to 80 columns. Text with consecutive spaces counts as preformatted and is left unchanged."""
    return paragraph if "  " in paragraph else click.wrap_text(paragraph.replace("\n", " "), _WIDTH)


def _bold(text: str) -> str:
    return styled(text, "1")


def _join(*blocks: str) -> str:
    return "\n\n".join(filter(None, blocks))
