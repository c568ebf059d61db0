"""Measures networks. A daemon uses its cluster's sockets; other programs open their own.

The two hosts of a measurement share a secret, with which the requests are signed. `Probing.probe` sends the requests
and measures the paths. On the other host, `Probing.listen` answers the requests and returns their senders.

The I/O-free core is in transport/probe/. This module connects it to a timer and sockets, and lets callers await the
results.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from contextlib import suppress

from clusterd.control.responses.network import ProbeHeard, ProbeRow
from transport.errors import Refused
from transport.ids import LinkId
from transport.io.alarm import clock
from transport.io.waiters import Waiters
from transport.link.events import Address, format_address
from transport.probe.listener import Listener, RequestRun
from transport.probe.prober import PathMeasurement, ProbePath, Prober
from transport.probe.service import ProbeService

Send = Callable[[LinkId, Address, list[bytes]], None]

MAX_PARALLEL = 16
"""Maximum number of paths measured at once, each with 50 small packets per second. More could delay other work."""
LEAVING = "this node is leaving the cluster and can no longer measure networks"
QUIET_TIME = 2.0
"""Seconds without a request after which another host's measurement counts as complete."""
_CHECK_INTERVAL = 0.1  # seconds between checks for the end of a measurement


class Probing:
    """Measures network paths to other hosts, and answers their probes.

    send: sends datagrams on a link's socket; several datagrams go out as one batch (see UdpSockets.send_probes).
    busy: called with True while probe datagrams are expected, and with False otherwise.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        send: Send,
        busy: Callable[[bool], None] = lambda wanted: None,
    ) -> None:
        self._loop = loop
        self._send = send
        self._busy = busy
        self._service = ProbeService(os.urandom, self._measured)
        self._waiting: Waiters[int, PathMeasurement] = Waiters(loop)
        self._free = asyncio.Semaphore(MAX_PARALLEL)
        self._timer: asyncio.TimerHandle | None = None
        self._closed = asyncio.Event()

    # -- calls -----------------------------------------------------------------------------------------------

    async def probe(self, ways: Sequence[ProbePath], secret: bytes, seconds: float = 1.0) -> list[PathMeasurement]:
        """Measure each path and return the results in the same order.

        seconds: duration of each path's measurement, at most 60. Measuring the path's MTU takes up to another second.

        Network problems never raise an error. Raises Refused if the node is leaving. May be cancelled.
        """
        return list(await asyncio.gather(*(self._one(way, secret, seconds) for way in ways)))

    async def listen(self, secret: bytes, seconds: float, once: bool = False) -> list[RequestRun]:
        """Answer probes signed with this secret for `seconds` seconds, then return their senders.

        once: True to stop as soon as the first measurement has ended.

        Raises QueueFull if too many network checks are in progress. Raises Refused if the node is leaving the cluster.
        May be cancelled.
        """
        listener = self.start_listening(secret, seconds)
        try:
            while (now := clock()) < listener.until:
                runs = listener.runs.values()
                if once and runs and now - max(run.last for run in runs) > QUIET_TIME:
                    break
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._closed.wait(), min(_CHECK_INTERVAL, listener.until - now))
                    raise Refused(LEAVING)
        finally:
            self._service.stop_listener(listener)
            self._pump()
        return list(listener.runs.values())

    def start_listening(self, secret: bytes, seconds: float) -> Listener:
        """Start answering probes signed with this secret, and return a Listener immediately.

        The senders are collected in `Listener.runs`. Raises QueueFull if too many network checks are in progress.
        """
        listener = self._service.start_listener(secret, clock() + seconds)
        self._pump()
        return listener

    # -- events of the sockets -------------------------------------------------------------------------------

    def receive_datagram(self, link: LinkId, source: Address, data: bytes, now: float) -> bool:
        """Process a probe datagram, which begins with FIRST_BYTE. Return False if it matches no active measurement."""
        ours = self._service.receive(link, source, data, now)
        if ours:
            self._pump()
        return ours

    def on_refused(self, link: LinkId, address: Address, reason: str) -> None:
        """Record that a socket reported an address as unreachable."""
        self._service.on_refused(link, address, reason)

    def close(self) -> None:
        """Stop measuring, and raise Refused in all waiting callers."""
        self._closed.set()
        self._waiting.fail_all(Refused(LEAVING))

    # -- internals -------------------------------------------------------------------------------------------

    async def _one(self, way: ProbePath, secret: bytes, seconds: float) -> PathMeasurement:
        async with self._free:
            prober = self._service.start_probe(way, secret, seconds, clock())
            try:
                return await self._waiting.wait(prober.run, self._pump)
            finally:
                self._service.cancel_probe(prober)
                self._pump()

    def _measured(self, prober: Prober) -> None:
        self._waiting.resolve(prober.run, prober.result())

    def _pump(self) -> None:
        """Send all datagrams that are due, and set the timer for the next deadline."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        now = clock()
        due = self._service.next_timeout()
        if due is not None and now >= due:
            self._service.handle_timeout(now)
            due = self._service.next_timeout()
        while (out := self._service.poll_transmit(now)) is not None:
            self._send(*out)
        self._busy(self._service.is_active)
        if due is not None:
            self._timer = self._loop.call_later(max(0.001, due - now), self._pump)


def encode_result(way: ProbePath, local: Address | None, measured: PathMeasurement) -> ProbeRow:
    """Convert a path's measurement to a ProbeRow, the format used in the public API.

    local: this host's address on the measured path.
    """
    silent = not measured.answered
    reason = (measured.refused or "no answer") if silent else None
    return {
        "name": way.name,
        "link": way.link,
        "local": format_address(local) if local is not None else None,
        "remote": format_address(way.address),
        "state": "measured" if not silent else "refused" if measured.refused else "silent",
        "reason": reason,
        "sent": measured.sent,
        "answered": measured.answered,
        "latency_s": _rounded(measured.latency),
        "latency_max_s": _rounded(measured.latency_max),
        "jitter_s": _rounded(measured.jitter),
        "loss_there": _rounded(measured.loss_there),
        "loss_back": _rounded(measured.loss_back),
        "mtu_there": measured.mtu_there,
        "mtu_back": measured.mtu_back,
        "mtu_wanted": way.largest,
        "trains_there": measured.trains_there,
        "trains_back": measured.trains_back,
    }


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 6)


def encode_heard(heard: RequestRun) -> ProbeHeard:
    return {
        "link": heard.link,
        "remote": format_address(heard.source),
        "heard": heard.received,
        "loss": _rounded(1 - heard.received / heard.highest) if heard.highest else None,
    }
