"""clusterd-firewall: opens the cluster's ports in this host's firewall for the other nodes.

The service gets the cluster's addresses from the daemon, and the kernel notifies it when firewall rules change. If an
administrator reloads the firewall, the service adds its rules again. While a configuration change is unconfirmed, the
ports also stay open for the previous addresses.

On SIGTERM, the service removes its rules, unless systemd is restarting it. If the service is killed, the rules remain
until it starts again.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
import sys
from functools import partial

import click

from clusterd.client import AsyncClient, ClientError, Failed
from clusterd.firewall import host
from clusterd.firewall.packet_filter import Packet
from clusterd.firewall.plan import find_packets
from clusterd.health.problems import FIREWALL_KEY
from clusterd.host import interfaces
from clusterd.host.log import configure_logging
from clusterd.host.service_command import HELP_OPTIONS, invoke, level_option, socket_option, version_option
from clusterd.host.systemd import Notifier
from transport.core import Log

_RECONNECT, _RETRY = 0.2, 1.0
"""Seconds until the next attempt to reach the daemon, and to change the firewall."""
_ATTEMPTS = 3
"""Attempts to remove the rules at the end. One fails if another program changes the rules at the same time."""
_PAUSE, _LONGEST_PAUSE = 0.1, 2.0
"""Limits in seconds for the pause after each reading of the rules, which other programs may change all the time."""


class Follower:
    """Keeps the firewall open for the packets that the cluster uses."""

    def __init__(self, path: str, log: Log) -> None:
        self._client = AsyncClient(path, name="clusterd-firewall")
        self._log = log
        self._firewall = host.HostFirewall()
        self._packets: frozenset[Packet] | None = None  # None until the daemon has answered
        self._changed = asyncio.Event()  # the rules or the packets
        self._moved = asyncio.Event()  # the packets
        self._failed = False  # the last attempt
        self._problem = ""
        self._published = ""

    async def follow_daemon(self) -> None:
        """Fetch the cluster's addresses from the daemon whenever they may have changed. Never returns."""
        while True:
            connected = False
            with contextlib.suppress(ClientError):
                async for event in self._client.events(past=1):
                    if not connected:
                        connected, self._published = True, ""  # a new daemon has no status values
                        self._changed.set()
                    elif event["type"] not in ("config", "link"):
                        continue
                    await self._read_packets()
            await asyncio.sleep(_RECONNECT)

    async def _read_packets(self) -> None:
        cluster = (await self._client.status())["cluster"]
        names = {one.ip: one.interface for one in interfaces.list_addresses()}
        packets = find_packets((await self._client.links())["links"], names)
        if not cluster["firewall"] or cluster["removed"]:
            packets = frozenset()
        elif cluster["trial"] and self._packets:
            packets |= self._packets  # the change may be rolled back
        if packets != self._packets:
            self._packets = packets
            self._changed.set()
            self._moved.set()

    async def follow_rules(self) -> None:
        """Update the firewall whenever its rules or the cluster's addresses change. Never returns."""
        loop = asyncio.get_running_loop()
        while True:
            await self._changed.wait()
            self._changed.clear()
            began = loop.time()
            if self._packets is not None:
                self._adapt(self._packets)
                await self._publish()
            pause = min(max(_PAUSE, 10 * (loop.time() - began)), _LONGEST_PAUSE)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._moved.wait(), pause)
            self._moved.clear()

    def on_rules_changed(self, kernel: socket.socket) -> None:
        """Trigger a firewall update after the kernel has reported a rule change (see `watch_rules`)."""
        host.drain(kernel)
        self._changed.set()

    def _adapt(self, packets: frozenset[Packet]) -> None:
        try:
            obstacles, failed = self._firewall.adapt(packets), False
        except Failed as error:
            obstacles, failed = [error.message], True
            asyncio.get_running_loop().call_later(_RETRY, self._changed.set)
        if self._failed or not failed:  # the first failure may be due to a change at the same time
            problem = obstacles[0] if obstacles else ""
            if problem and problem != self._problem:
                self._log.warning(f"firewall: {problem}")
            self._problem = problem
        self._failed = failed

    async def _publish(self) -> None:
        """Send the current firewall problem, if it has changed, to the daemon for `clusterctl status`."""
        if self._problem != self._published:
            try:
                await self._client.set_value(FIREWALL_KEY, self._problem.encode())
                self._published = self._problem
            except ClientError:
                asyncio.get_running_loop().call_later(_RETRY, self._changed.set)

    async def close_ports(self) -> None:
        """Remove all of clusterd's firewall rules, and clear the problem that was reported to the daemon."""
        for _ in range(_ATTEMPTS):
            try:
                self._firewall.adapt(frozenset())
                break
            except Failed as error:
                reason = error.message
        else:
            self._log.error(f"firewall: the cluster's ports stay open: {reason}")
        self._problem = ""
        await self._publish()


async def serve(path: str, kernel: socket.socket, log: Log) -> int:
    """Run the firewall service until the process receives a signal. Return the exit code.

    kernel: the socket on which the kernel reports rule changes (see `watch_rules`).
    """
    loop, stop, notify = asyncio.get_running_loop(), asyncio.Event(), Notifier()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    follower = Follower(path, log)
    loop.add_reader(kernel, follower.on_rules_changed, kernel)
    tasks = [loop.create_task(each) for each in (follower.follow_daemon(), follower.follow_rules())]
    stopping = loop.create_task(stop.wait())
    notify.ready("following clusterd")
    await asyncio.wait([*tasks, stopping], return_when=asyncio.FIRST_COMPLETED)
    for task in tasks:
        if task.done():
            log.error(f"cannot follow the firewall: {task.exception()}", exc_info=task.exception())
            return 1
        task.cancel()
    notify.stopping("stopping")
    if not host.is_restarting("clusterd-firewall.service"):
        await follower.close_ports()
    return 0


@click.command("clusterd-firewall", context_settings=HELP_OPTIONS)
@socket_option
@level_option
@version_option()
def command(socket_path: str, log_level: str) -> int:
    """Open the cluster's UDP ports in this host's firewall for the addresses of the other nodes. Supports nftables,
    iptables-nft, ufw and firewalld. The process runs in the foreground; on SIGTERM, it closes the ports and exits.

    To keep all nodes from changing their firewalls, run: clusterctl config set system.firewall no
    """
    log = configure_logging(log_level)
    try:
        kernel = host.watch_rules()
    except OSError as error:  # another user, a container without rights, or a kernel without nftables
        log.error(f"cannot access this host's firewall: {error.strerror}")
        return 2
    with kernel:
        return asyncio.run(serve(socket_path, kernel, log))


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
