"""Gives commands on any node access to a VM's serial console (its first serial port) and to the VM's log.

The serial output is read from a file, so nothing is lost before a user attaches, or while the VM migrates.
"""

from __future__ import annotations

import asyncio
import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from clusterd.client import Conflict
from clusterd.control import sockets
from guests.cluster.calls import Call
from guests.config.machine import parse_machine
from guests.qemu.instance import Instance
from guests.qemu.output import KEPT
from guests.service.activity import Answer, Caller
from guests.service.host import Host

# At most one piece of output is sent per tick, which limits a VM's share of the ring.
_TICK = 0.02  # seconds
_PIECE = 4096  # bytes
_MAX_INPUT = 64 << 10  # bytes of input that may wait for the VM
_KEYS = 64  # bytes of input per connection to QEMU


async def console(host: Host, caller: Caller, vmid: int, backlog: int) -> Answer:
    """Relay a serial console's output and the caller's input, until the VM stops or the caller disconnects.

    backlog: the number of bytes of earlier output to send first. The message `attached` has their position in the
             file, so that a caller that reconnects can skip what it has already shown.

    Raises Conflict if the VM is not running or has no serial port.
    """
    call = caller.call
    assert call is not None
    instance = host.running(vmid)
    if instance is None:
        raise Conflict(f"VM {vmid} is not running", f"run `clusterctl guest start {vmid}`")
    serials = parse_machine(vmid, instance.text).serials
    if not serials:
        raise Conflict(f"VM {vmid} has no serial port", "add `serial0: socket` to its configuration, and restart it")

    port = instance.folder / f"serial{serials[0]}"
    with host.paths.console(vmid).open("rb", buffering=0) as output:
        end = _size(output)
        start = max(0, end - max(0, backlog))
        output.seek(start)
        await call.send("attached", since=instance.since, start=start, end=end)
        await _relay(call, instance, output, port)
    return {}


async def _relay(call: Call, instance: Instance, output: BinaryIO, port: Path) -> None:
    pending_input = b""
    typing_task: asyncio.Task[None] | None = None
    try:
        while not call.cancelled and not call.lost:
            # Check this before reading, so that the VM's last output is not lost.
            has_exited = instance.ended.is_set()
            if has_exited:
                await instance.wait_for_output()

            if output.tell() > _size(output):  # the file was trimmed
                output.seek(0, os.SEEK_END)
            if data := output.read(_PIECE):
                await call.send("output", data=data)
            elif has_exited:
                return

            # A separate task types, so that the output continues while the VM is not reading its input.
            pending_input = _collect_input(call, pending_input)
            if pending_input and (typing_task is None or typing_task.done()):
                typing_task = asyncio.create_task(_type(port, pending_input))
                pending_input = b""

            await asyncio.sleep(_TICK)
    finally:
        if typing_task is not None:
            typing_task.cancel()


def _collect_input(call: Call, pending_input: bytes) -> bytes:
    """Return `pending_input` followed by what the caller has typed since. Stop reading at _MAX_INPUT bytes."""
    while not call.lost and len(pending_input) < _MAX_INPUT:
        message = call.poll()
        if not message:
            break
        keys = message.fields.get("data")
        if isinstance(keys, bytes):
            pending_input += keys
    return pending_input


async def _type(port: Path, keys: bytes) -> None:
    """Send keys to a VM, a few per connection. QEMU closes each connection as soon as the VM has read its keys.

    While a client is connected, QEMU also sends it the output. If the client's socket is full, QEMU retries, and writes
    the same character to the file again. The socket holds fewer than 300 characters, so no client may stay connected.
    """
    loop = asyncio.get_running_loop()
    with suppress(OSError):  # QEMU has exited
        for start in range(0, len(keys), _KEYS):
            with sockets.connect(str(port), 0) as connection:
                await loop.sock_sendall(connection, keys[start : start + _KEYS])
                connection.shutdown(socket.SHUT_WR)
                while await loop.sock_recv(connection, _PIECE):
                    await asyncio.sleep(0)


async def read_log(host: Host, _: Caller, vmid: int, lines: int) -> Answer:
    """Return {"lines": the last `lines` lines of a guest's log on this node}. A count below 1 means 1."""
    text = _read_end(host.paths.log(vmid)).decode(errors="replace")
    count = max(1, lines)
    return {"lines": text.splitlines()[-count:]}


def _read_end(path: Path) -> bytes:
    with suppress(FileNotFoundError), path.open("rb") as file:
        file.seek(max(0, _size(file) - KEPT))
        return file.read(KEPT)
    return b""


def _size(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_size
