"""Tests that no answer reaches a terminal with sequences that make it do more than show text."""

from __future__ import annotations

import sys
from unittest.mock import Mock

import pytest

from clusterd.cli.main import main
from clusterd.cli.output import write


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("\x1b]52;c;aWQ=\x07", r"\x1b]52;c;aWQ=\x07"),
        ("a\rb\x9b6n\x1b[2J", r"a\rb\x9b6n\x1b[2J"),
        ("\r\x1b[2K\x1b[1;34mok\x1b[0m\t\n", "\r\x1b[2K\x1b[1;34mok\x1b[0m\t\n"),
    ],
    ids=["clipboard", "cursor", "own"],
)
def test_only_styles_and_progress_reach_a_terminal(text: str, shown: str, capsys, monkeypatch) -> None:
    write(text)
    assert capsys.readouterr().out == text  # a pipe gets the data unchanged
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    write(text)
    assert capsys.readouterr().out == shown


@pytest.mark.parametrize(("is_terminal", "before"), [(True, "\x1b[K\n"), (False, "")])
def test_ctrl_c_is_reported_on_a_new_line(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, is_terminal: bool, before: str
) -> None:
    """On a terminal, the cursor may be after a prompt, or at the start of a progress line."""
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    monkeypatch.setattr("clusterd.cli.main.parse", Mock(side_effect=KeyboardInterrupt))
    assert main(["status"]) == 130
    assert capsys.readouterr().err == f"{before}clusterctl: interrupted\n"
