"""Exchanges the nodes' progress reports (lockstep.py) during a changeover, and reserves the cluster's UDP ports.

The reports travel over the old cluster's networks. They use a port that no link uses, but that lies within the range
that firewalls allow between cluster nodes.
"""

from __future__ import annotations

import contextlib
import ipaddress
import select
import socket
import sys
import threading
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from clusterd.admin.importing.key_agreement import OFFER, KeyAgreement
from clusterd.admin.importing.lockstep import MAX_MESSAGE, Lockstep
from clusterd.admin.shared.addresses import resolve_address
from clusterd.client import Failed
from clusterd.config.schema import ClusterConfig
from clusterd.host import resolver
from transport.ids import FIRST_PORT, MAX_LINKS, LinkId, NodeId

_WILDCARDS = ("0.0.0.0", "::")
_INTERVAL = 0.1
"""Seconds between two reports to the same node."""
_LINGER = 0.5
"""Seconds to exchange reports before the first step and after the last one. Messages may be lost, and a node that has
nothing to do must notice that others still need it."""


def find_addresses(config: ClusterConfig) -> dict[NodeId, dict[LinkId, str]]:
    """Return the IP address of each node on each link. Host names that do not resolve are omitted."""
    return {
        node.id: {link: ip for link, name in node.addresses.items() if (ip := resolve_address(name, config.ip_version))}
        for node in config.transport.nodes.values()
    }


class Channel:
    """Sends this node's progress reports, and receives those of the other nodes.

    peers:     the addresses of the other nodes.
    other_key: the nodes whose last message had an invalid signature. Senders are identified by address and port.
    """

    def __init__(self, config: ClusterConfig, peers: Mapping[NodeId, Sequence[str]]) -> None:
        """Open the port. Raises Failed if it is in use."""
        used = {link.port for link in config.transport.links.values()}
        self.port = next(port for port in range(FIRST_PORT + MAX_LINKS - 1, 0, -1) if port not in used)
        self.other_key: frozenset[NodeId] = frozenset()
        self._peers = peers
        self._heard = dict.fromkeys(peers, float("inf"))  # when each node's last message arrived
        self._sockets: dict[int, socket.socket] = {}
        for family in sorted({_family(ip) for addresses in peers.values() for ip in addresses}):
            self._sockets[family] = _bind("::" if family == socket.AF_INET6 else "", self.port)

    @contextlib.contextmanager
    def exchange_reports(self, lockstep: Lockstep, agreement: KeyAgreement | None = None) -> Iterator[None]:
        """Exchange progress reports with the other nodes on a separate thread, until the `with` block ends.

        A thread is needed because some steps take a long time. During such a step, the other nodes must still be
        informed that this node has completed the previous stage.

        agreement: if given, exchange the messages of this key agreement instead of the reports.
        """
        stop, self.other_key = threading.Event(), frozenset()

        def run() -> None:
            while not stop.is_set():
                self._exchange(lockstep, agreement or lockstep)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        time.sleep(_LINGER)
        try:
            yield
        finally:
            time.sleep(_LINGER)
            stop.set()
            thread.join()

    def find_silent(self, seconds: float) -> set[NodeId]:
        """Return the nodes that have sent messages before, but none in the last `seconds`."""
        return {node for node, heard in self._heard.items() if time.monotonic() - heard > seconds}

    def _exchange(self, lockstep: Lockstep, party: Lockstep | KeyAgreement) -> None:
        """Send this node's report to all other nodes, then listen briefly for their reports."""
        for node, addresses in self._peers.items():
            for ip in addresses:
                with contextlib.suppress(OSError):  # the link is down
                    self._sockets[_family(ip)].sendto(party.encode(node), _socket_address(ip, self.port))
        deadline = time.monotonic() + _INTERVAL
        while (left := deadline - time.monotonic()) > 0:
            for ready in select.select([*self._sockets.values()], [], [], left)[0]:
                with contextlib.suppress(OSError):
                    data, (ip, port, *_) = ready.recvfrom(MAX_MESSAGE)
                    party.receive(data)
                    senders = {node for node, addresses in self._peers.items() if ip in addresses and port == self.port}
                    self._heard.update(dict.fromkeys(senders, time.monotonic()))
                    fits = data.startswith(OFFER) or lockstep.is_signed(data)
                    self.other_key = self.other_key - senders if fits else self.other_key | senders


def hold_ports(config: ClusterConfig, own: Mapping[LinkId, str], held: Collection[LinkId] = ()) -> contextlib.ExitStack:
    """Bind this node's cluster ports, so that no cluster stack can start on this host.

    Return an ExitStack that releases the ports when it is closed. Raises Failed if a port is in use.

    own:  link -> this node's address. An address that this host does not have is skipped, as it is by both stacks.
    held: links whose ports are already bound, and are therefore skipped too.
    """
    with contextlib.ExitStack() as opened:
        for link, ip in own.items():
            if link not in held and resolver.is_local(ip):
                opened.enter_context(_bind(ip, config.transport.links[link].port))
        return opened.pop_all()


def try_ports(config: ClusterConfig, own: Mapping[LinkId, str], stacks: Collection[int]) -> None:
    """Raise Failed if one of this node's cluster ports is in use by anything other than a cluster stack.

    stacks: the process ids of the running cluster stacks.
    """
    sockets = set()
    for pid in stacks:
        for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
            with contextlib.suppress(FileNotFoundError):
                sockets.add(str(descriptor.readlink()))
    tables = [table for table in (Path("/proc/net/udp"), Path("/proc/net/udp6")) if table.exists()]
    rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    theirs = {_parse_address(row[1]) for row in rows if f"socket:[{row[9]}]" in sockets}
    ports = {link: config.transport.links[link].port for link in own}
    held = [
        link for link, ip in own.items() if any((one, ports[link]) in theirs for one in (ip.split("%")[0], *_WILDCARDS))
    ]
    hold_ports(config, own, held).close()


def _parse_address(text: str) -> tuple[str, int]:
    """Parse an address from /proc/net/udp into IP address and port. Its 32-bit words are in host byte order."""
    words, _, port = text.partition(":")
    packed = b"".join(int(words[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(words), 8))
    return str(ipaddress.ip_address(packed)), int(port, 16)


def _socket_address(ip: str, port: int) -> tuple[Any, ...]:
    """Return the argument for `bind` and `sendto`, with the scope of a link-local address. Raises OSError."""
    address, _, scope = ip.partition("%")
    return (
        (address, port, 0, int(scope) if scope.isdecimal() else socket.if_nametoindex(scope)) if scope else (ip, port)
    )


def _family(ip: str) -> int:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET


def _bind(ip: str, port: int) -> socket.socket:
    family = _family(ip)
    made = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
    try:
        if family == socket.AF_INET6:
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        made.bind(_socket_address(ip, port))
    except OSError as error:
        made.close()
        text = f"cannot use UDP port {port}{f' of {ip}' if ip else ''}: {error.strerror}"
        raise Failed(text, f"find the program that uses it with ss -lunp 'sport = :{port}'") from None
    return made
