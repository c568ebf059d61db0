"""Copies disks from one QEMU to another: the target exports them over NBD, and the source mirrors into the exports.

A mirror works in the background, so a slow or broken network never delays the guest. Source: QEMU's
docs/interop/live-block-operations.rst.
"""

from __future__ import annotations

import asyncio
import select
import socket
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any, NoReturn

from clusterd.client import Failed
from clusterd.text import format_size
from guests.cluster.calls import Call
from guests.qemu.instance import Instance
from guests.qemu.monitor import TIMEOUT, QemuGone, QemuRefused
from guests.service import channels
from guests.service.activity import Activity
from guests.service.channels import CONNECTION_TIMEOUT, TLS
from guests.service.offer import Offer

TEMPORARY = "tmp-"
"""The prefix of the block nodes that exist only during a transfer."""
_STALL_TIMEOUT = 60.0  # seconds for which a job may make no progress, for example because the target's QEMU hangs
_ZEROING_TIMEOUT = 6 * 3600.0  # the same limit while a new job fills the target with zeros, without progress


class _Nodes(dict[str, dict[str, Any]]):
    def __missing__(self, name: str) -> NoReturn:
        raise QemuGone(f"QEMU denies that it has the disk {name}")


async def read_nodes(instance: Instance) -> dict[str, dict[str, Any]]:
    """Return node name -> details, for each of QEMU's block nodes.

    Looking up an unknown name in the result raises QemuGone instead of KeyError.
    """
    nodes = await instance.execute("query-named-block-nodes", {"flat": True})
    return _Nodes({node["node-name"]: node for node in nodes})


async def read_sizes(instance: Instance, keys: Collection[str]) -> dict[str, int]:
    """Return each disk's size, as recorded when QEMU started.

    QEMU itself is queried only if no sizes were recorded. A compromised QEMU could report false sizes, and so make the
    target node create huge disks.
    """
    if instance.sizes:
        return {key: instance.sizes[key] for key in keys}
    nodes = await read_nodes(instance)  # version 0.3.0 has started it
    return {key: nodes[key]["image"]["virtual-size"] for key in keys}


async def export_disks(instance: Instance, keys: Collection[str], address: str, offer: Offer) -> int:
    """Export these disks over NBD for writing by the source's QEMU. Return the TCP port."""
    with channels.listen(address, offer.address, offer.ports) as listener:
        await instance.execute("getfd", {"fdname": "nbd"}, descriptor=listener.fileno())
        port: int = listener.getsockname()[1]
    await instance.execute("nbd-server-start", {"addr": {"type": "fd", "data": {"str": "nbd"}}, "tls-creds": TLS})
    for key in keys:
        await instance.execute(
            "block-export-add", {"type": "nbd", "id": f"e-{key}", "node-name": key, "writable": True}
        )
    return port


async def clean_up(instance: Instance) -> None:
    """Remove everything that a transfer has added to QEMU: block jobs, block nodes, file descriptors and the TLS key.

    Raises QemuGone if QEMU has exited or hangs.
    """
    instance.key_file.unlink(missing_ok=True)
    deadline = time.monotonic() + TIMEOUT
    while jobs := await instance.execute("query-jobs"):
        if time.monotonic() > deadline:
            raise QemuGone(f"QEMU has not ended its jobs within {TIMEOUT:g} s")
        for job in jobs:
            await instance.attempt("job-dismiss" if job["status"] == "concluded" else "job-cancel", {"id": job["id"]})
        await instance.wait_change(0.01)
    await instance.attempt("nbd-server-stop")
    for name in await read_nodes(instance):
        if name.startswith(TEMPORARY):
            await instance.attempt("blockdev-del", {"node-name": name})
    for fdset in await instance.execute("query-fdsets"):
        if any(one.get("opaque") == TEMPORARY for one in fdset["fds"]):
            await instance.attempt("remove-fd", {"fdset-id": fdset["fdset-id"]})
    for name in ("memory", "nbd"):  # connections that QEMU has not used yet
        await instance.attempt("closefd", {"fdname": name})
    await instance.attempt("object-del", {"id": TLS})


class Sender:
    """The sending side of a transfer to another node.

    target:   the call to the target node's service.
    reserved: the bound sockets whose ports were announced to the target.
    limit:    KiB per second for all disks together, or 0 for no limit.
    """

    def __init__(
        self, instance: Instance, activity: Activity, target: Call, reserved: list[socket.socket], limit: int
    ) -> None:
        self.instance, self.activity, self.target = instance, activity, target
        self._reserved = list(reserved)
        self._limit = limit
        self._connections: list[socket.socket] = []

    def check(self) -> None:
        """Raise ClientError if the transfer should end: the target has failed, or the operation was aborted."""
        self.activity.check()
        if self.target.finished or self.target.lost:
            while self.target.poll():  # raises the target's error
                pass
            raise Failed(f"{self.target.name} has ended the transfer")
        failures = select.poll()  # QEMU would notice only at its next write
        for connection in self._connections:
            failures.register(connection, 0)
        if failures.poll(0):
            raise Failed(f"the connection to {self.activity.peer} has failed")

    async def pass_connection(self, name: str, address: str, port: int, key: bytes | None = None) -> None:
        """Connect to the target node, and pass the socket to QEMU as the descriptor `name`."""
        await channels.connect(connection := self._reserved.pop(), address, port, key)
        self._connections.append(connection)
        await self.instance.execute("getfd", {"fdname": name}, descriptor=connection.fileno())

    async def attach(self, keys: Collection[str], address: str, port: int) -> None:
        """Connect QEMU to the target node's NBD export of each disk in `keys`."""
        for key in keys:
            await self.pass_connection("nbd", address, port)
            options = {
                "driver": "nbd",
                "node-name": _remote_node(key),
                "export": key,
                "tls-creds": TLS,
                "discard": "unmap",
            }
            # The guest is paused during the handshake, so a target that hangs must not delay it.
            timer = asyncio.get_running_loop().call_later(CONNECTION_TIMEOUT, self.disconnect)
            try:
                await self.instance.execute("blockdev-add", {**options, "server": {"type": "fd", "str": "nbd"}})
            except QemuRefused as error:
                raise Failed(f"cannot open {key} on {self.activity.peer}: {error.message}") from None
            finally:
                timer.cancel()

    async def mirror(self, sources: Mapping[str, str], sync: str = "full") -> int:
        """Mirror the disks to the target's NBD exports, and wait until they are in sync. Return the bytes copied.

        sources: disk key (which also names the export) -> the block node to copy.
        sync:    QEMU's sync mode. `top` copies only the block node's own data, excluding its backing node.
        """
        speed = (self._limit << 10) // max(1, len(sources))
        for key, node in sources.items():
            job = {"job-id": key, "device": node, "target": _remote_node(key), "auto-dismiss": False}
            await self.instance.execute("blockdev-mirror", {**job, "sync": sync, "speed": speed})
        return await self.wait_for_jobs("ready")

    async def finish_mirrors(self, timeout: float | None = None) -> None:
        """Copy the remaining blocks, wait until the target has written them, and end the mirror jobs.

        timeout: the maximum time to wait, in seconds.
        """
        for job in await self.read_jobs():
            await self.instance.execute("block-job-set-speed", {"device": job["id"], "speed": 0})
            await self.instance.execute("block-job-cancel", {"device": job["id"]})  # a ready mirror completes first
        try:
            await asyncio.wait_for(self.wait_for_jobs("concluded"), timeout)
        except TimeoutError:
            raise Failed(f"{self.activity.peer} has not written the last blocks within {timeout:g} s") from None

    async def read_jobs(self) -> list[dict[str, Any]]:
        """Return QEMU's jobs. Raises Failed if one of them has failed."""
        jobs: list[dict[str, Any]] = await self.instance.execute("query-jobs")
        for job in jobs:
            if "error" in job:
                raise Failed(f"copying {job['id']} to {self.activity.peer} failed: {job['error']}")
        return jobs

    async def wait_for_jobs(self, status: str) -> int:
        """Wait until all block jobs have reached `status`, and return their combined size in bytes.

        If `status` is `concluded`, also dismiss the jobs.
        """
        loop = asyncio.get_running_loop()
        seen, seen_at = -1, loop.time()
        while True:
            jobs = await self.read_jobs()
            self.check()
            done, total = (sum(int(job[f"{name}-progress"]) for job in jobs) for name in ("current", "total"))
            if all(job["status"] == status for job in jobs):
                break
            if done != seen:
                seen, seen_at = done, loop.time()
            elif loop.time() > seen_at + (limit := _STALL_TIMEOUT if done else _ZEROING_TIMEOUT):
                raise Failed(f"copying to {self.activity.peer} has made no progress for {limit:g} s")
            await self.activity.progress(
                f"disks: {f'{format_size(done)} of {format_size(total)}' if total else 'preparing'}"
            )
            await self.instance.wait_change()
        for job in jobs if status == "concluded" else ():
            await self.instance.execute("job-dismiss", {"id": job["id"]})
        return total

    def disconnect(self) -> None:
        """Shut the connections down, so that QEMU no longer waits for the target."""
        while self._connections:
            with self._connections.pop() as connection, suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    async def close(self) -> None:
        """End the transfer, whether or not it is complete."""
        self.disconnect()
        with suppress(QemuGone):
            await clean_up(self.instance)


def _remote_node(key: str) -> str:
    return f"{TEMPORARY}far-{key}"
