"""`guest console`: connects the terminal to a guest's serial port, and follows the guest from node to node."""

from __future__ import annotations

import asyncio
import os
import sys
import termios
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.client import Conflict, UsageError
from clusterd.text import printable
from guests.admin.session import Session
from guests.cli.runner import guest_id, with_session
from guests.cluster import tree
from guests.cluster.calls import Call

LEAVE = b"\x0f"  # Ctrl-O, as in Proxmox VE
_RECENT, _ALL = 1024, 64 << 10  # bytes of earlier output: when attaching, and after a move
_PIECE = 1024


@command
@guest_id
@with_session
async def console(ui: Terminal, session: Session, vmid: int) -> None:
    """Attach to a guest's serial port, on any node.

    The console follows the guest when it moves. Press Ctrl-O to leave.
    """
    if ui.json:
        raise UsageError("a console has no --json")
    guest, backlog = await session.read_guest(vmid), _RECENT
    exchange, keys = await session.join_group(), asyncio.Queue[bytes](1)
    ui.prepare_stream()
    reading = asyncio.create_task(_read_keys(keys))
    with _raw_terminal() as is_terminal:
        while True:
            node = await tree.require_node(session.cluster, guest.node)
            try:
                async with exchange.call(node, "console", vmid=guest.vmid, backlog=backlog) as call:
                    await call.expect("attached")
                    _notify(f"guest {guest.vmid} on {guest.node}; press Ctrl-{'O' if is_terminal else 'C'} to leave")
                    if not await _relay(ui, call, keys, reading):
                        return
            except Conflict:
                if backlog == _RECENT:
                    raise
            before, guest, backlog = guest.node, await session.read_guest(vmid), _ALL
            if guest.node == before:
                _notify(f"guest {guest.vmid} is off")
                return


async def _relay(ui: Terminal, call: Call, keys: asyncio.Queue[bytes], reading: asyncio.Task[None]) -> bool:
    """Relay the console's input and output. Return True when QEMU exits, or False when the user detaches."""

    async def show() -> None:
        while (message := await call.receive()).kind != "done":
            if isinstance(data := message.fields.get("data"), bytes):
                ui.write(data)

    async def send() -> None:
        while True:
            await call.send("input", data=await keys.get())

    showing, sending = asyncio.create_task(show()), asyncio.create_task(send())
    try:
        await asyncio.wait((showing, reading), return_when=asyncio.FIRST_COMPLETED)
        if showing.done():
            showing.result()
        return showing.done()
    finally:
        showing.cancel()
        sending.cancel()


async def _read_keys(keys: asyncio.Queue[bytes]) -> None:
    """Put standard input into the queue `keys` until the user presses Ctrl-O. EOF does not close the console."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    while sys.stdin is not None:
        with suppress(PermissionError):  # a file is always readable
            loop.add_reader(0, readable.set)
            try:
                await readable.wait()
            finally:
                loop.remove_reader(0)
                readable.clear()
        if not (data := os.read(0, _PIECE)):
            break
        if LEAVE in data and os.isatty(0):
            return
        await keys.put(data)
    await asyncio.Event().wait()


@contextmanager
def _raw_terminal() -> Iterator[bool]:
    """Switch the terminal to raw mode, so that every key reaches the guest. Yield False if stdin is not a terminal."""
    if not os.isatty(0):
        yield False
        return
    before = termios.tcgetattr(0)
    tty.setraw(0)
    raw = termios.tcgetattr(0)
    raw[tty.OFLAG] = before[tty.OFLAG]  # the output may go through a pipe to the same terminal
    termios.tcsetattr(0, termios.TCSANOW, raw)
    try:
        yield True
    finally:
        termios.tcsetattr(0, termios.TCSADRAIN, before)


def _notify(text: str) -> None:
    with suppress(OSError):
        print(f"[{printable(text)}]", file=sys.stderr, flush=True)
