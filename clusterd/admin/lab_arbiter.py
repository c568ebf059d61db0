"""Sets up a lab's arbiter, using the same steps as `arbiter setup`."""

from __future__ import annotations

from clusterd.admin import quorum_device
from clusterd.admin.active_config import load_active_config
from clusterd.client import Client
from clusterd.control.codes import ARBITER
from clusterd.host.local_arbiter import ask
from clusterd.lab.layout import Lab
from clusterd.lab.waiting import Progress, wait_until_complete


def set_up_arbiter(lab: Lab, deadline: float, progress: Progress) -> None:
    """Wait for all nodes until `deadline`, then let the lab's arbiter vote for them, unless it already does."""
    wait_until_complete(lab, deadline, progress)
    with Client(lab.socket(1), name="lab") as client:
        if client.qdevice()["qdevice"] is not None:
            return
        progress("waiting for the arbiter to vote")
        config, arbiter = load_active_config(client, 1), quorum_device.Arbiter(lab.arbiter_address)
        token = ask(lab.socket(ARBITER), "invite", ttl=60.0)["token"]
        credentials = quorum_device.enroll(client, arbiter, config, token)
        quorum_device.set_up(client, arbiter, credentials, progress, progress)
