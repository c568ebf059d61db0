"""Tests of clusterd/cli/steps.py."""

from __future__ import annotations

import sys

import pytest

from clusterd.cli.steps import is_interactive, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.client import UsageError
from tests.clusterd.cli.conftest import Ctl


@pytest.mark.parametrize(
    "line",
    [
        "add h --token SECRET",
        "qdevice setup h --token=SECRET",
        "link check --code SECRET",
        "password --password SECRET",
    ],
)
def test_secrets_on_the_command_line_are_refused(ctl: Ctl, line: str):
    """All users of the host can read them there."""
    run = ctl(*line.split())
    assert run.status == 2 and "-file -` for stdin" in run.err and "SECRET" not in run.err


def test_the_hint_for_a_users_password_does_not_set_the_clusters(ctl: Ctl):
    run = ctl("user", "add", "alice")
    assert "add `--password-file FILE` to the command" in run.err and "clusterctl password" not in run.err


def test_closed_stdin_is_not_a_terminal(monkeypatch: pytest.MonkeyPatch):
    """Python sets sys.stdin to None if the caller has closed it (`<&-`)."""
    monkeypatch.setattr(sys, "stdin", None)
    assert not is_interactive()
    with pytest.raises(UsageError, match="standard input is closed"):
        read_secret("-")


def test_warnings_are_collected():
    """With --json, warnings appear only in the answer."""
    steps = Terminal(json=True)
    steps.warn("TCP port 8006 is taken")
    steps.warn(None)
    assert steps.warnings == ["TCP port 8006 is taken"]
