"""Finds clusters on this host's networks by broadcasting a query that their web services answer.

The query is `clusterd?`, padded to QUERY_BYTES bytes. The reply is JSON: {"cluster", "node", "id"}, where `id`
distinguishes clusters with the same name. A reply is never longer than the query, so the service cannot be used to
amplify traffic. Replies contain no secrets and are not trusted; they are only used for warnings.
"""

from __future__ import annotations

import contextlib
import ipaddress
import json
import select
import socket
import time
from collections.abc import Collection, Iterable
from typing import NamedTuple

from clusterd.config.defaults import WEB_PORT
from clusterd.host import interfaces
from clusterd.host.interfaces import InterfaceAddress

QUERY_BYTES = 256
MAGIC = b"clusterd?"
REPLY_TIMEOUT = 0.3
"""Seconds to wait for replies. On a network suitable for a cluster, a hundredth of this time is enough."""
_MOST = 64


class DiscoveredNode(NamedTuple):
    """A node that replied.

    id: identifies the cluster, even if another one has the same name.
    """

    cluster: str
    node: str
    id: str
    address: str


def warn_of_same_name(cluster: str, links: Collection[str], members: Collection[str] = ()) -> str:
    """Return a warning if another cluster with the same name is found nearby, otherwise "".

    Only the networks that this host's links use are searched.

    links:   this host's link addresses.
    members: the addresses of the nodes in this host's own cluster.
    """
    here = interfaces.list_addresses()
    used = {one.interface for one in here if one.ip in links}  # the other cluster may use IPv4 where this one has IPv6
    own = {one.ip for one in here}.union(members)
    found = find_clusters([one for one in here if one.interface in used and one.usable], WEB_PORT)
    same = [one for one in found if one.cluster == cluster and one.address not in own]
    where = ", ".join(f"{one.node} ({one.address})" for one in same[:3])
    text = f"another cluster on this network is also named {cluster}: {where}"
    return f"{text}; both clusters work, but are easily confused" if same else ""


def encode_query() -> bytes:
    return MAGIC.ljust(QUERY_BYTES)


def encode_reply(cluster: str, node: str, ident: str) -> bytes:
    """Return the reply, or b"" if it would be longer than the query."""
    reply = json.dumps({"cluster": cluster, "node": node, "id": ident}).encode()
    return reply if len(reply) <= QUERY_BYTES else b""


def find_clusters(own: Iterable[InterfaceAddress], port: int) -> list[DiscoveredNode]:
    """Broadcast a query on the networks of this host's addresses, and return the nodes that reply.

    IPv6 networks are skipped, because IPv6 does not support broadcasts. Network errors are ignored.

    own: the addresses whose networks are searched.
    """
    sockets: list[socket.socket] = []
    with contextlib.ExitStack() as stack:
        for one in own:
            network = one.network
            if not isinstance(network, ipaddress.IPv4Network) or network.prefixlen > 30:
                continue
            query_socket = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC))
            with contextlib.suppress(OSError):
                query_socket.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
                query_socket.setblocking(False)
                query_socket.bind((one.ip, 0))
                query_socket.sendto(encode_query(), (str(network.broadcast_address), port))
                sockets.append(query_socket)
        return _read_replies(sockets)


def _read_replies(sockets: list[socket.socket]) -> list[DiscoveredNode]:
    found: dict[str, DiscoveredNode] = {}
    until = time.monotonic() + REPLY_TIMEOUT
    while sockets and len(found) < _MOST and (left := until - time.monotonic()) > 0:
        for one in select.select(sockets, [], [], left)[0]:
            with contextlib.suppress(OSError, ValueError, TypeError, KeyError, RecursionError):
                data, (address, _) = one.recvfrom(QUERY_BYTES)
                reply = json.loads(data)
                found[address] = DiscoveredNode(str(reply["cluster"]), str(reply["node"]), str(reply["id"]), address)
    return sorted(found.values())
