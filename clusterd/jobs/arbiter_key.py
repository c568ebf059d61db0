"""Reads and writes the key that the cluster uses with its arbiter.

The key is stored in the tree. It is replaced after a node has been removed.
"""

from __future__ import annotations

from clusterd.client import Client, Conflict, Failed
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.jobs import arbiter_enrollment
from quorum.device.credentials import PATH, DeviceCredentials


def read_credentials(client: Client) -> tuple[DeviceCredentials | None, int]:
    """Return the cluster's credentials for its arbiter, and the revision of their file (0 if there is none).

    Raises Failed if the file is damaged.
    """
    answer = client.files([PATH])
    if not answer["files"]:
        return None, 0
    file = answer["files"][0]
    try:
        return DeviceCredentials.decode(file["data"]), file["revision"]
    except ValueError as error:
        raise Failed(f"{PATH} is damaged: {error}", f"run clusterctl fs rm {PATH}, then this command again") from None


def node_keys(config: ClusterConfig) -> frozenset[bytes]:
    """Return the public keys of all nodes."""
    return frozenset(node.identity for node in config.transport.nodes.values())


def renew_key(client: Client, dry_run: bool = False, replace: bool = False) -> str:
    """Replace the key that the cluster uses with its arbiter, if a removed node has that key.

    Return a phrase that describes the new key and why it was created, or "" if the key was not replaced.

    dry_run: return the phrase without replacing the key.
    replace: replace the key even if no removed node is on record as having it. The key file lists the nodes that have
             the key, but a removed node could have edited that list.

    Raises a ClientError if the arbiter cannot be reached. The daemon then tries again later.
    """
    present, revision = read_credentials(client)
    if present is None:
        return ""
    text = client.config_text()["text"].encode()
    config = load_config(text, NodeSelector(id=client.status()["node"]["id"]), active=True)
    listed, where = node_keys(config), config.device
    if where is None or (present.nodes <= listed and not replace) or not present.nodes:
        return ""
    if not dry_run:
        device = client.status()["qdevice"]
        host = (device and device["address"]) or where.host  # the name server may be down
        fresh = arbiter_enrollment.enroll(host, where.port, config.cluster_name, present, listed)
        try:
            write_credentials(client, fresh, revision)
        except Conflict:  # another node has replaced it
            return ""
    return "a new key for the arbiter, because a removed node had the previous one"


def write_credentials(client: Client, credentials: DeviceCredentials, revision: int) -> None:
    """Write the arbiter credentials to the tree. Raises Conflict if their file is no longer at `revision`."""
    client.mkdir(PATH.rpartition("/")[0], parents=True)
    try:
        client.cas(PATH, credentials.encode(), revision)
    except Conflict:
        text = "another command has just changed the cluster's key for the arbiter"
        raise Conflict(text, "run clusterctl arbiter status, and repeat the command if necessary") from None
