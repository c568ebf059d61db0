"""Refuses operations for which quorum is not enough (guests/core/majority.py)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import NoQuorum
from guests.core.majority import configured_votes, has_majority

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status


def require_majority(status: Status, what: str, hint: str = "") -> None:
    """Raise NoQuorum unless this node is part of a majority.

    what: names the operation in the error message, such as `a migration`.
    """
    votes = configured_votes(status)
    if not has_majority(status["quorum"], votes):
        present = status["quorum"]["votes"]["total"]
        raise NoQuorum(f"{what} needs quorum with more than half of all votes, but has only {present} of {votes}", hint)
