"""Checks for a true majority of the votes.

Quorum is not enough: with options such as `two_node`, both halves of a split cluster can be quorate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import NoQuorum

if TYPE_CHECKING:
    from clusterd.control.responses.status import Quorum, Status


def configured_votes(status: Status) -> int:
    """Return the total votes of all nodes and the arbiter, ignoring quorum options and `clusterctl expected`."""
    device = status.get("qdevice")
    return sum(node["votes"] for node in status["nodes"]) + (device["votes"] if device else 0)


def has_majority(verdict: Quorum, configured: int) -> bool:
    """Return True if this node is quorate with more than half of the `configured` votes."""
    return verdict["quorate"] and "Forced" not in verdict["flags"] and 2 * verdict["votes"]["total"] > configured


def require_majority(status: Status, what: str, hint: str = "") -> None:
    """Raise NoQuorum unless this node is part of a majority.

    what: names the operation in the error message, such as `a migration`.
    """
    votes = configured_votes(status)
    if not has_majority(status["quorum"], votes):
        present = status["quorum"]["votes"]["total"]
        raise NoQuorum(f"{what} needs quorum with more than half of all {votes} votes; {present} are present", hint)
