"""Reads and writes the cluster's key for its arbiter in the tree, and replaces it after the removal of a node."""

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
    """Replace the cluster's key for the arbiter if a removed node has it. Return what was created and why, or "".

    dry_run: only return that text.
    replace: replace the key even if its file lists no removed node. That node could have deleted itself from the list.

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
        device = client.status().get("qdevice")
        host = (device and device.get("address")) or where.host  # the name server may be down
        fresh = arbiter_enrollment.enroll(host, where.port, config.cluster_name, present, listed)
        try:
            write_credentials(client, fresh, revision)
        except Conflict:  # another node has replaced it
            return ""
    return "a new key for the arbiter, because a removed node had the previous one"


def write_credentials(client: Client, credentials: DeviceCredentials, revision: int) -> None:
    """Replace the key in the tree. Raises Conflict if the file no longer has this revision."""
    client.mkdir(PATH.rpartition("/")[0], parents=True)
    try:
        client.cas(PATH, credentials.encode(), revision)
    except Conflict:
        text = "another command has just changed the cluster's key for the arbiter"
        raise Conflict(text, "run clusterctl arbiter status, and repeat the command if necessary") from None
