"""Opens the TCP connections over which two QEMU processes transfer disks and memory. QEMU is handed the open sockets.

The source node binds its ports first, and lists them in its transfer request (Offer). The target's kernel drops all
packets from other ports, so no other connection reaches the service or QEMU.

Both QEMU processes authenticate and encrypt with TLS. A new key is generated for each transfer, and sent over the
cluster's encrypted links. The connection for memory starts with a token derived from that key. This prevents other
hosts from sending memory to the target, even if the migration is not encrypted.
"""

from __future__ import annotations

import asyncio
import errno
import hashlib
import hmac
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING

from clusterd.client import Failed
from clusterd.config.values import parse_ip
from clusterd.host import interfaces
from guests.config.options import choose_address
from guests.qemu.instance import POLL, Instance
from guests.service.host import Host
from guests.service.transfer.packet_filter import accept_only

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

PORTS = range(60000, 60051)
"""The TCP ports on which a target listens; the same as in Proxmox VE."""
CONNECTION_TIMEOUT = 5.0
"""Seconds after which a connection fails if the other side does not respond."""
KEY_BYTES = 32
"""The length of a transfer's pre-shared TLS key."""
TLS = "tls"
"""The ID of the QEMU object that holds the key."""
_DH_PARAMETERS = """-----BEGIN DH PARAMETERS-----
MIIBCAKCAQEA//////////+t+FRYortKmq/cViAnPTzx2LnFg84tNpWp4TZBFGQz
+8yTnc4kmz75fS/jY2MMddj2gbICrsRhetPfHtXV/WVhJDP1H18GbtCFY2VVPe0a
87VXE15/V8k1mE8McODmi3fipona8+/och3xWKE2rec1MKzKT0g6eXq8CrGCsyT7
YdEIqUuyyOP7uWrat2DX9GgdT0Kj3jlN9K5W7edjcrsZCwenyO4KbXCeAvzhzffi
7MA0BM0oNC9hkXL+nOmFg/+OTxIy7vKBg8P+OxtMb61zO7X8vC7CIAXFjvGDfRaD
ssbzSibBsu/6iGtCOGEoXJf//////////wIBAg==
-----END DH PARAMETERS-----
"""  # ffdhe2048 of RFC 7919; without it, QEMU spends seconds on finding a prime before each transfer
_MAX_WAITING = 64  # connections that have not sent their token yet


async def own_address(host: Host, this_node: Node, network: str) -> str:
    """Return this node's address in a network, or on the cluster's first link if `network` is "". Raises Failed."""
    if not network:
        return parse_ip(this_node["addresses"][0]) or await _bound_address(host, this_node)

    if host.paths.in_lab:
        published = await host.cluster.value(interfaces.ADDRESSES)
        addresses = interfaces.decode_published(published["data"])
    else:
        addresses = interfaces.list_addresses()
    return choose_address(this_node["name"], (address.ip for address in addresses), network)


async def _bound_address(host: Host, this_node: Node) -> str:
    """Return the local IP address of the daemon's first link. This avoids a DNS lookup of the node's host name."""
    links = (await host.cluster.links())["links"]
    for link in sorted(links, key=lambda link: link["link"]):
        if link["local"]:
            without_port = link["local"].rpartition(":")[0]
            return without_port.strip("[]")

    text = f"{this_node['name']} cannot resolve its address {this_node['addresses'][0]}"
    raise Failed(text, "run `clusterctl doctor` there")


async def install_key(instance: Instance, key: bytes, endpoint: str) -> None:
    """Give QEMU the pre-shared TLS key for a transfer.

    endpoint: QEMU's role in the TLS connection, `client` or `server`.
    """
    instance.key_file.write_text(f"guest:{key.hex()}\n")
    instance.key_file.chmod(0o644)

    options = {"qom-type": "tls-creds-psk", "id": TLS, "dir": instance.key_folder_inside, "endpoint": endpoint}
    if endpoint == "client":
        options["username"] = "guest"

    parameters_file = instance.key_file.with_name("dh-params.pem")
    parameters_file.write_text(_DH_PARAMETERS)
    parameters_file.chmod(0o644)
    try:
        await instance.execute("object-add", options)
    finally:
        parameters_file.unlink(missing_ok=True)


def listen(address: str, source: str, source_ports: Collection[int]) -> socket.socket:
    """Listen on the first free port, and accept packets only from the address `source`. Raises Failed.

    Connections fail within CONNECTION_TIMEOUT if the source node disappears.

    source_ports: the ports that the source node connects from.
    """
    for port in PORTS:
        listener, endpoint = _new_socket(address, port)
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            accept_only(listener, source, source_ports)
            listener.bind(endpoint)
            listener.listen()
            return listener
        except OSError as error:
            listener.close()
            if error.errno != errno.EADDRINUSE:
                raise Failed(f"cannot listen on {address}: {error.strerror}") from None
    raise Failed(f"the TCP ports {PORTS[0]} to {PORTS[-1]} of {address} are in use", "migrate fewer guests at once")


@contextmanager
def reserve(address: str, count: int) -> Iterator[list[socket.socket]]:
    """Yield `count` sockets for `connect`. Each is bound to a local port, so that no other process can take that port.

    Raises Failed if a socket cannot be bound.
    """
    with ExitStack() as opened:
        yield [opened.enter_context(_bind(address)) for _ in range(count)]


def ports_of(reserved: list[socket.socket]) -> list[int]:
    return [bound.getsockname()[1] for bound in reserved]


def _bind(address: str) -> socket.socket:
    connection, endpoint = _new_socket(address, 0)
    try:
        connection.bind(endpoint)
    except OSError as error:
        connection.close()
        raise Failed(f"cannot connect from {address}: {error.strerror}") from None
    return connection


async def connect(connection: socket.socket, address: str, port: int, key: bytes | None = None) -> None:
    """Connect a socket from `reserve` to the target node. Raises Failed if the connection fails.

    key: the transfer's TLS key; pass it only for the connection that carries the guest's memory. A token derived from
         the key is sent as soon as the socket is connected.
    """
    loop = asyncio.get_running_loop()
    source = connection.getsockname()[0]
    try:
        _, endpoint = _resolve(address, port)
        await asyncio.wait_for(loop.sock_connect(connection, endpoint), CONNECTION_TIMEOUT)
        await loop.sock_sendall(connection, _token(key) if key else b"")
    except OSError as error:
        reason = errno.errorcode.get(error.errno or errno.ETIMEDOUT)
        hint = f"check the network, and allow the TCP ports {PORTS[0]} to {PORTS[-1]} between the nodes"
        raise Failed(f"cannot connect from {source} to {address} port {port}: {reason}", hint) from None


async def accept_memory(listener: socket.socket, key: bytes, check: Callable[[], None]) -> socket.socket:
    """Return the first connection that sends the token derived from `key`, and close all other connections.

    A connection that sends nothing does not delay the others.

    check: called regularly; raises an error to end the wait.
    """
    token = _token(key)
    waiting: dict[socket.socket, bytes] = {}  # connection -> what it has sent so far; the oldest first
    try:
        while True:
            check()
            delay = POLL / 10
            with suppress(BlockingIOError, ConnectionError):
                accepted, _ = listener.accept()
                waiting[accepted] = b""
                delay = 0.0  # more connections may be queued

            if (authenticated := _read_tokens(waiting, token)) is not None:
                return authenticated

            if len(waiting) > _MAX_WAITING:
                oldest = next(iter(waiting))
                del waiting[oldest]
                oldest.close()
            await asyncio.sleep(delay)
    finally:
        for connection in waiting:
            connection.close()


def _read_tokens(waiting: dict[socket.socket, bytes], token: bytes) -> socket.socket | None:
    """Read from the waiting connections without blocking, and return the first that has sent `token`, if any.

    That connection is removed from `waiting`. Connections that have ended or sent a wrong token are removed and closed.
    """
    for connection, received in list(waiting.items()):
        try:
            more = connection.recv(len(token) - len(received), socket.MSG_DONTWAIT)
        except BlockingIOError:
            continue
        except OSError:
            more = b""

        received += more
        if more and len(received) != len(token):
            waiting[connection] = received
            continue

        del waiting[connection]
        if hmac.compare_digest(received, token):
            connection.setblocking(False)
            return connection
        connection.close()
    return None


def _token(key: bytes) -> bytes:
    return hashlib.blake2b(b"memory", key=key, digest_size=32).digest()


def _resolve(address: str, port: int) -> tuple[int, tuple[object, ...]]:
    """Return the address family and the socket address for an IP address and a port."""
    results = socket.getaddrinfo(address, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    family, _, _, _, endpoint = results[0]
    return family, endpoint


def _new_socket(address: str, port: int) -> tuple[socket.socket, tuple[object, ...]]:
    """Return a non-blocking TCP socket that notices a dead peer, and the socket address to bind it to."""
    family, endpoint = _resolve(address, port)
    tcp_socket = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    tcp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        (socket.TCP_NODELAY, 1),
        (socket.TCP_KEEPIDLE, 2),
        (socket.TCP_KEEPINTVL, 1),
        (socket.TCP_USER_TIMEOUT, int(CONNECTION_TIMEOUT * 1000)),  # also ends the keepalive probes
    ):
        tcp_socket.setsockopt(socket.IPPROTO_TCP, option, value)
    return tcp_socket, endpoint
