"""Limits the connections and log lines of *strangers*: hosts without a valid certificate, such as port scanners.

When a limit is reached, a new connection evicts an existing one. The victim is the oldest connection from the address
that has the most. As a result, no host can prevent a cluster's nodes from connecting.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable
from typing import Any

from clusterd.auth.rate_limit import counted_address
from quorum.rate_limited_log import RateLimitedLog
from transport.core import Log

MAX_STRANGERS = 100
MAX_PER_ADDRESS = 64
"""Maximum number of concurrent strangers from one address. All nodes of a cluster may share one."""
LOG_EVERY = 60.0
"""Seconds between two log lines about one address."""
_MAX_ADDRESSES = 1000


class Strangers:
    """Tracks the connections without a valid certificate and their source addresses, oldest first."""

    def __init__(self) -> None:
        self._addresses: dict[int, str] = {}

    def add(self, connection: int, address: str) -> int | None:
        """Add a connection. If a limit is reached, evict an older one and return it for the caller to close."""
        new, counts = counted_address(address), Counter(self._addresses.values())
        replaced = None
        if counts[new] >= MAX_PER_ADDRESS:
            replaced = self._remove_oldest(new)
        elif len(self._addresses) >= MAX_STRANGERS:
            replaced = self._remove_oldest(counts.most_common(1)[0][0])
        self._addresses[connection] = new
        return replaced

    def _remove_oldest(self, address: str) -> int:
        number = next(number for number, other in self._addresses.items() if other == address)
        del self._addresses[number]
        return number

    def remove(self, connection: int) -> None:
        self._addresses.pop(connection, None)


class AddressLog:
    """A Log that writes at most one warning per minute for each value of the field `address`.

    There is also an overall limit, because one host can use thousands of addresses. Warnings with a `cluster` field are
    exempt from the overall limit, because only hosts with a certificate can cause them. They are limited per address
    and cluster. Other log levels, and warnings without an address, are not limited.
    """

    def __init__(self, log: Log, clock: Callable[[], float]) -> None:
        self._log = log
        self._strangers = RateLimitedLog(log)
        self._clock = clock
        self._lines: OrderedDict[tuple[str, str], tuple[float, int]] = OrderedDict()  # -> last line, lines since

    def debug(self, event: str, **fields: Any) -> None:
        self._log.debug(event, **fields)

    def info(self, event: str, **fields: Any) -> None:
        self._log.info(event, **fields)

    def warning(self, event: str, **fields: Any) -> None:
        if "address" not in fields:
            self._log.warning(event, **fields)
            return
        key, now = (counted_address(fields["address"]), fields.get("cluster", "")), self._clock()
        last, suppressed = self._lines.pop(key, (float("-inf"), 0))
        if now < last + LOG_EVERY:
            self._lines[key] = last, suppressed + 1
            return
        self._lines[key] = now, 0
        if len(self._lines) > _MAX_ADDRESSES:
            self._lines.popitem(last=False)
        self._strangers.now = now
        log = self._log if "cluster" in fields else self._strangers
        log.warning(event + (f" ({suppressed} earlier lines suppressed)" if suppressed else ""), **fields)

    def error(self, event: str, **fields: Any) -> None:
        self._log.error(event, **fields)
