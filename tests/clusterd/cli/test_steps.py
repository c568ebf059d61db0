"""Tests of clusterd/cli/steps.py."""

from __future__ import annotations

import subprocess
import sys

import pytest

from clusterd.cli.context import CommandContext
from clusterd.cli.grammar import COMMANDS, SECRET_OPTIONS
from clusterd.cli.steps import Steps, is_interactive, read_secret
from clusterd.client import UsageError
from tests.harness.processes import ROOT

SHOWN = """
from clusterd.cli import main
main.run_and_exit = lambda _: print(open("/proc/self/cmdline").read().replace(chr(0), " "))
main.run()
"""


@pytest.mark.parametrize(
    "typed, shown",
    [
        ("add SECRET --token SECRET --votes 2", "add SECRET --token xxxxxx --votes 2"),
        ("check-network --code=SECRET --json", "check-network --code=xxxxxx --json"),
        ("--complete add --token SECRET --v", "--complete add --token xxxxxx --v"),
        ("status --json", "status --json"),
    ],
)
def test_secrets_are_hidden_in_process_list(typed: str, shown: str):
    """Old scripts pass secrets on the command line, which all users of the host can read."""
    words = [sys.executable, "-c", SHOWN, *typed.split()]
    printed = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert printed.endswith(f" {shown} \n")


def test_secrets_on_the_command_line_are_not_recommended():
    """Neither help nor completion offers an option whose value is a secret."""
    assert {"--token", "--code"} == SECRET_OPTIONS
    assert all(option.hidden for command in COMMANDS for option in command.options if option.secret)


def test_closed_stdin_is_not_a_terminal(monkeypatch: pytest.MonkeyPatch):
    """Python sets sys.stdin to None if the caller has closed it (`<&-`)."""
    monkeypatch.setattr(sys, "stdin", None)
    assert not is_interactive()
    with pytest.raises(UsageError, match="standard input is closed"):
        read_secret("-")


def test_warnings_are_collected():
    """With --json, warnings appear only in the answer."""
    steps = Steps(CommandContext({}, {"json": True}))
    steps.warn("TCP port 8006 is taken")
    steps.warn(None)
    assert steps.warnings == ["TCP port 8006 is taken"]
