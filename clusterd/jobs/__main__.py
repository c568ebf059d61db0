"""Runs one job for the daemon (clusterd/daemon/job_runner.py): python -m clusterd.jobs SOCKET JOB [ARGUMENT...]

Prints the result as one line of JSON, or {"error": ...}. After an update, an old daemon may start the new version's
jobs, so job names and arguments must not change.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping

from clusterd.client import Client, ClientError
from clusterd.jobs import config_edit, quarantine, renewal


def _set_votes(client: Client, node: str, votes: str) -> dict[str, object]:
    config_edit.change_votes(client, int(node), int(votes))
    return {}


JOBS: dict[str, Callable[..., Mapping[str, object]]] = {
    "renew": lambda client: {"made": renewal.renew_all(client)},
    "read-quarantine": quarantine.read_item,
    "set-votes": _set_votes,
}


def main(socket: str, job: str, *arguments: str) -> int:
    """Run a job and return the exit status."""
    try:
        with Client(socket, name=f"clusterd {job}") as client:
            print(json.dumps(JOBS[job](client, *arguments)))
    except ClientError as error:
        print(json.dumps({"error": error.as_dict()}))
        return error.exit_status
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
