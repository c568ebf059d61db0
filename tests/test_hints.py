"""Checks that the command line accepts every `clusterctl` command that a message of the product suggests."""

from __future__ import annotations

import ast
import re
import shlex
from collections.abc import Iterator

import click
import pytest

from clusterd.cli.declare import Group
from clusterd.cli.parse import UsageProblem, parse
from clusterd.cli.root import ROOT as CLUSTERCTL
from tests.test_docs import PACKAGES, ROOT

VALUE = "1"
"""Stands for each computed part of a message. It is a valid number, name and path."""
COMMAND = re.compile(r"(?<![\w/-])clusterctl ((?:[^`;,()'\"\n ]+ ?)+)")
END = re.compile(r"[.:]( |$)| (&&|>|\||first|again|instead|on|to|for|or|and|there|after|from|as|now|with)( |$)")
COMPUTED = {"recover 1:", "arbiter setup 11 --corosync 1"}
"""In these, the computed part is a verb, or a list of options."""
NO_HINTS = "complete.py", "manual_pages.py"
VERBS = "cannot", "command", "can", "that", "from", "instead"  # clusterctl is a noun before these words


def texts(source: str) -> Iterator[str]:
    """Yield the strings of a module, except docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    skipped = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
    skipped |= {id(part) for node in nodes if isinstance(node, ast.JoinedStr) for part in node.values}
    for node in nodes:
        if isinstance(node, ast.JoinedStr):
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else VALUE for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in skipped:
            yield node.value


def problem_with(command: str) -> str | None:
    """Return why the command line refuses a command, or None. Words in capitals stand for values."""
    command = command.replace(f"maintenance {VALUE} on", f"maintenance {VALUE} off")  # END takes `on` for prose
    words = [VALUE if word.isupper() and word[0] != "-" else word for word in shlex.split(END.split(command)[0])]
    if not words or words[0] in (*VERBS, VALUE) or words[0].startswith("["):
        return None  # prose, a computed command, or a synopsis
    if CLUSTERCTL.find(" ".join(words)) or (words[1:2] == [VALUE] and isinstance(CLUSTERCTL.find(words[0]), Group)):
        return None  # the name of a command
    try:
        parse([*words, VALUE] if words[-1].endswith("-file") else words)  # `prompt_secret` appends the value
    except click.exceptions.Exit:  # --help
        return None
    except UsageProblem as problem:
        return None if ": invalid value " in str(problem) else str(problem)
    return None


@pytest.mark.slow
def test_every_suggested_command_parses() -> None:
    files = [file for package in PACKAGES for file in (ROOT / package).rglob("*.py") if file.name not in NO_HINTS]
    messages = [text for file in files if "clusterctl " in (source := file.read_text()) for text in texts(source)]
    for page in (page for package in PACKAGES for page in (ROOT / package).rglob("*.html")):
        messages += re.findall(r"clusterctl [^<]*", re.sub(r"\{\{.*?\}\}", VALUE, page.read_text()))
    commands = {found.strip() for text in messages for found in COMMAND.findall(text)} - COMPUTED
    assert len(commands) > 100
    assert {command: problem for command in commands if (problem := problem_with(command))} == {}


@pytest.mark.parametrize("command", ["recovr", "guest recover 1 --frm 1", "delnode --force", "config undo now-please"])
def test_a_wrong_command_is_found(command: str) -> None:
    assert problem_with(command)
