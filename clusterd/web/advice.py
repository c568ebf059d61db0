"""Chooses the next step that the overview suggests to the user."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

from clusterd.control.responses.status import Link, Status
from clusterd.health.device_summary import (
    cannot_write,
    describe_disk,
    describe_votes,
    missing_vote,
    needed_holders,
    setup_command,
)
from clusterd.text import is_missing
from clusterd.web.absence import silent_since


def is_in_cluster(status: Status) -> bool:
    cluster = status["cluster"]
    return not (cluster["standalone"] or cluster["removed"] or "Forced" in status["quorum"]["flags"])


def suggest_growth(status: Status) -> Literal["", "first", "second"]:
    """Return which suggestion to show about growing the cluster, or "" for none.

    The result is "first" for a one-node cluster, and "second" for two nodes that need a third vote to survive a
    failure.
    """
    if not is_in_cluster(status) or not status["quorum"]["quorate"]:
        return ""
    if len(status["nodes"]) == 1:
        return "first"
    if not len(status["nodes"]) == len(status["quorum"]["members"]) == 2:
        return ""
    return "second" if not status["may_fail"]["nodes"] and status["tolerance"]["obstacle"] == "votes" else ""


def find_missing(status: Status, links: Sequence[Link]) -> list[dict[str, Any]]:
    """Return the offline nodes, each with the time it was last reachable, if their return can restore quorum.

    The list is empty while there is quorum, and on a host that is standalone, removed or in local mode.
    """
    if status["quorum"]["quorate"] or not is_in_cluster(status):
        return []
    return [{**node, "silent_since": silent_since(node, links)} for node in status["nodes"] if is_missing(node)]


def describe_arbiter(status: Status) -> dict[str, Any] | None:
    """Return the arbiter's state with explanations, or None if no quorum device is configured."""
    device = status["qdevice"]
    if device is None:
        return None
    return {
        **device,
        "why_no_vote": missing_vote(status, device),
        "explained_votes": describe_votes(status, device),
        "disk": describe_disk(device),
        "cannot_write": cannot_write(device),
        "needed": needed_holders(status, device),
        "fix": setup_command(device) if device["state"] == "refused" else "",
        "voters": [node["name"] for node in status["nodes"] if "V" in (node["qdevice"] or "").split(",")],
    }
