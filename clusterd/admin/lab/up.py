"""Completes a lab whose processes have been started."""

from __future__ import annotations

from clusterd.client import Client
from clusterd.control.codes import ARBITER
from clusterd.lab.layout import Lab
from clusterd.lab.waiting import Progress, wait_until_complete


def complete_lab(lab: Lab, deadline: float, progress: Progress, *, wait: bool) -> None:
    """Wait until a lab's nodes form a cluster, and set up its arbiter if it has one. Raises Timeout at `deadline`.

    wait: if False, return at once, unless the lab has an arbiter. Only a complete cluster can set that up.
    """
    if wait or lab.arbiter:
        wait_until_complete(lab, deadline, progress)
    if lab.arbiter:
        _set_up_arbiter(lab, progress)


def _set_up_arbiter(lab: Lab, progress: Progress) -> None:
    """Let the lab's arbiter vote for its nodes, with the same steps as `arbiter setup`, unless it already does."""
    from clusterd.admin.arbiter import setup_steps
    from clusterd.admin.shared.active_config import load_active_config
    from clusterd.host.local_arbiter import ask

    with Client(lab.socket(1), name="lab") as client:
        if client.qdevice()["qdevice"] is not None:
            return
        progress("waiting for the arbiter to vote")
        config, arbiter = load_active_config(client, 1), setup_steps.Arbiter(lab.arbiter_address)
        token = ask(lab.socket(ARBITER), "invite", ttl=60.0)["token"]
        credentials = setup_steps.enroll(client, arbiter, config, token)
        setup_steps.set_up(client, arbiter, credentials, progress, progress)
