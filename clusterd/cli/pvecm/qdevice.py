"""`pvecm qdevice setup` and `remove`: manage the arbiter, with the checks and messages of Proxmox VE."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.cli.output import write
from clusterd.cli.pvecm.clusterctl import run_like_clusterctl
from clusterd.cli.pvecm.status import cluster_status
from clusterd.cli.pvecm.syntax import Failure
from clusterd.cli.terminal import Terminal

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status


def setup(address: str, force: bool | None = None, network: str | None = None) -> int:
    """Ask for a token from clusterd-qnetd, then set up the arbiter at this address.

    force: replace an existing arbiter, and allow an odd number of nodes. With an odd number, the arbiter gets the same
           number of votes as in Proxmox VE.
    """
    from clusterd.admin.arbiter.setup_steps import Arbiter
    from clusterd.cli.arbiter.setup import set_up_here
    from quorum.device.types import DEFAULT_PORT

    status = _checked_status()
    if status["qdevice"] is not None and not force:
        raise Failure("QDevice already configured!")
    odd = len(status["nodes"]) % 2 == 1
    if odd and not force:
        raise Failure(
            "Clusters with an odd node count are not officially supported!\n"
            f"`clusterctl arbiter setup {address}` sets up an arbiter that votes only while the number is even."
        )
    arbiter = Arbiter(address, DEFAULT_PORT, "lms" if odd else None, None)
    return run_like_clusterctl(lambda ui: set_up_here(ui, arbiter, yes=odd))


def remove() -> int:
    """Remove the arbiter without asking."""
    from clusterd.admin.arbiter.remove import remove_arbiter
    from clusterd.admin.shared.report import Recorder

    def remove_silently(ui: Terminal) -> None:
        with ui.client() as client:
            remove_arbiter(client, confirm=lambda question: None, dry_run=False, report=Recorder())
        write("\nRemoved Qdevice.\n")

    if _checked_status()["qdevice"] is None:
        raise Failure("No QDevice configured!")
    return run_like_clusterctl(remove_silently)


def _checked_status() -> Status:
    """Return the cluster's status. Raises Failure if this host is not in a cluster or a node is offline."""
    status = cluster_status()
    for node in status["nodes"]:
        if not node["online"]:
            raise Failure(f"All nodes must be online! Node {node['name']} is offline, aborting.")
    return status
