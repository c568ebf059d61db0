"""Writes failed logins to this node's journal, and a summary of them to the audit log.

An attacker can cause any number of failed logins. A failed login therefore changes nothing in the cluster, and the
journal lines are rate-limited. The format of these lines must not change, because packaging/fail2ban/clusterd.conf
matches them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from clusterd.server.handlers.allowance import Allowance
from clusterd.text import plural
from transport.core import Log

SUMMARY_INTERVAL = 600.0
"""Seconds from a failed login to the summary that includes it."""
_MAX_COUNTED = 1024  # addresses


class FailedLogins:
    """Reports the failed logins of one node.

    clock:     returns monotonic seconds.
    later:     calls a function after a number of seconds.
    summarize: adds a text to the audit log.
    """

    def __init__(
        self,
        log: Log,
        clock: Callable[[], float],
        later: Callable[[float, Callable[[], None]], object],
        summarize: Callable[[str], None],
    ) -> None:
        self._log = log
        self._clock = clock
        self._later = later
        self._summarize = summarize
        self._per_address = Allowance(10, 10.0)  # more than fail2ban needs for a ban
        self._in_all = Allowance(200, 0.2)
        self._count = 0
        self._by_address: Counter[str] = Counter()

    def add(self, address: str, method: str, user: str) -> None:
        """Report a failed login.

        address: the caller's IP address, or "" for a local caller.
        method:  a fixed keyword that identifies the kind of credential.
        user:    the name of an existing user or token, or "". Never pass an unknown name, because it may be a password
                 that was typed into the wrong field.
        """
        address, now = address or "-", self._clock()
        if self._per_address.take(address, now) and self._in_all.take(None, now):
            self._log.warning(f"login failed: address={address} method={method} user={user or '-'}")
        if not self._count:
            self._later(SUMMARY_INTERVAL, self._write_summary)
        self._count += 1
        if address in self._by_address or len(self._by_address) < _MAX_COUNTED:
            self._by_address[address] += 1

    def _write_summary(self) -> None:
        count, addresses = self._count, self._by_address
        self._count, self._by_address = 0, Counter()
        sources = [f"{n} from {'this host' if at == '-' else at}" for at, n in addresses.most_common(3)]
        sources += ["others from further addresses"] * (len(addresses) > 3)
        minutes = SUMMARY_INTERVAL / 60
        self._summarize(f"{plural(count, 'failed login')} in {minutes:.0f} minutes: {', '.join(sources)}")
