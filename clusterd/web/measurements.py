"""Measures networks while a dialog is open, without delaying the page."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from clusterd.config.defaults import WEB_PORT
from clusterd.netcheck.findings import GOOD_LATENCY, HIGH_LOSS, Level, list_hosts
from clusterd.netcheck.tcp_latency import HostLatency, measure_host

REPEAT_AFTER = 15.0
"""Seconds after which a result is measured again if a page still shows it."""
RESULT_TIMEOUT = 0.3
"""Maximum number of seconds that a page waits for results. Networks of one site are measured by then."""
MAX_KEPT = 64
_MAX_PARALLEL = 16  # hosts

Targets = tuple[tuple[str, str], ...]
"""The hosts to measure: their names and addresses."""


class NetworkQuality(NamedTuple):
    """The measured quality of a network, which is that of its worst path.

    silent: names of the hosts that have not answered.
    """

    latency_s: float | None
    loss: float
    silent: tuple[str, ...]

    @classmethod
    def summarize(cls, hosts: Mapping[str, HostLatency]) -> NetworkQuality:
        silent = tuple(name for name, one in hosts.items() if one.latency_s is None)
        heard = [one for one in hosts.values() if one.latency_s is not None]
        latency = max((one.latency_s or 0.0 for one in heard), default=None)
        return cls(latency, max((one.loss for one in heard), default=0.0), silent)

    @property
    def level(self) -> Level:
        latency = self.latency_s or 0.0
        if self.silent or self.loss >= HIGH_LOSS:
            return "bad"
        return "usable" if latency > GOOD_LATENCY or self.loss else "good"

    @property
    def silent_names(self) -> str:
        return list_hosts(self.silent)


class Measurements:
    """Keeps the latest result for each network that open pages show.

    notify: called after each measurement, so that these pages are updated.
    """

    def __init__(self, notify: Callable[[], Awaitable[None]]) -> None:
        self._notify = notify
        self._results: dict[Targets, tuple[float, NetworkQuality]] = {}
        self._running: dict[Targets, asyncio.Task[None]] = {}
        self._free = asyncio.Semaphore(_MAX_PARALLEL)

    async def read(self, networks: list[Targets]) -> dict[Targets, NetworkQuality]:
        """Return the cached results for these networks, and start a measurement where a result is missing or old."""
        now = time.monotonic()
        for targets in networks[:MAX_KEPT]:
            measured, _ = self._results.get(targets, (-REPEAT_AFTER, None))
            if targets and targets not in self._running and now - measured >= REPEAT_AFTER:
                self._running[targets] = asyncio.create_task(self._measure(targets))
        unknown = self._running.keys() - self._results.keys()
        if first := [self._running[targets] for targets in networks if targets in unknown]:
            await asyncio.wait(first, timeout=RESULT_TIMEOUT)
        return {targets: self._results[targets][1] for targets in networks if targets in self._results}

    async def _measure(self, targets: Targets) -> None:
        async def measure_one(address: str) -> HostLatency:
            async with self._free:
                return await measure_host(address, WEB_PORT)

        try:
            found = await asyncio.gather(*(measure_one(address) for _, address in targets))
            names = [name for name, _ in targets]
            self._results.pop(targets, None)
            self._results[targets] = time.monotonic(), NetworkQuality.summarize(dict(zip(names, found, strict=True)))
            while len(self._results) > MAX_KEPT:
                del self._results[next(iter(self._results))]
        finally:
            del self._running[targets]
        await self._notify()
