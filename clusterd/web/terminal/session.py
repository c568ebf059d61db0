"""Runs a program on a pseudoterminal and connects it with a browser until one of them ends."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import select
import socket
import struct
import subprocess
import termios
import time
from collections.abc import Sequence

from clusterd.host.children import start_detached
from clusterd.host.kernel import open_process
from clusterd.web.terminal.flow import OutputFlow
from clusterd.web.terminal.messages import Input, InvalidMessage, Lines

IDLE = 7200.0
"""Seconds without a key after which a terminal is closed. A session of the web interface lasts as long."""
MAX_KEYS = 4 << 20
"""Maximum number of bytes that wait for the program, and so the size of a paste. Further ones are dropped."""
_PIECE, _LAST_OUTPUT = 16 * 1024, 64 * 1024
_SEND_TIMEOUT, _END_WITHIN = 60.0, 10.0
_IUTF8 = 0x4000  # from asm/termbits.h, missing in the termios module


class Session:
    """A program on a pseudoterminal, and the connection to the browser that shows it."""

    def __init__(self, browser: socket.socket, command: Sequence[str]) -> None:
        self._browser = browser
        self._lines = Lines()
        self._terminal, inside = os.openpty()
        modes = termios.tcgetattr(inside)
        modes[0] |= _IUTF8  # so that Backspace deletes a whole character at the prompt
        termios.tcsetattr(inside, termios.TCSANOW, modes)
        self._resize(24, 80)
        environment = {**os.environ, "TERM": "xterm-256color"}
        self._program = start_detached(
            command,
            stdin=inside,
            stdout=inside,
            stderr=inside,
            cwd=None,
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),  # so that Ctrl+C and job control work
            env=environment,
        )
        os.close(inside)
        os.set_blocking(self._terminal, False)
        browser.settimeout(_SEND_TIMEOUT)
        self._flow = OutputFlow()
        self._keys = bytearray()
        self._has_output = True
        self._last_key = time.monotonic()

    def run(self) -> None:
        """Serve until the program or the connection ends, or this process is stopped."""
        end = open_process(self._program.pid)
        try:
            with select.epoll() as events:
                events.register(self._browser, select.EPOLLIN)
                events.register(end, select.EPOLLIN)
                # `login` closes the terminal for a moment. Until it is open again, the kernel reports an error, which
                # must not wake this process all the time. So it is only woken by changes.
                events.register(self._terminal, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)
                self._serve(events, end)
        except (InvalidMessage, OSError, KeyboardInterrupt):
            return  # the connection has failed, or systemd stops this unit
        finally:
            os.close(end)

    def close(self) -> None:
        """Close the connection and the terminal. The kernel then sends SIGHUP to the programs that use it."""
        os.close(self._terminal)
        self._browser.close()

    def wait(self) -> None:
        """Wait briefly for the program to close the user's login session and exit.

        Afterward, systemd kills any processes that remain in this unit.
        """
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._program.wait(_END_WITHIN)

    def _serve(self, events: select.epoll, end: int) -> None:
        while (now := time.monotonic()) < self._last_key + IDLE:
            ready = {number for number, _ in events.poll(self._timeout(now))}
            if self._browser.fileno() in ready:
                data = self._browser.recv(_PIECE)
                if not data:
                    return
                for line in self._lines.feed(data):
                    self._on_input(Input.parse(line))
            self._has_output |= self._terminal in ready
            self._write_keys()
            self._pass_output(time.monotonic())
            if end in ready:
                self._pass_rest()
                return
        self._browser.sendall(f"\r\nNo key was pressed for {IDLE / 3600:.0f} hours.".encode())

    def _timeout(self, now: float) -> float:
        delay = self._flow.delay(now) if self._has_output else None
        idle = self._last_key + IDLE - now
        return idle if delay is None else min(idle, delay)

    def _on_input(self, message: Input) -> None:
        if message.shown is not None:
            self._flow.on_shown(message.shown)
        if message.size is not None:
            self._resize(*message.size)
        if message.keys:
            self._last_key = time.monotonic()
            self._keys += message.keys[: MAX_KEYS - len(self._keys)]

    def _resize(self, rows: int, columns: int) -> None:
        fcntl.ioctl(self._terminal, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def _write_keys(self) -> None:
        try:
            while self._keys:
                del self._keys[: os.write(self._terminal, self._keys)]
        except BlockingIOError:
            return  # the rest follows when the program has read some

    def _pass_output(self, now: float) -> None:
        if self._has_output and self._flow.delay(now) == 0.0:
            data = self._read()
            self._has_output = bool(data)
            self._browser.sendall(data)
            self._flow.on_sent(len(data), now)

    def _pass_rest(self) -> None:
        """Send the remaining output of the program, which has exited."""
        left = _LAST_OUTPUT
        while left > 0 and (data := self._read()):
            self._browser.sendall(data)
            left -= len(data)

    def _read(self) -> bytes:
        """Return output of the program, or b"" if there is none now."""
        try:
            return os.read(self._terminal, _PIECE)
        except OSError as error:
            if error.errno not in (errno.EAGAIN, errno.EIO):  # EIO: no program has the terminal open
                raise
            return b""
