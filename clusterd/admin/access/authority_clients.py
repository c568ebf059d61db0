"""Finds the clients that are affected when the cluster's certificate authority is replaced."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from clusterd.auth.web_users import TOKEN_USES, decode_token_uses
from clusterd.client import Client, Denied, NotFound
from clusterd.paths import API_TOKENS, AUTHORITY, own_certificate_path

RECENT_DAYS = 30


def find_affected(client: Client, removed: str = "") -> list[str]:
    """Return warnings about the effects of replacing the cluster's certificate authority.

    removed: the name of the node being removed, if any.
    """
    nodes = [node["name"] for node in client.nodes()["nodes"]]
    own, values = [], []
    for node in nodes:
        with suppress(NotFound):
            client.stat(own_certificate_path(node))
            own.append(node)
        with suppress(NotFound):
            values.append(client.value(TOKEN_USES, node)["data"])
    uses = last_uses(values)
    with suppress(Denied, NotFound):
        tokens = {entry["path"].rpartition("/")[2] for entry in client.ls(API_TOKENS)["entries"]}
        uses = {name: then for name, then in uses.items() if name in tokens}
    return describe_affected(removed, nodes, own, uses, time.time())


def last_uses(values: Iterable[bytes]) -> dict[str, float]:
    """Return the Unix time at which each API token was last used, by token name.

    values: the TOKEN_USES status value that each node has published.
    """
    uses: dict[str, float] = {}
    for value in values:
        uses |= {name: max(then, uses.get(name, 0.0)) for name, then in decode_token_uses(value).items()}
    return uses


def describe_affected(
    removed: str, nodes: Iterable[str], own: Collection[str], uses: Mapping[str, float], now: float
) -> list[str]:
    """Return sentences that explain which clients need the new certificate authority, and how backups are affected.

    own:  the nodes that have a custom certificate.
    uses: the result of `last_uses`.
    """
    staying = [node for node in nodes if node != removed]
    without, with_own = [node for node in staying if node not in own], [node for node in staying if node in own]
    clients = [f"all clients of {', '.join(without)}"] if without else []
    if with_own:
        clients.append(
            f"clients that reach {', '.join(with_own)} by a name or address that is not in your own certificate"
        )
    found = [
        f"The certificate authority is replaced. The new /etc/pve/{AUTHORITY} is needed by "
        f"{', and by '.join(clients)}. Browsers will show a certificate warning again.",
        "Backups are now signed with a new key. Note the fingerprint that the next `clusterctl backup` prints; "
        "earlier backups need --signer with the old fingerprint.",
    ]
    if recent := sorted(name for name, then in uses.items() if now - then < RECENT_DAYS * 86400):
        found.append(f"Check the programs with these API tokens, which are in use: {', '.join(recent)}.")
    return found
