"""Words the fixes of problems, for the daemon, `doctor` and extensions alike."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status


def after_quorum(fix: str, status: Status | None) -> str:
    """Return a fix that changes the cluster, preceded by what it has to wait for. status: None without a daemon."""
    if status is None:
        return f"First start clusterd. Then: {fix}"
    return fix if status["quorum"]["quorate"] else f"First restore the quorum. Then: {fix}"
