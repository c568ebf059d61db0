"""Reads which API tokens are in use and which nodes have a custom certificate, for the web interface."""

from __future__ import annotations

import time
from contextlib import suppress

from clusterd.admin.access.authority_clients import describe_affected, last_uses
from clusterd.auth.web_users import TOKEN_USES
from clusterd.client import AsyncClient, Denied, NotFound
from clusterd.control.responses.status import Status
from clusterd.paths import API_TOKENS, own_certificate_path


async def read_token_uses(cluster: AsyncClient, status: Status) -> dict[str, float]:
    """Return the Unix time at which each API token was last used on any node. Nodes lose these times on restart."""
    values = []
    for node in status["nodes"]:
        with suppress(NotFound):
            values.append((await cluster.value(TOKEN_USES, node["name"]))["data"])
    return last_uses(values)


async def find_own(cluster: AsyncClient, status: Status) -> list[str]:
    """Return the names of the nodes that have a custom certificate."""
    found = []
    for node in status["nodes"]:
        with suppress(NotFound):
            await cluster.stat(own_certificate_path(node["name"]))
            found.append(node["name"])
    return found


async def find_affected(cluster: AsyncClient, status: Status, removed: str) -> list[str]:
    """Return the warnings that `clusterctl node remove` prints about replacing the certificate authority.

    removed: the name of the node that is about to be removed.
    """
    uses = await read_token_uses(cluster, status)
    with suppress(Denied, NotFound):
        tokens = {entry["path"].rpartition("/")[2] for entry in (await cluster.ls(API_TOKENS))["entries"]}
        uses = {name: then for name, then in uses.items() if name in tokens}
    nodes = [node["name"] for node in status["nodes"]]
    return describe_affected(removed, nodes, await find_own(cluster, status), uses, time.time())
