"""Changes a node's votes on behalf of a corosync program, in a job that takes the same steps as clusterctl."""

from __future__ import annotations

import asyncio

from clusterd.control import client_errors
from clusterd.daemon.job_runner import Crashed, run_job
from transport.errors import NoQuorum, OutcomeUnknown, QueueFull, Refused

_TIMEOUT = 3600.0
"""Seconds after which the job is killed. Each of its steps has a shorter timeout."""


class VoteChanger:
    """Runs one job at a time, because the steps of two would conflict. socket: path of this daemon's local socket."""

    def __init__(self, socket: str) -> None:
        self._socket = socket
        self._job: asyncio.Task[object] | None = None

    async def change(self, node: int, votes: int) -> None:
        """Set a node's number of votes. Raises QueueFull while another change runs, and other ClusterErrors.

        The job continues if the caller is cancelled, so that the change does not stop between two steps.
        """
        if self._job is not None and not self._job.done():
            raise QueueFull("another change of votes is in progress: try again when it has finished")
        self._job = asyncio.create_task(run_job(self._socket, "set-votes", str(node), str(votes), timeout=_TIMEOUT))
        try:
            await asyncio.shield(self._job)
        except client_errors.NoQuorum as error:
            raise NoQuorum(error.message) from None
        except (client_errors.OutcomeUnknown, client_errors.Timeout, client_errors.NoDaemon, Crashed) as error:
            raise OutcomeUnknown(error.message) from None
        except client_errors.ClientError as error:
            raise Refused(error.message) from None
