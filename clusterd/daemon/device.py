"""Connects the quorum device's client to its arbiter: TCP, TLS, credentials and heuristics.

Name lookups, certificate loading and heuristics commands run in separate threads. Only the TLS handshake blocks the
event loop, for about a millisecond. The credentials are a file in the tree; changing it causes a reconnect.
"""

from __future__ import annotations

import asyncio
import os
import ssl
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

from clusterd.daemon.address_book import AddressBook
from clusterd.daemon.arbiter_line import ArbiterLine
from clusterd.daemon.heuristics import HeuristicsRun, find_refusal
from clusterd.host.own_thread import run_in_own_thread
from clusterd.host.tls import WRONG_TIME, client_context
from clusterd.node.events import NodeEvent
from clusterd.node.node import Node
from quorum.device.client import DeviceClient
from quorum.device.client_events import Connect, Disconnect, RunHeuristics, Send, ShellRequest, StartTls
from quorum.device.credentials import PATH, SERVER_NAME, DeviceCredentials
from transport.core import Log
from transport.io.driver import Driver
from transport.io.failures import log_failure

CLOSE_TIMEOUT = 1.0
"""Seconds that an arbiter has to close a connection too. Until then, TLS reads what it sends."""
_FAMILIES = {0: "ipv6-4", 4: "ipv4", 6: "ipv6"}
_RECHECK = 2.0  # seconds between two looks at the list of allowed heuristics, while it lacks one


class _Connection(asyncio.Protocol):
    """One connection to the arbiter. It passes received data to the quorum device's client until it is closed.

    context: the TLS settings with the cluster's credentials.
    """

    def __init__(self, owner: ArbiterConnection, context: ssl.SSLContext) -> None:
        self._owner = owner
        self.context = context
        self.transport: asyncio.Transport | None = None

    def data_received(self, data: bytes) -> None:
        if client := self._owner.client_of(self):
            self._owner.call(client.receive, data)

    def connection_lost(self, error: Exception | None) -> None:
        self._owner.end(self, _describe(error) if error is not None else "it closed the connection")


class ArbiterConnection:
    """Performs the I/O that the quorum device's client requests (quorum/device/client_events.py).

    allowed: root's list of the heuristics that may run; None allows all.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        node: Node,
        driver: Driver[NodeEvent],
        book: AddressBook,
        log: Log,
        allowed: Path | None,
    ) -> None:
        self._loop = loop
        self._node = node
        self._driver = driver
        self._book = book
        self._log = log
        self._connection: _Connection | None = None
        self._attempt: asyncio.Task[None] | None = None
        self._heuristics: HeuristicsRun | None = None
        self._judgment: asyncio.Task[None] | None = None
        self._stuck: dict[str, subprocess.Popen[bytes]] = {}  # commands of the heuristics
        self._failure = ""  # of the last heuristics
        self._allowed = allowed
        self.refusal: str | None = None
        """Why the last heuristics were not run; "" if they have been allowed since, and None if they were run."""
        self._attempts = 0
        self._credentials = self._read_credentials()
        self.line = ArbiterLine()
        self.address: str | None = None
        """The IP address of the present connection."""

    def on_request(self, request: ShellRequest) -> None:
        connection = self._connection
        match request:
            case Connect():
                self._disconnect()
                self._attempt = log_failure(self._loop.create_task(self._connect(request)))
            case Send() if connection is not None and connection.transport is not None:
                self.line.write(connection.transport, request.data)
            case StartTls() if connection is not None:
                self._attempt = log_failure(self._loop.create_task(self._start_tls(connection)))
            case Disconnect():
                self._disconnect()
            case RunHeuristics():
                self._run_heuristics(request.timeout)

    def on_tree_change(self) -> None:
        """Reconnect if the credentials have changed."""
        credentials = self._read_credentials()
        if credentials != self._credentials:
            self._credentials = credentials
            if (client := self._node.device.client) is not None:
                self.call(client.reconnect, "the credentials have changed")

    def close(self) -> None:
        self._disconnect()
        if self._heuristics is not None:
            self._heuristics.stop()

    # -- the connection --------------------------------------------------------------------------------------

    async def _connect(self, request: Connect) -> None:
        options = request.options
        try:
            context = await run_in_own_thread(partial(_make_context, self._credentials))
            addresses = await self._book.resolve(options.host, _FAMILIES[options.ip_version])
            if not addresses:
                raise OSError("its name cannot be resolved")
            await self.line.wait()
            self._attempts += 1  # an address may be unreachable, so the next attempt uses the next one
            address = addresses[(self._attempts - 1) % len(addresses)]
            transport, connection = await self._loop.create_connection(
                lambda: _Connection(self, context), address, options.port
            )
        except (OSError, ValueError) as error:
            self._fail(_describe(error), _needs_setup(error))
            return
        self._attempts -= 1
        connection.transport, self._connection, self.address = transport, connection, address
        self.line.use(transport)
        if client := self.client_of(connection):
            self.call(client.on_connected)

    async def _start_tls(self, connection: _Connection) -> None:
        assert connection.transport is not None
        await self.line.wait()
        try:
            transport = await self._loop.start_tls(
                connection.transport,
                connection,
                connection.context,
                server_hostname=SERVER_NAME,
                ssl_shutdown_timeout=CLOSE_TIMEOUT,
            )
        except OSError as error:  # includes all errors of ssl
            self.end(connection, _describe(error), _needs_setup(error))
            return
        if transport is None:
            self.end(connection, "it closed the connection during the TLS handshake")
            return
        connection.transport = transport
        if client := self.client_of(connection):
            self.call(client.on_secured)

    def _disconnect(self) -> None:
        """Close the connection, or stop connecting. Buffered data is still sent."""
        connection, self._connection, self.address = self._connection, None, None
        if self._attempt is not None and self._attempt is not asyncio.current_task():
            self._attempt.cancel()
        if connection is not None and connection.transport is not None:
            self.line.close(connection.transport)

    def client_of(self, connection: _Connection) -> DeviceClient | None:
        """Return the quorum device's client, or None if this connection has already been closed."""
        return self._node.device.client if connection is self._connection else None

    def end(self, connection: _Connection, reason: str, needs_setup: bool = False) -> None:
        """Close a connection, and report this to the quorum device's client once.

        needs_setup: True if connections will keep failing until the arbiter is set up again.
        """
        if connection is self._connection:
            self._disconnect()
            self._fail(reason, needs_setup)

    def _fail(self, reason: str, needs_setup: bool) -> None:
        if (client := self._node.device.client) is not None:
            self.call(client.on_rejected if needs_setup else client.on_disconnected, reason)

    def call(self, method: Callable[..., None], *arguments: object) -> None:
        if not self._driver.closed:
            self._driver.call_core(self._node.on_device_input, method, *arguments)

    def _read_credentials(self) -> bytes:
        entry = self._node.replica.state.get(PATH)
        return bytes(entry.data) if entry is not None else b""

    # -- heuristics ------------------------------------------------------------------------------------------

    def _run_heuristics(self, timeout: float) -> None:
        if self._heuristics is not None:
            self._heuristics.stop()
        config = self._node.active_config.config.device
        if config is not None:
            self._heuristics = HeuristicsRun(config.heuristics.commands, timeout, self._stuck)
            self._judgment = log_failure(
                self._loop.create_task(self._judge(self._heuristics, config.heuristics.commands))
            )

    async def _judge(self, run: HeuristicsRun, commands: tuple[tuple[str, str], ...]) -> None:
        check = partial(find_refusal, commands, self._allowed)
        refusal = await run_in_own_thread(check)
        failure = refusal or await run_in_own_thread(run.run)
        client = self._node.device.client
        if run is not self._heuristics or client is None:
            return
        if failure != self._failure:
            self._failure = failure
            (self._log.warning if failure else self._log.info)(f"device: heuristics: {failure or 'passed'}")
        self.refusal = refusal or None
        self.call(client.on_heuristics, not failure)
        while refusal and run is self._heuristics and not self._driver.closed:  # the next run may be days away
            self.refusal = refusal
            await asyncio.sleep(_RECHECK)
            refusal = await run_in_own_thread(check)
        if self.refusal and run is self._heuristics:
            self.refusal = ""


def _make_context(data: bytes) -> ssl.SSLContext:
    """Return the TLS settings for these credentials. Raises ValueError or ssl.SSLError if they are not valid."""
    if not data:
        raise ValueError("the cluster has no credentials for it")
    credentials = DeviceCredentials.decode(data)
    return client_context(credentials.authority, credentials.key + credentials.certificate)


def _needs_setup(error: Exception) -> bool:
    """Return True if the error indicates bad credentials or a bad arbiter certificate.

    A certificate that has expired or is not yet valid does not count as bad.
    """
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_code not in WRONG_TIME
    return isinstance(error, ValueError | ssl.SSLError)


def _describe(error: Exception) -> str:
    """Describe a connection error as a phrase that fits into a longer message."""
    if isinstance(error, ssl.SSLCertVerificationError):
        hint = ": check the clocks of both hosts" if error.verify_code in WRONG_TIME else ""
        return f"its certificate is not valid ({error.verify_message}){hint}"
    if isinstance(error, ssl.SSLError):
        return (error.reason or str(error)).lower().replace("_", " ")
    if isinstance(error, OSError) and error.errno:
        return os.strerror(error.errno).lower() if error.errno > 0 else str(error)
    return str(error)
