"""Checks for a true majority of the votes.

Quorum is not enough: with options such as `two_node`, both halves of a split cluster can be quorate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterd.control.responses.status import Quorum, Status

LEAST_VOTES = 3
"""The fewest votes with which guests can be protected."""
_UNSAFE_OPTIONS = {
    "2Node": "two_node",
    "LastManStanding": "last_man_standing",
    "AutoTieBreaker": "auto_tie_breaker",
    "AllowDownscale": "allow_downscale",
}


def configured_votes(status: Status) -> int:
    """Return the total votes of all nodes and the arbiter, ignoring quorum options and `clusterctl expected`."""
    device = status["qdevice"]
    return sum(node["votes"] for node in status["nodes"]) + (device["votes"] if device else 0)


def has_majority(verdict: Quorum, configured: int) -> bool:
    """Return True if this node is quorate with more than half of the `configured` votes."""
    return verdict["quorate"] and "Forced" not in verdict["flags"] and 2 * verdict["votes"]["total"] > configured


def majority_ring(status: Status) -> str | None:
    """Return the id of this node's ring if it has a majority, otherwise None."""
    return status["quorum"]["ring_id"] if has_majority(status["quorum"], configured_votes(status)) else None


def find_quorum_obstacles(status: Status) -> list[str]:
    """Return the reasons why this cluster's quorum does not allow automatic restarts."""
    votes, flags = configured_votes(status), status["quorum"]["flags"]
    found = [f"quorum.{key} lets a minority have quorum" for flag, key in _UNSAFE_OPTIONS.items() if flag in flags]
    if votes < LEAST_VOTES:
        found.append(f"the cluster has {votes} of the {LEAST_VOTES} votes that HA needs: add a node or an arbiter")
    elif not has_majority(status["quorum"], votes):
        found.append(f"only {status['quorum']['votes']['total']} of {votes} votes are present")
    return found
