"""Lets the daemon fall silent after some requests, and skips the time that a command then waits."""

from __future__ import annotations

import selectors
import socket
import subprocess
import threading
import time
from select import select as is_readable
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.client import aioconnection, connection
from clusterd.control import sockets


class WaitsForEver(BaseException):
    """Raised instead of a wait that has no deadline."""


class Silence:
    """Affects only the thread that creates it, so the daemon can run in another one.

    left:   the number of greetings and requests that still reach the daemon; negative once one was dropped.
    waited: the seconds that were skipped.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.left, self.waited = 0, 0.0
        silence, me = self, threading.current_thread()
        monotonic, sleep, select = time.monotonic, time.sleep, selectors.DefaultSelector.select

        def is_me() -> bool:
            return threading.current_thread() is me

        class Socket(socket.socket):
            def send(self, data: Any, flags: int = 0) -> int:
                self.sendall(data)
                return len(data)

            def sendall(self, data: Any, flags: int = 0) -> None:
                silence.left -= 1
                if silence.left >= 0:
                    super().sendall(data)

            def recv(self, size: int, flags: int = 0) -> bytes:
                if silence.left < 0 and self.gettimeout() != 0 and not is_readable([self], [], [], 0)[0]:
                    silence.skip(self.gettimeout())
                    raise TimeoutError
                return super().recv(size, flags)

        def connect(path: str, timeout: float | None) -> socket.socket:
            made = Socket(fileno=sockets.connect(path, timeout).detach())
            made.settimeout(timeout)
            return made

        def skipping_select(selector: Any, timeout: float | None = None) -> Any:
            if not is_me() or self.left >= 0:
                return select(selector, timeout)
            if not (ready := select(selector, 0)):
                self.skip(timeout)
            return ready

        monkeypatch.setattr(time, "monotonic", lambda: monotonic() + (self.waited if is_me() else 0))
        monkeypatch.setattr(time, "sleep", lambda seconds: self.skip(seconds) if is_me() else sleep(seconds))
        monkeypatch.setattr(subprocess, "time", SimpleNamespace(sleep=sleep))  # a child exits in real time
        monkeypatch.setattr(selectors.DefaultSelector, "select", skipping_select)
        for module in (connection, aioconnection):
            monkeypatch.setattr(module, "connect", connect)

    def skip(self, seconds: float | None) -> None:
        if seconds is None or self.waited > 3600:
            raise WaitsForEver
        self.waited += seconds
