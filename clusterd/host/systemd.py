"""Notifies systemd of readiness and status, and feeds its watchdog (sd_notify(3), sd_watchdog_enabled(3)).

Each notification is one datagram to the socket in NOTIFY_SOCKET. Without that variable, all calls do nothing.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import struct
from collections import deque
from collections.abc import Iterable

from transport.io.repeat import Repeater

RESTART_SIGNAL = signal.SIGINT
"""Stops a service that will be started again at once (RestartKillSignal= in its unit)."""


class Notifier:
    """Sends notifications to the service manager, if there is one. Never blocks and never raises."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        address = os.environ.pop("NOTIFY_SOCKET", "")
        self._address = "\0" + address[1:] if address.startswith("@") else address
        pid = os.environ.pop("WATCHDOG_PID", str(os.getpid()))
        usec = os.environ.pop("WATCHDOG_USEC", "")
        mine = usec.isdigit() and pid == str(os.getpid())
        self.watchdog_interval: float | None = int(usec) / 1e6 / 3 if mine else None
        """Seconds between calls to `alive`, a third of the watchdog's timeout; None without a watchdog."""
        self._unsent: deque[str] = deque(maxlen=8)
        if self._address:
            self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
            self._socket.setblocking(False)

    def _send(self, message: str, keep: bool = True) -> None:
        """Send a notification to systemd.

        keep: what to do if the socket's buffer is full. If True, the message is queued, and the next call sends
              the queue in order. If False, the message is dropped.
        """
        if self._socket is None:
            return
        self._unsent.append(message)
        while self._unsent:
            try:
                self._socket.sendto(self._unsent[0].encode(), self._address)
            except BlockingIOError:
                if not keep:
                    self._unsent.pop()
                return
            except OSError:
                pass  # nothing receives it
            self._unsent.popleft()

    def ready(self, status: str) -> None:
        self._send(f"READY=1\nSTATUS={status}")

    def status(self, status: str) -> None:
        self._send(f"STATUS={status}")

    def become_main(self) -> None:
        """Make this process the main one of its service. The previous one may exit afterwards."""
        self._send(f"MAINPID={os.getpid()}")

    def reloading(self, monotonic_usec: int) -> None:
        """Report that a reload has started. `ready` reports its end."""
        self._send(f"RELOADING=1\nMONOTONIC_USEC={monotonic_usec}")

    def stopping(self, status: str) -> None:
        self._send(f"STOPPING=1\nSTATUS={status}")

    @property
    def is_supervised(self) -> bool:
        """True if a service manager has started this process."""
        return self._socket is not None

    def store(self, descriptors: Iterable[int], name: str = "stored") -> None:
        """Put these descriptors in systemd's file descriptor store, under a common name.

        systemd keeps them open while the service restarts, but closes them when the service is stopped.
        """
        if self._socket is not None:
            rights = socket.SOL_SOCKET, socket.SCM_RIGHTS, b"".join(struct.pack("i", one) for one in descriptors)
            with contextlib.suppress(OSError):
                self._socket.sendmsg([f"FDSTORE=1\nFDNAME={name}".encode()], [rights], 0, self._address)

    def clear_store(self, name: str) -> None:
        """Make systemd close its copies of the descriptors with this name."""
        self._send(f"FDSTOREREMOVE=1\nFDNAME={name}")

    def alive(self) -> None:
        self._send("WATCHDOG=1", keep=False)

    def start_watchdog(self, tasks: Repeater) -> None:
        """Call `alive` immediately and at regular intervals, if the service has a watchdog."""
        if self.watchdog_interval is not None:
            tasks.every(self.watchdog_interval, self.alive, first=0)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
