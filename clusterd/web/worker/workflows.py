"""Runs what a worker was asked for: an offered command, or one of the few jobs that no command does in the same way.

Each function imports what it needs when it runs, so that a worker starts quickly.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from clusterd.web.worker.job import Job

Result = Mapping[str, Any] | None


def run_workflow(job: Job) -> Result:
    """Run a job, and return its result. Raises ClientError."""
    if own := _OWN_JOBS.get(job.order.workflow):
        return own(job)

    from clusterd.web.worker.remote_terminal import run_command

    return run_command(job)


def _set_up_host(job: Job) -> Result:
    from clusterd.web.worker.new_host import set_up_host

    return set_up_host(job)


def _examine(job: Job) -> Result:
    from clusterd.web.worker.doctor import examine_node

    return examine_node(job)


def _invite(job: Job) -> Result:
    """Create an invitation token for a new node, and return it together with the cluster's connection details."""
    from clusterd.admin.node import invite

    port = int(str(job.order.values["--port"]))  # that of the web service, and not a user's value
    token = invite.create_token(job.client, None, dry_run=False)
    return {**invite.describe_connection(job.client, None, port), **token}


def _list_accounts(job: Job) -> Result:
    """Return the users and the API tokens."""
    from clusterd.admin.access import accounts

    return {"users": accounts.list_users(job.client), "tokens": accounts.list_tokens(job.client)}


_OWN_JOBS: dict[str, Callable[[Job], Result]] = {
    "create": _set_up_host,
    "join": _set_up_host,
    "doctor": _examine,
    "node invite": _invite,
    "user list": _list_accounts,
}
