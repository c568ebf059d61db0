"""The check of docstrings finds violations and nothing else (tests/language.py)."""

from __future__ import annotations

from tests import language

SOURCE = '''"""Sends files."""

SIZE = 3
"""How many bytes fit."""


class Sender:
    """Who sends."""

    def send(self) -> None:
        """Send one. What it returns does not matter."""
'''


def test_a_docstring_that_begins_with_a_question_word_is_found() -> None:
    """The check finds question words at the start of docstrings of constants, classes and functions."""
    assert list(language.questions(SOURCE)) == [(4, "How many bytes fit."), (8, "Who sends.")]
