"""Rate-limits attempts to guess passwords and tokens, and computes the backoff after many failures.

Each member accepts five failed attempts per minute from one address. An IPv6 /64 network counts as one address, because
a host can use any address in it. Invariant: at most MAX_ADDRESSES addresses are stored.

The members also share their failure counts (guesses.py). After FREE_FAILURES failures, each further one doubles the
delay before the next attempt, up to an hour. Each hour without a failure reduces the count by one.
"""

from __future__ import annotations

import hashlib
import ipaddress
from collections import OrderedDict, deque
from typing import NamedTuple

FAILURES = 5
WINDOW = 60.0
"""Seconds for which a failure counts. This is also the longest wait."""
MAX_ADDRESSES = 1024
FREE_FAILURES = 10
"""Number of wrong guesses from which on the guesser has to wait."""
MAX_WAIT = 3600.0
"""The longest wait after a wrong password, and the time without failures that cancels one, in seconds."""


def canonical_address(address: str) -> str:
    """Return the canonical form of an address, with IPv4-mapped IPv6 addresses as IPv4.

    Text that is not an address is returned unchanged.
    """
    try:
        ip = ipaddress.ip_address(address)
    except ValueError:
        return address
    return str(getattr(ip, "ipv4_mapped", None) or ip)


def counted_address(address: str) -> str:
    """Return the key under which an address is rate-limited: an IPv4 address itself, or an IPv6 address's /64.

    All loopback addresses count as one, because any local user can choose among them.
    """
    found = canonical_address(address)
    try:
        if ipaddress.ip_address(found).is_loopback:
            return "127.0.0.1"
        return str(ipaddress.IPv6Network((found.partition("%")[0], 64), strict=False))
    except ValueError:
        return found


def counted_network(address: str) -> str:
    """Return the IPv4 /24 or IPv6 /48 network of an address, which usually belongs to one owner."""
    found = counted_address(address)
    try:
        ip = ipaddress.ip_network(found)
    except ValueError:
        return found
    return str(ip.supernet(new_prefix=24 if ip.version == 4 else 48))


def short_digest(name: str) -> str:
    """Return a short, fixed-length hash of an address or user name, for use in a node's published status values."""
    return hashlib.sha256(name.encode("utf-8", "replace")).hexdigest()[:16]


def doubled_wait(doublings: int, since: float, now: float) -> float:
    """Return the seconds that remain of a backoff that began at `since`.

    The backoff lasts 2**doublings seconds, but at most MAX_WAIT. Return 0 if `doublings` is negative.
    """
    return 0.0 if doublings < 0 else max(0.0, since + min(MAX_WAIT, 2.0 ** min(doublings, 32)) - now)


class Failures(NamedTuple):
    """The number of failed attempts to guess a secret, and the Unix time of the last attempt."""

    failures: int = 0
    time: float = 0.0

    def left_at(self, now: float) -> Failures:
        """Return the failures that still count at `now`. Ignore failures dated more than MAX_WAIT in the future."""
        if not 0 < self.time <= now + MAX_WAIT:
            return Failures()
        return Failures(max(0, self.failures - max(0, int((now - self.time) / MAX_WAIT))), self.time)

    def wait(self, now: float) -> float:
        """Return the number of seconds until the next guess is accepted; 0 if it is accepted now."""
        return doubled_wait(self.failures - FREE_FAILURES, self.time, now)


class Attempts:
    """Counts failures by address, regardless of how the address is written."""

    def __init__(self) -> None:
        self._failures: OrderedDict[str, deque[float]] = OrderedDict()

    def wait(self, address: str, now: float) -> float:
        """Return the number of seconds until this address may try again; 0 if it may try now."""
        address = counted_address(address)
        failures = self._failures.get(address)
        if failures is None:
            return 0.0
        while failures and failures[0] <= now - WINDOW:
            failures.popleft()
        if not failures:
            del self._failures[address]
        return failures[0] + WINDOW - now if len(failures) >= FAILURES else 0.0

    def failed(self, address: str, now: float) -> None:
        """Record a failure. If this exceeds MAX_ADDRESSES, drop the address whose last failure is the oldest."""
        address = counted_address(address)
        failures = self._failures.setdefault(address, deque(maxlen=FAILURES))
        failures.append(now)
        self._failures.move_to_end(address)
        if len(self._failures) > MAX_ADDRESSES:
            self._failures.popitem(last=False)
