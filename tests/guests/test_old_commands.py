"""The commands and options of version 0.4.0 do the same as their successors, and the help does not show them."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.cli.main import main
from clusterd.cli.parse import parse
from tests.test_command_reference import RENAMED


def resolve(line: str) -> tuple[object, dict[str, Any]]:
    context = parse(line.strip("`").split())
    return context.command.callback, context.params


@pytest.mark.parametrize(("old", "new"), RENAMED)
def test_an_old_command_runs_its_successor_with_the_same_values(old: str, new: str) -> None:
    assert resolve(old) == resolve(new)


def test_the_old_options_reach_the_command() -> None:
    assert 20 in resolve("guest protect 100 --patience 20")[1].values()
    assert resolve("guest take 100 --from n1 --use-copy") != resolve("guest take 100 --from n1")


@pytest.mark.parametrize("line", ["help all", "guest --help", "ha --help", "ha add --help", "guest recover --help"])
def test_the_help_shows_no_old_word(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(line.split()) == 0
    shown = capsys.readouterr().out
    old = ("guest protect", "unprotect", "--patience", "  maintenance o", "guest take", "--use-copy", "guest screen")
    assert [word for word in old if word in shown] == []
