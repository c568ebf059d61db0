"""`guest console`: connects the terminal to a guest's serial port, and follows the guest from node to node."""

from __future__ import annotations

import asyncio
import os
import sys
import termios
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.client import ClientError, Conflict, Failed, NoDaemon, OutcomeUnknown, Timeout, UsageError
from clusterd.host.waiting import Deadline
from clusterd.text import printable
from guests.admin.session import Session
from guests.cli.runner import guest_id, with_session
from guests.cluster import tree
from guests.cluster.calls import Call

LEAVE = b"\x0f"  # Ctrl-O, as in Proxmox VE
_FIRST_BACKLOG = 1024  # bytes of earlier output to show when attaching
_FULL_BACKLOG = 64 << 10  # bytes of earlier output to ask for when attaching again, such as after a migration
_PIECE = 1024  # bytes
_MAX_WAIT = 180.0  # seconds to wait for a service
_RETRY = 0.5  # seconds between two attempts


@command
@guest_id
@with_session
async def console(ui: Terminal, session: Session, vmid: int) -> None:
    """Open a guest's serial console, from any node.

    The console stays connected when the guest migrates or a service restarts.
    Press Ctrl-O to leave. For the graphical console, see `clusterctl guest vnc`.
    """
    if ui.json:
        raise UsageError("a console has no --json")

    guest = await session.read_guest(vmid)
    keys = asyncio.Queue[bytes](1)
    display = _Display(ui)
    await session.join_group()
    ui.prepare_stream()
    reading = asyncio.create_task(_read_keys(keys))
    waiting: Deadline | None = None

    with _raw_terminal() as is_terminal:
        leave = f"press Ctrl-{'O' if is_terminal else 'C'} to leave"
        while not reading.done():
            try:
                exchange = await session.join_group()
                node = await tree.require_node(session.cluster, guest.node)
                backlog = _FULL_BACKLOG if display.run else _FIRST_BACKLOG
                try:
                    async with exchange.call(node, "console", vmid=vmid, backlog=backlog) as call:
                        display.on_attached(guest.node, await call.expect("attached"))
                        _notify(f"VM {vmid} on {guest.node}; {leave}")
                        waiting = None
                        if not await _relay(display, call, keys, reading):
                            return
                except Conflict:
                    if not display.run:
                        raise

                # QEMU has exited on that node. Follow the guest if it has migrated.
                previous_node = guest.node
                guest = await session.read_guest(vmid)
                if guest.node == previous_node:
                    _notify(f"VM {vmid} is off")
                    return
            except (Failed, OutcomeUnknown, NoDaemon, Timeout) as error:
                if not display.run or (waiting and not waiting.left):
                    raise
                if waiting is None:
                    _notify(f"{error.message}; waiting for it, {leave}")
                    waiting = Deadline(_MAX_WAIT)
                await session.leave_group()
                await asyncio.wait([reading], timeout=_RETRY)
                with suppress(ClientError):
                    guest = await session.read_guest(vmid)


class _Display:
    """Shows a guest's output, without repeating any of it after a new connection.

    run: the node and the start time of the QEMU that was last attached, or None.
    """

    def __init__(self, ui: Terminal) -> None:
        self._ui = ui
        self.run: tuple[str, object] | None = None
        # Positions in that QEMU's output.
        self._received = 0
        self._shown = 0

    def on_attached(self, node: str, fields: dict[str, Any]) -> None:
        run = (node, fields["since"])
        start = fields["start"]
        self._shown = min(self._shown, fields["end"]) if run == self.run else 0
        self.run = run
        self._received = start

    def on_output(self, data: bytes) -> None:
        self._ui.write(data[max(0, self._shown - self._received) :])
        self._received += len(data)
        self._shown = max(self._shown, self._received)


async def _relay(display: _Display, call: Call, keys: asyncio.Queue[bytes], reading: asyncio.Task[None]) -> bool:
    """Relay the console's input and output. Return True when QEMU exits, or False when the user detaches."""

    async def show() -> None:
        while (message := await call.receive()).kind != "done":
            if isinstance(data := message.fields.get("data"), bytes):
                display.on_output(data)

    async def send() -> None:
        while True:
            await call.send("input", data=await keys.get())

    showing = asyncio.create_task(show())
    sending = asyncio.create_task(send())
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
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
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
