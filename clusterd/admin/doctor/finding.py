"""Defines the result of a `doctor` check."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

from clusterd.control.codes import OTHER_PROBLEM

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem

State = Literal["ok", "warning", "problem"]


class Finding(NamedTuple):
    """The result of a check.

    state:   None if the check was skipped; the message says why.
    message: one sentence. Its subject may be the check's name, as in `clocks: differ by at most 0.01 s`.
    advice:  a command or an instruction that fixes the problem, or "" if there is nothing to do.
    code:    one of docs/reference/problem-codes.md; "" if the check's name says what kind of problem it is.
    since:   Unix time at which the problem began, if known.
    skipped: why the check was skipped, or "".
    """

    state: State | None
    message: str
    advice: str = ""
    code: str = ""
    since: float | None = None
    skipped: str = ""


def reported(one: Problem) -> Finding:
    """Convert a problem reported by the daemon into a finding."""
    state: State = "problem" if one["severity"] == "error" else "warning"
    return Finding(state, one["text"], one["fix"] or "", one.get("code", OTHER_PROBLEM), one.get("since") or None)


def ok(message: str) -> Finding:
    return Finding("ok", message)


def warning(message: str, advice: str) -> Finding:
    return Finding("warning", message, advice)


def problem(message: str, advice: str) -> Finding:
    return Finding("problem", message, advice)


def skipped(reason: str, advice: str = "") -> Finding:
    return Finding(None, f"skipped: {reason}", advice, skipped=reason)
