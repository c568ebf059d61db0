"""The service `cfg`: addresses and links of the nodes, reloading the configuration, and stopping nodes.

Sources: corosync's cfg.c and ipc_cfg.h.
"""

from __future__ import annotations

import asyncio
import ipaddress
import struct
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

from clusterd.compat.corosync.cmap.service import Cmap
from clusterd.compat.corosync.cmap.values import Kind
from clusterd.compat.corosync.session import CorosyncSession, Request, error_of
from clusterd.compat.corosync.shutdown import TIMEOUT, Shutdown
from clusterd.compat.ipc.messages import CsError, response
from clusterd.compat.listener import config_copy
from clusterd.compat.service import Client, Credentials
from clusterd.config.defaults import CONFIG_FILE
from clusterd.control.errors import ConfigRefused
from transport.errors import ClusterError
from transport.ids import MAX_LINKS, LinkId, NodeId

if TYPE_CHECKING:
    from clusterd.compat.programs import CompatServices

MAX_MESSAGE = 65536
_MAX_INTERFACES = 16  # entries in the status of the links
_FAMILIES = {4: 2, 6: 10}  # IP version -> address family
_LOOPBACK_MTU = 65535
_ONWIRE = (0, 1, 1)
"""The lowest, highest and current version of knet's format. clusterd has its own, so these are the usual numbers."""
_LINK = struct.Struct("=BBB x I 256s 256s")  # enabled, connected, dynconnected, MTU, own address, the node's address
_NODE = struct.Struct("=iI6B2x")  # version, node, reachable, remote, external, three numbers of the format
_ENABLED, _CONNECTED = 1, 2


class Cfg:
    """Implements corosync's `cfg` service: link status, configuration reloads and stopping nodes."""

    name = "cfg"
    max_message = MAX_MESSAGE

    def __init__(self, programs: CompatServices) -> None:
        self.programs = programs
        self.node = programs.node
        self.shutdown = Shutdown(lambda text: self.stop(self.node.me, text))

    def check_access(self, credentials: Credentials) -> int:
        return self.programs.check_access(credentials)

    def connect(self, client: Client) -> CfgSession:
        return CfgSession(self, client)

    def stop(self, node: NodeId, reason: str) -> CsError:
        """Make a member leave the cluster cleanly and stop its daemon."""
        try:
            self.programs.handlers.admin.stop_node(node, reason)
        except ClusterError as error:
            self.programs.log.warning(f"compat: cannot stop node {node} for {reason}: {error}")
            return error_of(error)
        return CsError.OK

    def shutdown_timeout(self) -> float:
        """Return how many seconds a shutdown waits for the programs' answers.

        The value comes from the cmap key `cfg.shutdown_timeout`. As in corosync, the key is ignored unless it is a u32.
        """
        cmap = self.programs.services.get("cmap")
        value = cmap.settings.keys.get("cfg.shutdown_timeout") if isinstance(cmap, Cmap) else None
        if value is None or value.kind is not Kind.UINT32:
            return TIMEOUT
        milliseconds: int = struct.unpack("=I", value.data)[0]
        return milliseconds / 1000

    def addresses(self, node: NodeId) -> dict[LinkId, str]:
        """Return the IP address of a node on each link."""
        resolve = self.node.active_config.resolve
        return {link: address for (owner, link), (address, _) in sorted(resolve.items()) if owner == node}

    def links(self, node: NodeId) -> dict[LinkId, tuple[int, int]]:
        """Return the state bits and the MTU of each link from this node to `node`."""
        return {
            row.link: ((row.state != "disabled") * _ENABLED | (row.state == "up") * _CONNECTED, row.mtu)
            for row in self.node.endpoint.links.path_rows()
            if row.peer == node
        }


class CfgSession(CorosyncSession):
    """A connected program."""

    def __init__(self, service: Cfg, client: Client) -> None:
        super().__init__(client, service.programs.may_control(client.credentials))
        self._service = service

    def close(self) -> None:
        super().close()
        self._service.shutdown.remove(self.client)

    def _ring_status(self, message: bytes) -> bytes:
        """Return the name and status string of each link.

        The string has one character per node: `n` for this node, otherwise a digit with the state bits (3 means up).
        """
        node = self._service.node
        names, states = [], []
        paths = {peer: self._service.links(peer) for peer in sorted(node.active_config.config.transport.nodes)}
        for link, address in list(self._service.addresses(node.me).items())[:_MAX_INTERFACES]:
            names.append(f"{link} {address}".encode())
            states.append(
                "".join("n" if peer == node.me else str(links.get(link, (0, 0))[0]) for peer, links in paths.items())
            )
        table = b"".join(name.ljust(128, b"\0") for name in names).ljust(_MAX_INTERFACES * 128, b"\0")
        table += b"".join(state.encode().ljust(512, b"\0") for state in states).ljust(_MAX_INTERFACES * 512, b"\0")
        return response(0, body=struct.pack("=I4x", len(names)) + table)

    def _enable_ring(self, message: bytes) -> bytes:
        return response(1, CsError.NOT_SUPPORTED)

    def _kill_node(self, message: bytes) -> bytes:
        """Stop a member's daemon.

        The request contains the node id (u32 at offset 16), the reason's length (u16 at 24) and its text (at 26).
        """
        number, length = struct.unpack_from("=I4xH", message, 16)
        configuration = self._service.node.configuration
        if configuration is None or number not in configuration.members:
            return response(8, CsError.NOT_EXIST)
        reason = message[26 : 26 + min(length, 256)].partition(b"\0")[0].decode(errors="replace")
        error = self._service.stop(number, f"{self.client.name}: {reason}")
        if error is CsError.OK:
            self._service.programs.record_change(self.client, f"stopped node {number}")
        return response(8, error)

    def _try_shutdown(self, message: bytes) -> bytes | Coroutine[Any, Any, bytes]:
        """Handle a request to shut down this node. The request contains flags (u32 at offset 16)."""
        flags: int = struct.unpack_from("=I", message, 16)[0]
        found = self._service.shutdown.request(self.client, flags, self._service.shutdown_timeout())
        return response(9, found) if isinstance(found, CsError) else self._await_shutdown(found)

    async def _await_shutdown(self, outcome: Coroutine[Any, Any, CsError]) -> bytes:
        return response(9, await outcome)

    def _reply_to_shutdown(self, message: bytes) -> bytes:
        """Record whether a program agrees to a shutdown. Its answer is a u32 at offset 16, where 1 means yes."""
        agrees = struct.unpack_from("=I", message, 16)[0] != 0
        return response(13, self._service.shutdown.answer(self.client, agrees))

    def _node_addresses(self, message: bytes) -> bytes:
        """Return a node's IP addresses. The request contains the node id (u32 at offset 16), or 0 for this node."""
        node: int = struct.unpack_from("=I", message, 16)[0] or self._service.node.me
        addresses = [ipaddress.ip_address(text) for text in self._service.addresses(node).values()]
        if not addresses:
            return response(11, CsError.NOT_EXIST, bytes(8))
        head = struct.pack("=II", _FAMILIES[addresses[0].version], len(addresses))
        return response(11, body=head + b"".join(address.packed.ljust(16, b"\0") for address in addresses))

    def _local_node(self, message: bytes) -> bytes:
        return response(12, body=struct.pack("=I4x", self._service.node.me))

    async def _reload(self, message: bytes) -> bytes:
        """Reload the configuration, as `clusterctl config reload` does.

        Fail if someone has edited /etc/corosync/corosync.conf, which is only a copy for corosync's tools.
        """
        programs, config = self._service.programs, self._service.node.active_config.config
        if await asyncio.to_thread(config_copy.is_edited, config_copy.FILE, config.text, config.config_version):
            text = f"{config_copy.FILE} was edited, but has no effect: edit {CONFIG_FILE} instead"
            text += ", or run `clusterctl join ADDR` on a host that is to be added"
            programs.log.error(f"config: reload for {self.client.name} failed: {text}")
            return response(14, CsError.INVALID_PARAM)
        try:
            await programs.handlers.admin.reload()
        except ClusterError as error:
            for line in (error.problems if isinstance(error, ConfigRefused) else ()) or (str(error),):
                programs.log.error(f"config: reload for {self.client.name} failed: {line}")
            return response(14, error_of(error))
        programs.record_change(self.client, "reloaded the configuration")
        return response(14)

    def _reopen_logs(self, message: bytes) -> bytes:
        """Do nothing, because clusterd writes to the journal."""
        return response(15)

    def _node_status(self, message: bytes) -> bytes:
        """Return the state of the links to a node.

        The request contains the node id (u32 at offset 16) and the desired version of the response (u32 at 24).
        """
        number, version = struct.unpack_from("=I4xI", message, 16)
        node = self._service.node
        if number not in node.active_config.config.transport.nodes:
            return response(16, CsError.FAILED_OPERATION, bytes(8))
        if version != 1:
            return response(16, CsError.NOT_SUPPORTED, bytes(8))
        here, there = self._service.addresses(node.me), self._service.addresses(number)
        links = {0: (_ENABLED | _CONNECTED, _LOOPBACK_MTU)} if number == node.me else self._service.links(number)
        table = b""
        for link in range(MAX_LINKS):
            state, mtu = links.get(link, (0, 0))
            own, other = (ends.get(link, "").encode() if link in links else b"" for ends in (here, there))
            table += _LINK.pack(state & _ENABLED, state & _CONNECTED != 0, 0, mtu, own, other)
        reachable = any(state & _CONNECTED for state, _ in links.values())
        return response(16, body=_NODE.pack(1, number, reachable, 0, 0, *_ONWIRE) + table)

    def _start_tracking(self, message: bytes) -> bytes:
        self._service.shutdown.add(self.client)
        return response(2)

    def _stop_tracking(self, message: bytes) -> bytes:
        self._service.shutdown.remove(self.client)
        return response(3)

    requests = {
        0: Request(16, _ring_status, public=True),
        1: Request(16, _enable_ring, reply=1),
        2: Request(26, _kill_node, reply=8),
        3: Request(20, _try_shutdown, reply=9),
        4: Request(20, _reply_to_shutdown, reply=13),
        5: Request(20, _node_addresses, public=True),
        6: Request(16, _local_node, public=True),
        7: Request(16, _reload, reply=14),
        8: Request(16, _reopen_logs, reply=15),
        9: Request(28, _node_status, public=True),
        10: Request(17, _start_tracking, reply=2),
        11: Request(16, _stop_tracking, reply=3),
    }
