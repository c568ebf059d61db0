"""Gives a new host what it needs to join: a member's connection details, and a token or the cluster's password."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection
from typing import NotRequired, TypedDict

from clusterd.admin.cluster import create_steps
from clusterd.admin.cluster.join_info import JoinInfo
from clusterd.admin.shared.active_config import load_active_config
from clusterd.auth import audit, certificates, tokens
from clusterd.client import Client, Conflict, Denied, NoQuorum, NotFound, UsageError
from clusterd.host import proxmox
from clusterd.jobs import certificate_renewal
from clusterd.paths import JOIN_PASSWORD, JOIN_TOKENS


class ConnectionDetails(TypedDict):
    """The fields of a JoinInfo. join_info: all of them, encoded as one string."""

    join_info: str
    address: str
    port: int
    fingerprint: str
    cluster: str
    links: dict[str, str]


class Invitation(TypedDict):
    """A token that admits one host. expires: Unix time. A dry run has no token and no address of this node."""

    token: str | None
    expires: float
    address: NotRequired[str]


class PasswordChange(TypedDict):
    """The result of setting (`password` is True) or removing the password. A dry run omits `changed`."""

    password: bool
    changed: NotRequired[list[str]]


def describe_connection(client: Client, address: str | None = None, port: int | None = None) -> ConnectionDetails:
    """Return the details that a new host needs to connect to this node. They contain no secrets.

    address: the address of this node's web service. Defaults to the address of its first link.
    port:    the port of the web service. Defaults to the standard port.
    Raises Denied if the user may not add nodes.
    Raises Conflict if this host is standalone.
    Raises NotFound if this node has no certificate.
    """
    _check_may_invite(client)
    config = load_active_config(client, client.connect().node_id)
    links = dict(sorted(config.transport.nodes[config.me].addresses.items()))
    address, port = address or next(iter(links.values())), port or proxmox.web_port()
    info = JoinInfo(address, port, _read_fingerprint(client), config.cluster_name, links)
    return {
        "join_info": info.encode(),
        "address": address,
        "port": port,
        "fingerprint": info.fingerprint,
        "cluster": info.cluster,
        "links": {str(link): one for link, one in links.items()},
    }


def create_token(client: Client, ttl: float | None = None, *, dry_run: bool) -> Invitation:
    """Create a token that allows one host to join the cluster.

    ttl: the token's lifetime in seconds.
    Raises UsageError if the lifetime is too long. May also raise the same errors as `describe_connection`.
    """
    ttl = ttl or tokens.DEFAULT_TTL
    if ttl > tokens.MAX_TTL:
        raise UsageError(f"--ttl: the maximum is {tokens.MAX_TTL / 86400:.0f} days")
    _check_may_invite(client)
    if dry_run:
        return {"token": None, "expires": time.time() + ttl}
    token, expires = tokens.new_token(_read_fingerprint(client)), time.time() + ttl
    address = next(node["addresses"][0] for node in client.status()["nodes"] if node["local"])
    client.mkdir(JOIN_TOKENS, parents=True)
    client.put(tokens.token_path(token), tokens.token_file(expires, audit.current_user()[0]))
    return {"token": token, "expires": expires, "address": address}


def set_password(client: Client, get_password: Callable[[Collection[str]], str], *, dry_run: bool) -> PasswordChange:
    """Set the password for adding nodes.

    get_password: returns the new password. It is passed the cluster and node names, so that it can reject passwords
                  based on them.
    Raises Denied if the user lacks permission. Raises UsageError if the password is empty.
    """
    client.connect().check_change({})
    if dry_run:
        return {"password": True}
    status = client.status()
    secret = get_password((status["cluster"]["name"], *(node["name"] for node in status["nodes"])))
    if not secret:
        raise UsageError("the password is empty", "to remove the current password, use --remove")
    return {"password": True, "changed": ["password set"] if create_steps.set_password(client, secret) else []}


def remove_password(client: Client, *, dry_run: bool) -> PasswordChange:
    """Remove the password for adding nodes, so that only tokens admit hosts. Raises Denied."""
    client.connect().check_change({})
    if dry_run:
        return {"password": False}
    try:
        client.remove(JOIN_PASSWORD)
    except NotFound:
        return {"password": False, "changed": []}
    return {"password": False, "changed": ["password removed"]}


def _check_may_invite(client: Client) -> None:
    client.connect().check_change({})
    if client.status()["cluster"]["standalone"]:
        raise Conflict("this host is not in a cluster", "run `clusterctl create NAME`; this host's files are kept")


def _read_fingerprint(client: Client) -> str:
    """Return the fingerprint of this node's certificate. Raises NotFound if there is none.

    A certificate that is due for renewal is renewed first, so that the fingerprint does not change seconds later.
    Renewal can be due, for example, after a node has left.
    """
    with contextlib.suppress(NoQuorum, Denied):  # users without access to private keys may also invite hosts
        certificate_renewal.renew_certificates(client)
    try:
        return certificates.fingerprint(client.web_identity()["certificate"].encode())
    except NotFound:
        raise NotFound("this node has no certificate yet", "run `clusterctl updatecerts`") from None
