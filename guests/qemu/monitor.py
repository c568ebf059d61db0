"""Sends commands to a QEMU process over the QEMU Machine Protocol (QMP), using QEMU's own client library."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from qemu.qmp import ExecuteError, Message, QMPClient, QMPError, Runstate

from clusterd.client import Failed
from clusterd.control import sockets
from guests.qemu.answers import check_answer, clean_text

TIMEOUT = 30.0
"""Seconds to wait for an answer. Some commands flush the VM's disks."""
_MAX_MESSAGE = 1 << 20  # bytes
_READ_RATE = 2 << 20  # bytes per second
_MESSAGE_OVERHEAD = 1024  # bytes that each message counts in addition to its size
_MIN_PAUSE = 0.02  # seconds; shorter pauses are added up

logging.getLogger("qemu.qmp").setLevel(logging.CRITICAL + 1)  # its errors are raised too


class QemuRefused(Failed):
    """QEMU has answered a command with an error."""


class QemuGone(Failed):
    """QEMU has exited, or is not responding."""


class _Client(QMPClient):
    """A QMP client that limits its read rate, so that a flood of messages from one QEMU cannot delay other guests."""

    _pause_owed = 0.0  # seconds

    async def _do_recv(self) -> Message:
        if self._pause_owed > _MIN_PAUSE:
            await asyncio.sleep(self._pause_owed)
            self._pause_owed = 0.0

        message = await super()._do_recv()
        self._pause_owed += (len(bytes(message)) + _MESSAGE_OVERHEAD) / _READ_RATE
        return message


class Monitor:
    """A connection to QEMU's monitor. It connects on the first command, and reconnects if QEMU has closed it.

    on_event: called with the name of each event.
    """

    def __init__(self, path: Path, on_event: Callable[[str], None]) -> None:
        self._path = path
        self._on_event = on_event
        self._client: QMPClient | None = None
        self._lock = asyncio.Lock()

    async def execute(
        self,
        command: str,
        arguments: Mapping[str, object] | None = None,
        *,
        descriptor: int | None = None,
        timeout: float = TIMEOUT,
    ) -> Any:
        """Run a QMP command and return its validated result (see answers.py).

        Raises QemuRefused if QEMU replies with an error. Raises QemuGone if it has exited or sends no valid reply.

        descriptor: a file descriptor to pass to QEMU together with the command.
        """
        try:
            async with asyncio.timeout(timeout), self._lock:
                client = await self._connect()
                if descriptor is not None:
                    client.send_fd_scm(descriptor)
                answer = await client.execute(command, arguments)
                return check_answer(command, answer)
        except ExecuteError as error:
            raise QemuRefused(f"QEMU: {clean_text(str(error))}") from None
        except TimeoutError:
            raise QemuGone(f"QEMU has not responded for {timeout:g} s") from None
        except (QMPError, OSError, EOFError):
            raise QemuGone("QEMU has exited") from None
        except (ValueError, KeyError, TypeError):
            raise QemuGone(f"QEMU's answer to {command} is invalid") from None

    async def close(self) -> None:
        async with self._lock:
            await self._disconnect()

    async def _connect(self) -> QMPClient:
        if self._client is None or self._client.runstate is not Runstate.RUNNING:
            await self._disconnect()
            client = _Client(readbuflen=_MAX_MESSAGE)
            client.events.event_filter = self._filter_event
            await client.connect(sockets.connect(str(self._path), 0))
            self._client = client
        return self._client

    async def _disconnect(self) -> None:
        client = self._client
        self._client = None
        if client is not None:
            with suppress(Exception):  # it raises whatever has ended the connection
                await client.disconnect()

    def _filter_event(self, event: Mapping[str, object]) -> bool:
        """Pass an event to `on_event`. Keep the QMP library from queuing it, because a VM could flood the queue."""
        self._on_event(str(event["event"]))
        return False
