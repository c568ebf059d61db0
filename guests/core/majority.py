"""Checks for a true majority of the votes.

Quorum is not enough: with options such as `two_node`, both partitions of a cluster can be quorate (split brain).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterd.control.responses.status import Quorum, Status

LEAST_VOTES = 3
"""The fewest votes with which a cluster can have HA guests."""
_UNSAFE_OPTIONS = {
    "2Node": "two_node",
    "LastManStanding": "last_man_standing",
    "AutoTieBreaker": "auto_tie_breaker",
    "AllowDownscale": "allow_downscale",
}


def configured_votes(status: Status) -> int:
    """Return the total votes of all nodes and the arbiter, ignoring quorum options and `clusterctl expected`."""
    node_votes = sum(node["votes"] for node in status["nodes"])
    arbiter = status["qdevice"]
    arbiter_votes = arbiter["votes"] if arbiter else 0
    return node_votes + arbiter_votes


def has_majority(verdict: Quorum, configured: int) -> bool:
    """Return True if this node is quorate with more than half of the `configured` votes."""
    return verdict["quorate"] and "Forced" not in verdict["flags"] and 2 * verdict["votes"]["total"] > configured


def majority_ring(status: Status) -> str | None:
    """Return the ID of this node's ring if it has a majority, otherwise None."""
    verdict = status["quorum"]
    return verdict["ring_id"] if has_majority(verdict, configured_votes(status)) else None


def find_quorum_obstacles(status: Status) -> list[str]:
    """Return the reasons why this cluster's quorum does not allow HA."""
    votes = configured_votes(status)
    flags = status["quorum"]["flags"]

    obstacles = [f"quorum.{key} lets a minority have quorum" for flag, key in _UNSAFE_OPTIONS.items() if flag in flags]
    if votes < LEAST_VOTES:
        obstacles.append(f"the cluster has {votes} of the {LEAST_VOTES} votes that HA needs: add a node or an arbiter")
    elif not has_majority(status["quorum"], votes):
        obstacles.append(f"only {status['quorum']['votes']['total']} of {votes} votes are present")
    return obstacles
