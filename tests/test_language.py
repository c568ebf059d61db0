"""The checks of the language find violations and nothing else (tests/language.py)."""

from __future__ import annotations

import ast

import pytest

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
    assert list(language.questions(ast.parse(SOURCE))) == [(4, "How many bytes fit."), (8, "Who sends.")]


@pytest.mark.parametrize(
    "source, found",
    [
        ('"no process is listening" in why', True),
        ('reason.startswith("refused")', True),
        ('one["text"].partition("lost")', True),
        ('text.replace("this node", name)', True),
        ('re.sub(r" is (not back|down)$", "", text)', True),
        ('second == "any other"', True),
        ('LOST = " no connection to "\nLOST in line', True),
        ('LEFT = "this node has left"\nreason == LEFT', True),
        ("from quorum import reasons\nreason == reasons.LEFT", True),
        ("from quorum.overlap import TOO_MUCH\nTOO_MUCH in problem", True),
        ('witness["reason"] == "no_holder"', False),
        ('"error" in message', False),
        ('path.startswith("nodes/")', False),
        ('"No such file" in output  # fixed format', False),
    ],
)
def test_a_decision_by_english_words_is_found(source: str, found: bool) -> None:
    assert bool(list(language.violations(source, is_product=True))) is found
