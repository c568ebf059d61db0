"""Describes sleeping nodes for `clusterctl status`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.health.problems import warning
from clusterd.text import is_asleep, join_names, number_word

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem, Status

REPORT_DELAY = 20.0
"""Seconds after which it is a problem that a node neither powers off nor gets its vote back."""


def describe_sleepers(status: Status) -> str:
    """Return a sentence with the sleeping nodes and the number of current copies, or "" if no node sleeps."""
    names = [node["name"] for node in status["nodes"] if is_asleep(node)]
    if not names:
        return ""
    text, copies = f"{join_names(names)} {'is' if len(names) == 1 else 'are'} asleep", status["store"]["copies"]
    left = "one copy of the files remains" if copies == 1 else f"{number_word(copies)} copies of the files remain"
    return f"{text}; {left}." if copies else f"{text}."


def unfinished_problem(node: int, name: str, obstacle: str, is_falling_asleep: bool) -> Problem:
    """Return the problem of a node that is still marked as sleeping, although it is running."""
    text, fix = f"{name} is awake, but cannot get its vote back: {obstacle}", "Start all nodes that have a vote"
    if is_falling_asleep:
        text = f"{name} cannot go to sleep: {obstacle}"
        fix = f"Repeat `clusterctl node sleep {name}`, or undo it with `clusterctl node wake {name}`"
    return warning("quorum", node, text, fix, code="sleep_unfinished")
