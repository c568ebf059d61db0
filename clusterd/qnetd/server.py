"""Connects the arbiter's core (quorum/device/arbiter.py) with the network, the disk and the clock."""

from __future__ import annotations

import asyncio
import itertools
import os
import time
from collections.abc import Coroutine
from typing import Any

from clusterd.control.client_errors import ClientError, Denied
from clusterd.qnetd.connection import Connection
from clusterd.qnetd.limits import Strangers
from clusterd.qnetd.registry import Registry
from clusterd.qnetd.state import PROBE, RECORDS, StateDirectory, file_of
from quorum.device.arbiter import Arbiter
from quorum.device.clusters import MAX_MEMBERS
from quorum.device.events import Close, Enroll, EnrollReply, ProbeDisk, SaveRecord, Send, StartTls
from quorum.device.types import Stage
from transport.core import Log
from transport.io.alarm import Alarm, clock

MAX_PER_CLUSTER = 2 * MAX_MEMBERS
"""Maximum number of connections with the key of one cluster. Each node may have an old one that has not ended yet."""
PROBE_SIZE = 128
"""Bytes that a probe writes: about as many as a record has."""
_PROVISIONAL = "\N{NO-BREAK SPACE}(provisional)"
"""Follows the name of a cluster with a provisional key in the core. No real name has this kind of space.

Its record ends together with the key, so it is written to the probe's file, which nobody reads.
"""


class ArbiterServer:
    """Serves all connections, and carries out the requests of the arbiter's core.

    log: a Log that rate-limits the lines about each address (limits.py).
    """

    def __init__(self, core: Arbiter, registry: Registry, files: StateDirectory, log: Log) -> None:
        self.core = core
        self.registry = registry
        registry.on_revoked = self._on_revoked
        registry.is_connected = self._is_connected
        self._files = files
        self._log = log
        self._loop = asyncio.get_running_loop()
        self._alarm = Alarm(self._loop, self._on_alarm)
        self._numbers = itertools.count(1)
        self._connections: dict[int, Connection] = {}
        self._strangers = Strangers()
        self._tasks = set[asyncio.Task[None]]()
        self._pump()

    def new_connection(self) -> Connection:
        return Connection(next(self._numbers), self, self.registry.identity.context)

    # -- called by the connections -------------------------------------------------------------------------------------

    def on_connected(self, connection: Connection) -> None:
        self._connections[connection.number] = connection
        replaced = self._strangers.add(connection.number, connection.address)
        if replaced is not None:
            self._drop(replaced, "too many connections without a valid certificate")
        self.core.on_connected(connection.number, connection.address, clock())
        self._pump()

    def on_data(self, connection: Connection, data: bytes) -> None:
        self.core.receive(connection.number, data, clock())
        self._pump()

    def on_secured(self, connection: Connection) -> None:
        connection.provisional = self.registry.is_provisional(connection.cluster, connection.key)
        if connection.provisional or self.registry.accepts(connection.cluster, connection.key):
            self._strangers.remove(connection.number)
            if sum(one.cluster == connection.cluster for one in self._connections.values()) > MAX_PER_CLUSTER:
                self._drop(connection.number, f"too many connections from cluster {connection.cluster}")
                return
        elif connection.cluster:
            text = "connection with a revoked key, perhaps from a node that was removed from its cluster"
            self._log.warning(text, cluster=connection.cluster, address=connection.address)
            connection.cluster = ""  # it may still enroll with a token
        alias = connection.cluster + _PROVISIONAL if connection.provisional else ""
        self.core.on_secured(connection.number, connection.cluster, clock(), alias)
        self._pump()

    def on_disconnected(self, connection: Connection) -> None:
        del self._connections[connection.number]
        self._strangers.remove(connection.number)
        self.core.on_disconnected(connection.number, clock())
        self._pump()

    def _on_revoked(self, cluster: str) -> None:
        """Close each of the cluster's connections whose key is revoked or provisional."""
        for connection in list(self._connections.values()):
            if connection.cluster != cluster:
                continue
            if connection.provisional or not self.registry.accepts(cluster, connection.key):
                connection.abort()
        self.core.forget(cluster + _PROVISIONAL)
        if cluster not in self.registry.clusters:
            self.core.restart(cluster, clock())

    def _on_confirmed(self, cluster: str, key: str) -> None:
        """Turn the connections that use the newly confirmed `key` into regular connections of the cluster."""
        for connection in self._connections.values():
            if (connection.cluster, connection.key) == (cluster, key):
                connection.provisional = False
        self.core.rename(cluster + _PROVISIONAL, cluster, clock())
        self._on_revoked(cluster)
        self._pump()

    def _is_connected(self, cluster: str) -> bool:
        return any(one.cluster == cluster and not one.provisional for one in self._connections.values())

    def _drop(self, number: int, reason: str) -> None:
        self._log.warning(f"connection closed: {reason}", address=self._connections[number].address)
        self._connections[number].abort()

    def close(self) -> None:
        """Close all connections. No final votes are sent, because the nodes detect the disconnect themselves."""
        self._alarm.close()
        for connection in self._connections.values():
            connection.abort()

    # -- the core ------------------------------------------------------------------------------------------------------

    def _on_alarm(self) -> None:
        self.core.handle_timeout(clock())
        self._pump()

    def _pump(self) -> None:
        """Carry out the pending I/O requests of the arbiter's core, and set the timer for its next deadline."""
        while (event := self.core.next_event()) is not None:
            match event:
                case Send(client, data):
                    if client in self._connections and not self._connections[client].send(data):
                        self._drop(client, "the node does not read its messages")
                case StartTls(client, received):
                    if client in self._connections:
                        self._connections[client].start_tls(received)
                case Close(client, reason):
                    self._close(client, reason)
                case SaveRecord(receipt, cluster, data):
                    self._start(self._save(receipt, file_of(RECORDS, cluster), data))
                case ProbeDisk(receipt):
                    self._start(self._save(receipt, PROBE, os.urandom(PROBE_SIZE)))
                case Enroll():
                    self._start(self._enroll(event))
        due = self.core.next_timeout()
        if due is not None:
            self._alarm.set(due)

    def _close(self, number: int, reason: str) -> None:
        connection = self._connections.get(number)
        if connection is not None and connection.is_open:
            self._log.warning(f"connection closed: {reason}", address=connection.address)
            connection.close()

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _save(self, receipt: int, name: str, data: bytes) -> None:
        error = None
        try:
            await self._files.write_record(PROBE if name.endswith(_PROVISIONAL) else name, data)
        except OSError as failure:
            error = failure.strerror or str(failure)
        self.core.on_saved(receipt, error, clock())
        self._pump()

    async def _enroll(self, asked: Enroll) -> None:
        """Answer a request for a certificate.

        A refusal consists of two lines: the reason and a hint.
        """
        try:
            certificate = await self._certificate(asked) if asked.request or asked.stage else b""
            reply = EnrollReply(time.time(), certificate, self.registry.identity.authority, stage=asked.stage)
        except ClientError as error:
            reply = EnrollReply(time.time(), refusal=f"{error.message}\n{error.hint}")
            if connection := self._connections.get(asked.client):
                self._log.warning(f"enrollment refused: {error.message}", address=connection.address)
        if asked.client in self._connections:
            self.core.answer_enrollment(asked.client, reply, clock())
            self._pump()

    async def _certificate(self, asked: Enroll) -> bytes:
        """Carry out an enrollment request. Return the new certificate, or b"" if the request does not produce one.

        A node that has authenticated with its cluster's current certificate needs no token. Cluster names are
        case-sensitive. Raises ClientError if the request is refused or fails.
        """
        connection, cluster = self._connections.get(asked.client), asked.cluster
        if connection is not None and asked.authorized and cluster == connection.cluster:
            if not connection.provisional:
                return (
                    await self.registry.enroll_new_key(cluster, asked.request, connection.key) if asked.request else b""
                )
            if asked.stage == Stage.CONFIRM:
                await self.registry.confirm(cluster, connection.key)
                self._on_confirmed(cluster, connection.key)
                return b""
        token = asked.token.decode(errors="replace")
        if not token or asked.stage == Stage.CONFIRM:
            text = "the cluster's key is no longer valid"
            raise Denied(text, "create a token on the arbiter's host with `clusterd-qnetd invite`, and use that")
        if asked.stage == Stage.PROVISIONAL:
            return await self.registry.enroll_provisionally(cluster, asked.request, token, asked.former)
        if asked.stage:
            await self.registry.check(cluster, token, asked.former)
            return b""
        return await self.registry.enroll(cluster, asked.request, token)
