"""Gives commands on any node access to a guest's first serial port and to the guest's log.

The serial output is read from a file, so nothing is lost before a user attaches, or while the guest migrates.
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

_TICK, _PIECE = 0.02, 4096  # seconds and bytes; they limit a guest's share of the ring
_MAX_INPUT, _KEYS = 64 << 10, 64  # bytes


async def console(host: Host, caller: Caller, vmid: int, backlog: int) -> Answer:
    """Relay the console's output and the caller's input, until the guest stops or the caller disconnects.

    backlog: the number of bytes of earlier output to send first. The message `attached` has their position in the
             file, so that a caller that returns can skip what it has shown.
    """
    call, instance = caller.call, host.running(vmid)
    assert call is not None
    if instance is None:
        raise Conflict(f"VM {vmid} is not running", f"run `clusterctl guest start {vmid}`")
    serials = parse_machine(vmid, instance.text).serials
    if not serials:
        raise Conflict(f"VM {vmid} has no serial port", "add `serial0: socket` to its configuration, and restart it")
    port = instance.folder / f"serial{serials[0]}"
    with host.paths.console(vmid).open("rb", buffering=0) as output:
        end = _size(output)
        start = output.seek(max(0, end - max(0, backlog)))
        await call.send("attached", since=instance.since, start=start, end=end)
        await _relay(call, instance, output, port)
    return {}


async def _relay(call: Call, instance: Instance, output: BinaryIO, port: Path) -> None:
    typed, typing = b"", None
    try:
        while not call.cancelled and not call.lost:
            if has_ended := instance.ended.is_set():
                await instance.wait_for_output()
            if output.tell() > _size(output):  # the file was trimmed
                output.seek(0, os.SEEK_END)
            if data := output.read(_PIECE):
                await call.send("output", data=data)
            elif has_ended:
                return
            while not call.lost and len(typed) < _MAX_INPUT and (message := call.poll()):
                typed += keys if isinstance(keys := message.fields.get("data"), bytes) else b""
            if typed and (typing is None or typing.done()):
                typing, typed = asyncio.create_task(_type(port, typed)), b""
            await asyncio.sleep(_TICK)
    finally:
        if typing is not None:
            typing.cancel()


async def _type(port: Path, keys: bytes) -> None:
    """Pass keys to a guest, a few in each connection. QEMU closes one as soon as the guest has its keys.

    While a client is connected, QEMU also sends it the output. If that socket is full, QEMU retries, and writes the
    same character to the file again. It holds fewer than 300 characters, so no client may stay connected.
    """
    loop = asyncio.get_running_loop()
    with suppress(OSError):  # QEMU has ended
        for start in range(0, len(keys), _KEYS):
            with sockets.connect(str(port), 0) as connection:
                await loop.sock_sendall(connection, keys[start : start + _KEYS])
                connection.shutdown(socket.SHUT_WR)
                while await loop.sock_recv(connection, _PIECE):
                    await asyncio.sleep(0)


async def read_log(host: Host, _: Caller, vmid: int, lines: int) -> Answer:
    """Return the last lines of a guest's log on this node."""
    return {"lines": _read_end(host.paths.log(vmid)).decode(errors="replace").splitlines()[-max(1, lines) :]}


def _read_end(path: Path) -> bytes:
    with suppress(FileNotFoundError), path.open("rb") as file:
        file.seek(max(0, _size(file) - KEPT))
        return file.read(KEPT)
    return b""


def _size(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_size
