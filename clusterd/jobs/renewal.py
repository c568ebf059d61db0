"""Renews expiring certificates, and replaces keys that removed nodes still have.

`clusterctl updatecerts` and the daemon's daily job both use this module.
"""

from __future__ import annotations

from clusterd.client import Client
from clusterd.jobs import arbiter_key, certificate_renewal, ssh_keys
from clusterd.paths import node_folder


def renew_all(client: Client, force: bool = False, replace: bool = False, dry_run: bool = False) -> list[str]:
    """Renew the certificates, the lists of SSH keys and the key for the arbiter.

    Return a short description of each item that was created.

    force, replace: see `certificate_renewal.plan_renewal`.
    Raises the same errors as a write to the tree. Also raises a ClientError if the arbiter cannot be reached.
    """
    if not dry_run:
        make_node_directories(client, client.status()["node"]["name"])
    made = certificate_renewal.renew_certificates(client, force, replace, dry_run)
    if removed := ssh_keys.forget_removed_nodes(client, dry_run):
        made = [*made, f"lists of SSH keys without {', '.join(removed)}"]
    if key := arbiter_key.renew_key(client, dry_run):  # last, because the arbiter may be unreachable
        made = [*made, key]
    return made


def make_node_directories(client: Client, node: str) -> None:
    """Create the directories in the tree that other programs expect every node to have."""
    parts = [
        {"op": "mkdir", "path": f"{node_folder(node)}/{name}", "parents": True}
        for name in ("lxc", "priv", "qemu-server")
    ]
    client.transaction(parts)
