"""Builds the text of suggested fixes for problems. The daemon, `doctor` and extensions share this code."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status


def after_quorum(fix: str, status: Status | None) -> str:
    """Return a suggested fix, preceded by advice to start clusterd or restore quorum if that must happen first.

    fix:    a suggestion that involves changing the cluster.
    status: the node's status, or None if no daemon is running.
    """
    if status is None:
        return f"First start clusterd. Then: {fix}"
    return fix if status["quorum"]["quorate"] else f"First restore the quorum. Then: {fix}"
