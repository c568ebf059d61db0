"""Defines the result of a `doctor` check: a Problem like those of `status`, or Passed.

A text is one sentence. Its subject may be the check's name, as in `clocks: differ by at most 0.01 s`.
"""

from __future__ import annotations

from typing import NamedTuple

from clusterd.control.responses.status import Problem
from clusterd.health import problems


class Passed(NamedTuple):
    """A check that found no problem. skipped: why it could not run; None if it ran."""

    text: str
    advice: str = ""
    skipped: str | None = None


Result = Problem | Passed


def ok(text: str, advice: str = "") -> Passed:
    return Passed(text, advice)


def skipped(reason: str, advice: str = "") -> Passed:
    return Passed(f"skipped: {reason}", advice, reason)


def warning(text: str, fix: str, code: str = "") -> Problem:
    """Return a warning. code: one of docs/reference/problem-codes.md; by default, it follows from the check's name."""
    return problems.warning("", None, text, fix, code=code)


def problem(text: str, fix: str) -> Problem:
    return problems.error("", None, text, fix, code="")
