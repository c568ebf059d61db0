"""Provides leases for the blocking client. A process holds a lease until it exits or the lease is released or lost.

    with cluster.lease("backup") as lease:
        ...
        cluster.transaction([{"op": "put", "path": "last-backup", "data": b"done"}], lease.condition)

A lease lasts as long as its connection to the daemon, so it needs no renewal. `lost` is set when the daemon reports
that the lease has ended, or when the daemon exits.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from clusterd.client import protocol
from clusterd.client.connection import Connection
from clusterd.client.errors import Failed, NoDaemon, Timeout, from_wire
from clusterd.paths import LEASES

if TYPE_CHECKING:
    from clusterd.client.sync import Client

DAEMON_GONE = "this node's daemon has exited"


def wait_timeout(wait: float | None) -> float | None:
    """Return the timeout in seconds for acquiring a lease, or None for no limit.

    The timeout is positive even if `wait` is 0, because writing the request to the store takes time.
    """
    return protocol.WRITE_TIMEOUT + protocol.GRACE if wait == 0 else wait


class Grant:
    """A lease as reported by the daemon. The base class for both clients' leases.

    token:  a number greater than every earlier holder's token, or 0 until the lease is held.
    before: number of processes ahead of this one in the queue.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.token = 0
        self.before = 0

    @property
    def condition(self) -> dict[str, int]:
        """A condition to pass to `transaction`. The transaction raises Conflict if the lease has changed hands."""
        return {f"{LEASES}/{self.name}": self.token}

    def on_event(self, event: Mapping[str, Any]) -> str:
        """Process an event about this lease. Return the reason if the lease was lost, otherwise "".

        Raises the daemon's error if the lease was refused.
        """
        state = event.get("state")
        if state == "refused":
            raise from_wire(event["error"])
        if state == "held":
            self.token = int(event["token"])
        elif state == "waiting":
            self.before = int(event["before"])
        return str(event["reason"]) if state == "lost" else ""

    def timed_out(self, seconds: float) -> Timeout:
        ahead = f"{self.before} ahead in the queue" if self.before else "no response from the cluster"
        return Timeout(
            f"lease {self.name} was not free within {seconds:g} s: {ahead}",
            "run `clusterctl lock list` to see its holder",
        )


class Lease(Grant):
    """A lease of the blocking client (see Client.lease). For use in one thread."""

    def __init__(self, client: Client, name: str, text: str, wait: float | None) -> None:
        super().__init__(name)
        self._client = client
        self._arguments = {"name": name, "text": text, "wait": wait != 0}
        self._wait = wait
        self._connection: Connection | None = None
        self._ident = 0  # the subscription's id; 0 if there is nothing to cancel, because it was refused
        self._lost = ""

    def __enter__(self) -> Lease:
        self.acquire()
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def acquire(self) -> None:
        """Wait until the lease is held.

        Raises Conflict if another process holds the lease and `wait` is 0, and Timeout if the wait expires.
        Raises NoQuorum if there is no quorum, and NoDaemon if the daemon cannot be reached.
        """
        self.release()
        self._lost, self.token, self.before = "", 0, 0
        client = self._client
        connection = self._connection = Connection.open(
            client.path, client.name, client.timeout, client.credential, client.origin
        )
        seconds, start, confirmed = wait_timeout(self._wait), time.monotonic(), False
        deadline = None if seconds is None else start + seconds
        first = start + min(client.timeout, seconds or client.timeout)
        try:
            self._ident = connection.request("lease", self._arguments, first)
            while not self.token:
                message = connection.receive(deadline if confirmed else first)
                if message.get("id") == self._ident:
                    confirmed = True
                    self._ident = 0 if "error" in message else self._ident
                    protocol.result_of(message)
                elif lost := self._on_message(message):
                    raise Failed(f"lease {self.name}: {lost}")
        except TimeoutError:
            self.release()
            if not confirmed and first != deadline:
                raise protocol.no_answer(client.path, client.timeout, "lease") from None
            raise self.timed_out(seconds or 0) from None
        except OSError as error:
            self.release()
            raise protocol.connection_error(client.path, error) from None
        except BaseException:
            self.release()
            raise

    def _on_message(self, message: Mapping[str, Any]) -> str:
        if "end" in message:
            return DAEMON_GONE
        event = message.get("event")
        return self.on_event(event) if isinstance(event, dict) else ""

    @property
    def lost(self) -> str:
        """The reason why the lease is no longer held, or "" while it is held. Reads the socket without blocking."""
        connection = self._connection
        if connection is None or self._lost:
            return self._lost or "the lease was released"
        try:
            while (message := connection.receive_ready()) is not None:
                self._lost = self._lost or self._on_message(message)
        except (OSError, NoDaemon):
            self._lost = DAEMON_GONE
        return self._lost

    def fileno(self) -> int:
        """Return a file descriptor that becomes readable (select, poll) when `lost` may have changed.

        A process that inherits the descriptor also holds the lease.
        """
        if self._connection is None:
            raise ValueError(f"lease {self.name} is not held")
        return self._connection.fileno()

    def release(self) -> None:
        """Release the lease, or leave the queue for it."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        try:
            if self._ident:
                connection.cancel(self._ident, time.monotonic() + self._client.timeout)
        except (OSError, protocol.NotClusterd):
            pass
        finally:
            connection.close()
