"""Reports a problem if a node's custom certificate is unusable or was not renewed in time."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from clusterd.control.responses.status import Problem
from clusterd.health.problems import warning
from clusterd.host.own_certificate import OwnCertificate, UnusableError, load_own_certificate


class OwnCertificateCheck:
    """Checks a node's custom certificate, and reloads it whenever its files have changed.

    read: returns the certificate and its key, or None if the node has none.
    """

    def __init__(self, read: Callable[[], tuple[bytes, bytes] | None]) -> None:
        self._read = read
        self._files: tuple[bytes, bytes] | None = None
        self._loaded: OwnCertificate | str = ""  # or the reason why it cannot be used

    async def find_problem(self, node: int, name: str) -> Problem | None:
        """Return the problem with this node's custom certificate, if any. The cluster never needs this certificate."""
        files = self._read()
        if files is None:
            return None
        if files != self._files:
            try:
                self._loaded = await asyncio.to_thread(load_own_certificate, *files)
            except UnusableError as error:
                self._loaded = str(error)
            self._files = files
        found, now, subject = self._loaded, time.time(), f"{name}'s own certificate"
        fix = f"on {name}: clusterctl certificate set CHAIN KEY, or clusterctl certificate remove"
        if isinstance(found, str):
            text = f"{subject} cannot be used: {found}"
            return warning("certificates", node, text, fix, code="own_certificate_unusable")
        if found.start > now:
            text = f"{subject} is not valid before {time.strftime('%Y-%m-%d %H:%M UTC', time.gmtime(found.start))}"
            return warning("certificates", node, text, f"Check the clock, or {fix}", code="own_certificate_unusable")
        end = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(found.end))
        if found.end <= now:
            return warning("certificates", node, f"{subject} expired on {end}", fix, code="own_certificate_expired")
        if found.is_due(now):
            return warning("certificates", node, f"{subject} expires on {end}", fix, code="own_certificate_expires")
        return None
