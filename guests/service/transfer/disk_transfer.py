"""Copies disks from one QEMU to another: the target exports them over NBD, and the source mirrors into the exports.

A mirror works in the background, so a slow or broken network never delays the guest. Source: QEMU's
docs/interop/live-block-operations.rst.
"""

from __future__ import annotations

import asyncio
import select
import socket
import sys
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any, NoReturn

from clusterd.client import Failed
from clusterd.control import sockets
from clusterd.text import format_size
from guests.cluster.calls import Call
from guests.qemu.instance import Instance
from guests.qemu.monitor import TIMEOUT, QemuGone, QemuRefused
from guests.service.activity import Activity
from guests.service.transfer import connections
from guests.service.transfer.connections import CONNECTION_TIMEOUT, TLS
from guests.service.transfer.offer import Offer
from guests.service.transfer.throttling import Pacer, restore_speed

TEMPORARY = "tmp-"
"""The prefix of the block nodes that exist only during a transfer."""
_STALL_TIMEOUT = 60.0  # seconds for which a job may make no progress, for example because the target's QEMU hangs
_ZEROING_TIMEOUT = 6 * 3600.0  # the same limit while a new job fills the target with zeros, without progress
_BYTES_ACKED = slice(120, 128)  # the position of tcpi_bytes_acked in the kernel's `struct tcp_info`


class _Nodes(dict[str, dict[str, Any]]):
    def __missing__(self, name: str) -> NoReturn:
        raise QemuGone(f"QEMU does not report the disk {name}")


async def read_nodes(instance: Instance) -> dict[str, dict[str, Any]]:
    """Return node name -> details, for each of QEMU's block nodes.

    Looking up an unknown name in the result raises QemuGone instead of KeyError.
    """
    nodes = await instance.execute("query-named-block-nodes", {"flat": True})
    return _Nodes({node["node-name"]: node for node in nodes})


def read_sizes(instance: Instance, keys: Collection[str]) -> dict[str, int]:
    """Return each disk's size, as recorded when QEMU started.

    QEMU itself is not queried. If compromised, it could report false sizes, and make the target create huge disks.
    """
    return {key: instance.sizes[key] for key in keys}


async def export_disks(instance: Instance, keys: Collection[str], address: str, offer: Offer) -> int:
    """Export these disks over NBD for writing by the source's QEMU. Return the TCP port."""
    with connections.listen(address, offer.address, offer.ports) as listener:
        await start_exports(instance, keys, listener, encrypted=True)
        return int(listener.getsockname()[1])


async def start_exports(instance: Instance, keys: Collection[str], listener: socket.socket, *, encrypted: bool) -> None:
    """Start QEMU's NBD server on `listener`, with a writable export for each disk in `keys`."""
    await instance.execute("getfd", {"fdname": "nbd"}, descriptor=listener.fileno())
    server: dict[str, Any] = {"addr": {"type": "fd", "data": {"str": "nbd"}}}
    if encrypted:
        server["tls-creds"] = TLS
    await instance.execute("nbd-server-start", server)

    for key in keys:
        export = {"type": "nbd", "id": f"e-{key}", "node-name": key, "writable": True}
        await instance.execute("block-export-add", export)


async def clean_up(instance: Instance) -> None:
    """Remove everything that a transfer has added to QEMU: block jobs, nodes, bitmaps, descriptors and the TLS key.

    Raises QemuGone if QEMU has exited or hangs.
    """
    instance.key_file.unlink(missing_ok=True)
    await _cancel_jobs(instance)
    await restore_speed(instance)
    await instance.attempt("nbd-server-stop")
    await _remove_temporary_nodes(instance)
    await _close_descriptors(instance)
    await instance.attempt("object-del", {"id": TLS})


async def _cancel_jobs(instance: Instance) -> None:
    """Cancel all of QEMU's jobs, and wait until they are gone."""
    deadline = time.monotonic() + TIMEOUT
    while jobs := await instance.execute("query-jobs"):
        if time.monotonic() > deadline:
            raise QemuGone(f"QEMU has not finished its jobs within {TIMEOUT:g} s")
        for job in jobs:
            command = "job-dismiss" if job["status"] == "concluded" else "job-cancel"
            await instance.attempt(command, {"id": job["id"]})
        await instance.wait_change(0.01)


async def _remove_temporary_nodes(instance: Instance) -> None:
    """Remove the block nodes and the dirty bitmaps whose names start with TEMPORARY."""
    nodes = await read_nodes(instance)
    for node_name, node in nodes.items():
        for bitmap in node.get("dirty-bitmaps", ()):
            bitmap_name = bitmap.get("name", "")
            if bitmap_name.startswith(TEMPORARY):
                await instance.attempt("block-dirty-bitmap-remove", {"node": node_name, "name": bitmap_name})
        if node_name.startswith(TEMPORARY):
            await instance.attempt("blockdev-del", {"node-name": node_name})


async def _close_descriptors(instance: Instance) -> None:
    """Close QEMU's descriptors of temporary images, and of connections that it has not used yet."""
    for fdset in await instance.execute("query-fdsets"):
        if any(descriptor.get("opaque") == TEMPORARY for descriptor in fdset["fds"]):
            await instance.attempt("remove-fd", {"fdset-id": fdset["fdset-id"]})
    for name in ("memory", "nbd"):
        await instance.attempt("closefd", {"fdname": name})


class Sender:
    """The sending side of a transfer.

    target:   the call to the target node's service; None for a copy on this node.
    reserved: the bound sockets whose ports were announced to the target.
    limit:    KiB per second for all disks together, or 0 for no limit.
    """

    def __init__(
        self,
        instance: Instance,
        activity: Activity,
        target: Call | None = None,
        reserved: Collection[socket.socket] = (),
        limit: int = 0,
    ) -> None:
        self.instance = instance
        self.activity = activity
        self._target = target
        self._where = activity.peer if target else "the storage"  # the destination, for messages
        self._reserved = list(reserved)
        self._limit = limit
        self._connections: list[socket.socket] = []
        self._failure: Failed | None = None

    def fail(self, failure: Failed) -> None:
        """End the transfer from another task, even if QEMU is waiting for the target."""
        self._failure = failure
        self.disconnect()

    def check(self) -> None:
        """Raise ClientError if the transfer should end: the target has failed, or the operation was aborted."""
        self.activity.check()
        if self._target and (self._target.finished or self._target.lost):
            while self._target.poll():  # raises the target's error
                pass
            raise Failed(f"{self._target.name} has aborted the transfer")

        # QEMU would notice a broken connection only at its next write.
        failures = select.poll()
        for connection in self._connections:
            failures.register(connection, 0)  # errors and hang-ups are reported even with an empty event mask
        if failures.poll(0):
            raise Failed(f"the connection to {self._where} has failed")

    async def pass_connection(self, name: str, address: str, port: int, key: bytes | None = None) -> None:
        """Connect to the target node, and pass the socket to QEMU as the descriptor `name`."""
        connection = self._reserved.pop()
        await connections.connect(connection, address, port, key)
        self._connections.append(connection)
        await self.instance.execute("getfd", {"fdname": name}, descriptor=connection.fileno())

    async def attach(self, keys: Collection[str], address: str, port: int) -> None:
        """Connect QEMU to the target node's NBD export of each disk in `keys`."""
        for key in keys:
            await self.pass_connection("nbd", address, port)
            await self._open_export(key, {"tls-creds": TLS})

    async def attach_local(self, keys: Collection[str], path: str) -> None:
        """Connect QEMU to the NBD export of each disk in `keys`, at the Unix socket `path` on this node."""
        for key in keys:
            connection = sockets.connect(path, 0)
            self._connections.append(connection)
            await self.instance.execute("getfd", {"fdname": "nbd"}, descriptor=connection.fileno())
            await self._open_export(key, {})

    async def _open_export(self, key: str, security: dict[str, str]) -> None:
        options = {"driver": "nbd", "node-name": remote_node(key), "export": key, "discard": "unmap", **security}

        # The guest is paused during the handshake, so a target that hangs must not delay it.
        timer = asyncio.get_running_loop().call_later(CONNECTION_TIMEOUT, self.disconnect)
        try:
            await self.instance.execute("blockdev-add", {**options, "server": {"type": "fd", "str": "nbd"}})
        except QemuRefused as error:
            raise self._failure or Failed(f"cannot open {key} on {self._where}: {error.message}") from None
        finally:
            timer.cancel()

    def count_sent(self) -> int:
        """Return the bytes that the target node has received so far. Empty parts of a disk take almost none."""
        total = 0
        for connection in self._connections:
            with suppress(OSError):
                tcp_info = connection.getsockopt(socket.SOL_TCP, socket.TCP_INFO, _BYTES_ACKED.stop)
                total += int.from_bytes(tcp_info[_BYTES_ACKED], sys.byteorder)
        return total

    async def mirror(self, sources: Mapping[str, str], sync: str = "full", pacer: Pacer | None = None) -> None:
        """Mirror the disks to the target's NBD exports, and wait until they are in sync.

        sources: disk key (which also names the export) -> the block node to copy.
        sync:    QEMU's sync mode. `top` copies only the block node's own data, excluding its backing node.
        pacer:   slows the guest down if the mirrors do not catch up with it.
        """
        speed = (self._limit << 10) // max(1, len(sources))  # bytes per second for each disk
        for key, node in sources.items():
            job = {"job-id": key, "device": node, "target": remote_node(key), "auto-dismiss": False}
            await self.instance.execute("blockdev-mirror", {**job, "sync": sync, "speed": speed})
        await self.wait_for_jobs("ready", pacer)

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
            raise Failed(f"{self._where} has not written the last blocks within {timeout:g} s") from None

    async def read_jobs(self) -> list[dict[str, Any]]:
        """Return QEMU's jobs. Raises Failed if one of them has failed."""
        jobs: list[dict[str, Any]] = await self.instance.execute("query-jobs")
        if self._failure:
            raise self._failure
        for job in jobs:
            if "error" in job:
                raise Failed(f"copying {job['id']} to {self._where} failed: {job['error']}")
        return jobs

    async def wait_for_jobs(self, status: str, pacer: Pacer | None = None) -> None:
        """Wait until all block jobs have reached `status`.

        If `status` is `concluded`, also dismiss the jobs. Raises ClientError if a job fails or stalls.

        pacer: if given, also wait until it reports that little is left to copy.
        """
        loop = asyncio.get_running_loop()
        last_done = -1
        last_progress_at = loop.time()
        while True:
            jobs = await self.read_jobs()
            self.check()
            done = sum(int(job["current-progress"]) for job in jobs)
            total = sum(int(job["total-progress"]) for job in jobs)
            has_caught_up = pacer is None or await pacer.follow(jobs)
            if has_caught_up and all(job["status"] == status for job in jobs):
                break

            timeout = _STALL_TIMEOUT if done else _ZEROING_TIMEOUT
            if done != last_done:
                last_done = done
                last_progress_at = loop.time()
            elif loop.time() > last_progress_at + timeout:
                raise Failed(f"copying to {self._where} has made no progress for {timeout:g} s")

            await self._report_progress(done, total)
            await self.instance.wait_change()

        if status == "concluded":
            for job in jobs:
                await self.instance.execute("job-dismiss", {"id": job["id"]})

    async def _report_progress(self, done: int, total: int) -> None:
        state = f"{format_size(done)} of {format_size(total)} examined" if total else "preparing"
        sent = f", {format_size(self.count_sent())} sent" if total and self._target else ""
        await self.activity.progress(f"disks: {state}{sent}")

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


def remote_node(key: str) -> str:
    """Return the name of the block node through which QEMU writes to the target's export of a disk."""
    return f"{TEMPORARY}far-{key}"
