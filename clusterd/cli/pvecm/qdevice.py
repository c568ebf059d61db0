"""`pvecm qdevice setup` and `remove`: manage the arbiter, with the checks and messages of Proxmox VE."""

from __future__ import annotations

import contextlib
import io
from typing import TYPE_CHECKING

from clusterd.cli.output import write
from clusterd.cli.pvecm.clusterctl import clusterctl
from clusterd.cli.pvecm.status import cluster_status
from clusterd.cli.pvecm.syntax import Failure

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status


def setup(address: str, force: bool | None = None, network: str | None = None) -> int:
    """Ask for a token of clusterd-qnetd, then let the arbiter at this address vote.

    force: replace a configured arbiter, and give it as many votes as Proxmox VE does if the number of nodes is odd.
    """
    status = _checked_status()
    if status.get("qdevice") is not None and not force:
        raise Failure("QDevice already configured!")
    odd = len(status["nodes"]) % 2 == 1
    if odd and not force:
        raise Failure(
            "Clusters with an odd node count are not officially supported!\n"
            f"`clusterctl qdevice setup {address}` sets up an arbiter that votes only while the number is even."
        )
    return clusterctl(["qdevice", "setup", address, *(["--algorithm", "lms", "--yes"] if odd else [])])


def remove() -> int:
    if _checked_status().get("qdevice") is None:
        raise Failure("No QDevice configured!")
    with contextlib.redirect_stdout(io.StringIO()):
        result = clusterctl(["qdevice", "remove", "--yes"])
    if result == 0:
        write("\nRemoved Qdevice.\n")
    return result


def _checked_status() -> Status:
    """Return the cluster's status. Raises Failure if this host is not in a cluster or a node is offline."""
    status = cluster_status()
    for node in status["nodes"]:
        if not node["online"]:
            raise Failure(f"All nodes must be online! Node {node['name']} is offline, aborting.")
    return status
