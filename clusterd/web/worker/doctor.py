"""Runs the checks of `doctor` on the web service's own node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.run import examine

if TYPE_CHECKING:
    from clusterd.web.worker.job import Job


def examine_node(job: Job) -> dict[str, Any]:
    """Return the results of all checks. As with the command, the exit status is 1 if there is a problem."""
    rows = examine(NodeFacts(_OwnNode(job)))
    job.status = int(any(row["state"] == "problem" for row in rows))
    return {"checks": rows}


class _OwnNode:
    """Implements node_facts.SelectedNode for the node behind a job's socket."""

    node: str | None = None
    lab_name = ""

    def __init__(self, job: Job) -> None:
        self._socket = job.socket
        self.client, self.hint_for = job.connect, job.hint_for

    def socket(self) -> str:
        return self._socket

    def stopped_node(self) -> None:
        """Return None, because the web service may not read the node's files."""
