"""Measures network paths using a running node's own sockets.

It can measure the paths to all other nodes, and the paths to and from hosts outside the cluster.

A node answers a probe only if the probe is signed with a secret that the node has already received. For each check,
this node therefore sends a new secret to the other nodes over encrypted sessions (clusterd/netcheck/messages.py).
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from clusterd.control.responses.network import ProbeHeard, ProbeRow, ProbeTarget
from clusterd.host import interfaces
from clusterd.netcheck.messages import MAX_SECONDS, SECRET, ListenRequest, ProbeCounts, decode
from clusterd.netcheck.probing import MAX_PARALLEL, Probing, encode_heard, encode_result
from clusterd.server.handlers.context import HandlerContext
from transport.errors import BadArgument, QueueFull, Refused, WireError
from transport.events import PeerMessage, ProbeReceived
from transport.ids import MAX_LINKS, LinkId, NodeId
from transport.link.events import Address
from transport.link.reasons import PathCode
from transport.link.status import PathRow
from transport.probe.prober import PathMeasurement, ProbePath

_PAUSES = (0.02, 0.05, 0.1, 0.2, 0.4)
"""Seconds to wait after each attempt to send a request. The sum is enough for three round trips on a slow network."""
_SIZES = 3.0  # additional seconds that measuring a path may take


@dataclass(slots=True)
class _Check:
    """A network check in progress.

    heard: for each node that has received the secret, the number of probes that it has received on each link.
    """

    heard: dict[NodeId, tuple[int, ...]] = field(default_factory=dict)


class NetworkMeasurements:
    """Measures networks for local clients. Cancelling a call stops its measurement."""

    def __init__(self, context: HandlerContext) -> None:
        self.probing = Probing(context.loop, self._send, self._set_probed)
        self._host = context.host
        self._loop = context.loop
        self._node = context.node
        self._driver = context.driver
        self._checks: dict[bytes, _Check] = {}

    # -- operations ------------------------------------------------------------------------------------------

    async def measure_nodes(self, seconds: float) -> list[ProbeRow]:
        """Measure the paths from this node to every other node on every link.

        seconds: how long to measure each path.
        """
        node, config, resolve = self._node, self._node.active_config.config.transport, self._node.active_config.resolve
        mtus = await self._mtus()
        ways = {
            (peer, link): ProbePath(listed.name, link, resolve.get((peer, link), (text, 0)), mtus[link])
            for peer, listed in sorted(config.nodes.items())
            for link, text in sorted(listed.addresses.items())
            if peer != node.me and link in mtus
        }
        secret, check = os.urandom(SECRET), _Check()
        self._checks[secret] = check
        lasts = round((seconds + _SIZES) * -(-len(ways) // MAX_PARALLEL)) + 10
        try:
            await self._announce(secret, {peer for peer, _ in ways}, min(MAX_SECONDS, lasts))
            ready = set(check.heard)
            asked = [key for key in ways if key[0] in ready and key in resolve]
            measured = dict(
                zip(asked, await self.probing.probe([ways[key] for key in asked], secret, seconds), strict=True)
            )
            silent = {peer for (peer, _), found in measured.items() if not found.answered}
            for peer in silent:
                del check.heard[peer]  # makes `_announce` request the final counts
            await self._announce(secret, silent, 1)
        finally:
            del self._checks[secret]
        paths = {(row.peer, row.link): row for row in node.endpoint.links.path_rows()}
        rows = []
        for (peer, link), way in ways.items():
            row = encode_result(way, resolve.get((node.me, link)), measured.get((peer, link), PathMeasurement(0, 0)))
            if (peer, link) not in resolve:
                row["state"], row["reason"] = "unmeasured", f"{way.address[0]} does not resolve to an address"
            elif peer not in ready:
                self._explain_missing_secret(row, peer, paths.get((peer, link)))
            elif not row["answered"] and peer in check.heard:
                _explain_silence(row, check.heard[peer][link])
            rows.append(row)
        return rows

    async def measure_hosts(self, targets: Sequence[ProbeTarget], secret: bytes, seconds: float) -> list[ProbeRow]:
        """Measure the paths from this node to other hosts, whether or not they are members.

        secret: signs the probes; the hosts must answer probes signed with it.
        Returns one row for each target, in the same order. Raises BadArgument for a link that this node does not have.
        """
        mtus = await self._mtus()
        for target in targets:
            if target["link"] not in mtus:
                raise BadArgument(f"this node has no link {target['link']}, only {', '.join(map(str, mtus))}")
        ways = [
            ProbePath(target["name"], target["link"], (target["address"], target["port"]), mtus[target["link"]])
            for target in targets
        ]
        found = await self.probing.probe(ways, secret, seconds)
        resolve, me = self._node.active_config.resolve, self._node.me
        return [encode_result(way, resolve.get((me, way.link)), each) for way, each in zip(ways, found, strict=True)]

    async def listen(self, secret: bytes, seconds: float, once: bool) -> list[ProbeHeard]:
        """Answer probes that are signed with this secret. Return the paths on which probes have arrived.

        seconds: how long to answer probes.
        once:    if True, stop as soon as the first network check has ended.
        Raises QueueFull.
        """
        self._require_network()
        return [encode_heard(heard) for heard in await self.probing.listen(secret, seconds, once)]

    def ports(self) -> dict[LinkId, Address]:
        """Return the addresses on which this node receives datagrams, by link. Empty in local mode."""
        resolve = {} if self._host.local else self._node.active_config.resolve
        return {link: address for (node, link), address in resolve.items() if node == self._node.me}

    # -- events of the node ----------------------------------------------------------------------------------

    def on_datagram(self, event: ProbeReceived) -> None:
        if not self.probing.receive_datagram(event.link, event.source, event.data, event.at):
            self._node.endpoint.security.dropped.not_authentic += 1

    def on_peer_message(self, event: PeerMessage) -> None:
        """Handle a network check message from a member.

        The message either asks this node to answer probes, or reports how many probes the member has received.
        """
        try:
            message = decode(event.payload)
        except WireError:
            self._node.endpoint.security.dropped.malformed += 1
            return
        if isinstance(message, ProbeCounts):
            check = self._checks.get(message.secret)
            if check is not None:
                check.heard[event.sender] = message.counts
            return
        try:
            runs = self.probing.start_listening(message.secret, message.seconds).runs.values()
        except QueueFull:
            return  # the member will repeat its request
        counts = [sum(run.received for run in runs if run.link == link) for link in range(MAX_LINKS)]
        self._send_to_peer(event.sender, ProbeCounts(message.secret, tuple(counts)).encode())

    def _set_probed(self, wanted: bool) -> None:
        self._node.endpoint.accepts_probes = wanted

    def _send(self, link: LinkId, address: Address, run: list[bytes]) -> None:
        self._host.send_probes(link, address, run)

    def _require_network(self) -> None:
        if self._host.local:
            raise Refused("this node runs in local mode and has no network")

    async def _mtus(self) -> dict[LinkId, int]:
        """Return the MTU to test on each link: the local interface's MTU, but at most the configured limit."""
        self._require_network()
        try:
            held = await self._loop.run_in_executor(None, interfaces.list_addresses)
        except OSError:  # netlink is unavailable, for example in a sandbox: use the configured limit
            held = []
        cap = self._node.active_config.config.transport.mtu_cap
        found = {link: interfaces.find_address(address[0], held) for link, address in sorted(self.ports().items())}
        return {link: min(cap, holder.mtu) if holder is not None else cap for link, holder in found.items()}

    async def _announce(self, secret: bytes, peers: Iterable[NodeId], seconds: int) -> None:
        """Send these nodes a request to answer probes and to report how many they have received.

        Returns when all nodes have replied, or after the last attempt.
        """
        check, message = self._checks[secret], ListenRequest(secret, seconds).encode()
        for pause in _PAUSES:
            missing = set(peers) - check.heard.keys()
            if not missing:
                return
            for peer in sorted(missing):
                self._send_to_peer(peer, message)
            await asyncio.sleep(pause)

    def _send_to_peer(self, peer: NodeId, message: bytes) -> None:
        self._driver.call_core(self._node.endpoint.send_to_peer, peer, message)

    def _explain_missing_secret(self, row: ProbeRow, peer: NodeId, path: PathRow | None) -> None:
        """Set `state` and `reason` in the result row of a node that has not received the probe secret."""
        if peer in self._node.endpoint.links.reachable():
            row["state"] = "unmeasured"
            row["reason"] = "the node did not answer the request to measure the path"
            row["too_old"] = True
        else:
            reason = (path.reason if path is not None else None) or "no answer"
            refused = path is not None and path.code is PathCode.REFUSED
            row["state"], row["reason"] = "refused" if refused else "silent", reason


def _explain_silence(row: ProbeRow, heard: int) -> None:
    """Add the reason to the result row of a path on which no probe was answered.

    heard: the number of probes that the other node received on this path.
    """
    if heard:
        row["loss_there"], row["loss_back"] = max(0.0, 1 - heard / row["sent"]), 1.0
        row["reason"] = "the node receives probes, but its replies are lost"
    elif row["state"] == "silent":
        row["loss_there"], row["reason"] = 1.0, "the node receives no probes"
