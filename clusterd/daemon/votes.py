"""Changes a node's votes on behalf of a corosync program, in a job that takes the same steps as clusterctl."""

from __future__ import annotations

import asyncio

from clusterd.control import client_errors
from clusterd.daemon.job_runner import Crashed, run_job
from transport.errors import NoQuorum, OutcomeUnknown, Refused

_TIMEOUT = 3600.0
"""Seconds after which the job is killed. Each of its steps has a shorter timeout."""


async def change_votes(socket: str, node: int, votes: int) -> None:
    """Set a node's number of votes. socket: the path of this daemon's local socket. Raises ClusterError.

    The job continues if the caller is cancelled, so that the change does not stop between two steps.
    """
    try:
        await asyncio.shield(run_job(socket, "set-votes", str(node), str(votes), timeout=_TIMEOUT))
    except client_errors.NoQuorum as error:
        raise NoQuorum(error.message) from None
    except (client_errors.OutcomeUnknown, client_errors.Timeout, client_errors.NoDaemon, Crashed) as error:
        raise OutcomeUnknown(error.message) from None
    except client_errors.ClientError as error:
        raise Refused(error.message) from None
