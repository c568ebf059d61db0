"""Defines the result of a `doctor` check, which is either Passed or a Problem as reported by `status`.

A result's text is one sentence. It may continue from the check's name, as in `clocks: differ by at most 0.01 s`.
"""

from __future__ import annotations

from typing import NamedTuple

from clusterd.control.responses.status import Problem
from clusterd.health import problems


class Passed(NamedTuple):
    """The result of a check that found no problem.

    skipped: the reason why the check could not run, or None if it ran.
    """

    text: str
    advice: str = ""
    skipped: str | None = None


Result = Problem | Passed


def ok(text: str, advice: str = "") -> Passed:
    return Passed(text, advice)


def skipped(reason: str, advice: str = "") -> Passed:
    return Passed(f"skipped: {reason}", advice, reason)


def warning(text: str, fix: str, code: str = "") -> Problem:
    """Return a warning as the result of a check.

    code: a code from docs/reference/problem-codes.md. By default, it is derived from the check's name.
    """
    return problems.warning("", None, text, fix, code=code)


def problem(text: str, fix: str) -> Problem:
    return problems.error("", None, text, fix, code="")
