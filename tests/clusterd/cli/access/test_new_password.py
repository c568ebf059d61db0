"""Tests of the prompt for a new password."""

from __future__ import annotations

import pytest

from clusterd.cli.access import new_password


def test_prompt_repeats_until_the_password_is_acceptable(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    """The user reads why the password was refused."""
    typed = ["x", "prod-prod", "correct horse"]
    monkeypatch.setattr(new_password, "prompt_new_secret", lambda *_: typed.pop(0))
    assert new_password.read_new_password(None, "New password", ["prod"]) == "correct horse"
    assert capsys.readouterr().err.splitlines() == [
        "The password is too short: it needs at least 8 characters. Try again.",
        "The password is too easy to guess: it consists of common words, names or sequences. Try again.",
    ]


def test_no_password_is_acceptable(monkeypatch: pytest.MonkeyPatch):
    """Without a password, nodes are added with one-time tokens."""
    monkeypatch.setattr(new_password, "prompt_new_secret", lambda *_: "")
    assert new_password.read_new_password(None, "New password", ()) == ""
