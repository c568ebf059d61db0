"""Reads the private passwords of VMs from the tree. guests/config/password.py has the format."""

from __future__ import annotations

from collections.abc import Sequence

from clusterd.client import AsyncClient, ConfigRefused
from clusterd.paths import guest_password_path
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.cluster.tree import Guest
from guests.config import password

_FIRST_LEVEL = 3
"""The hardware level (guests/config/machine.py) of the first version that knows private passwords."""


async def reveal_all(cluster: AsyncClient, guests: Sequence[Guest]) -> dict[int, str]:
    """Return VMID -> the VM's file with its password, unless that is lost. Never write such a text to the tree."""
    paths = {guest.vmid: guest_password_path(guest.vmid) for guest in guests if password.ID_KEY in guest.keys}
    files = await tree.read_files(cluster, paths.values())

    texts = {}
    for guest in guests:
        private = files[paths[guest.vmid]].text if guest.vmid in paths else ""
        texts[guest.vmid] = password.reveal(guest.text, private)
    return texts


async def reveal(cluster: AsyncClient, guest: Guest) -> Guest:
    """Return a guest with the text of `reveal_all`."""
    texts = await reveal_all(cluster, [guest])
    return guest._replace(text=texts[guest.vmid])


async def require_revealed(cluster: AsyncClient, guest: Guest) -> Guest:
    """Return a guest like `reveal`, but raise ConfigRefused if its password is lost."""
    revealed = await reveal(cluster, guest)
    if password.ID_KEY in revealed.keys:
        raise ConfigRefused(describe_loss(guest.vmid), f"set it again: clusterctl guest set {guest.vmid} cipassword=-")
    return revealed


def describe_loss(vmid: int) -> str:
    return f"the cloud-init password of VM {vmid} is missing from {guest_password_path(vmid)}"


async def find_outdated_nodes(cluster: AsyncClient) -> list[str]:
    """Return the online nodes that would refuse to run a VM with a private password."""
    reports = await read_reports(cluster)
    return sorted(name for name, report in reports.items() if report.level < _FIRST_LEVEL)
