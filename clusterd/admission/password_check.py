"""Checks passwords, and limits guesses: per address, and in the whole cluster.

An attacker may have many addresses and try all members. Therefore each node publishes its count of wrong passwords as a
status value, and all connected nodes add up the counts. This works with and without quorum.
"""

from __future__ import annotations

import asyncio
import hmac
import os
from collections import OrderedDict
from collections.abc import Callable

from cfs.errors import Denied
from clusterd.admission import password
from clusterd.admission.member_query import StatusValues
from clusterd.admission.rate_limit import FREE_FAILURES, Attempts, ClusterFailures

KEY = "clusterd/wrong-passwords"
"""The status value with a node's ClusterFailures."""
_MAX_REFUSED = 1024
"""Maximum number of wrong passwords that are remembered."""


class NotAdmitted(Denied):
    """Raised if the secret is wrong, or if the host's address is temporarily blocked after too many failures."""


class PasswordCheck:
    """Checks passwords on one node, for joining hosts and for users of the web interface.

    values: this node's access to the status values.
    clock:  returns monotonic seconds.
    wall:   returns Unix time.
    report: adds an entry to the cluster log.
    """

    def __init__(
        self,
        values: StatusValues,
        clock: Callable[[], float],
        wall: Callable[[], float],
        report: Callable[[str], None],
    ) -> None:
        self._values = values
        self._clock = clock
        self._wall = wall
        self._report = report
        self._attempts = Attempts()
        self._own = ClusterFailures()
        self._refused = OrderedDict[bytes, None]()  # digests of wrong passwords, which count only once
        self._digest_key = os.urandom(32)
        self._testing = asyncio.Lock()  # checking a password takes 40 ms of processor time

    def require_attempt(self, address: str) -> None:
        """Raise NotAdmitted for an address with too many recent failures."""
        wait = self._attempts.wait(address, self._clock())
        if wait > 0:
            raise NotAdmitted(f"too many wrong passwords or tokens from {address}: wait {wait:.0f} s")

    def count_attempt(self, address: str) -> None:
        """Count a wrong secret that cannot be guessed, such as a token."""
        self._attempts.failed(address, self._clock())

    async def is_password(self, address: str, secret: str, file: bytes, instead: str) -> bool:
        """Return True if the password matches. Count a wrong one for the address and for the whole cluster.

        The cluster counts each wrong password only once, so a host that repeats one does not make others wait.

        file:    the content of the password file.
        instead: how to proceed without a password, for the error.
        Raises NotAdmitted while this address or the cluster accepts no passwords.
        """
        self.require_attempt(address)
        async with self._testing:
            self.require_attempt(address)  # other attempts from this address may have failed in the meantime
            digest = hmac.digest(self._digest_key, file + secret.encode("utf-8", "surrogateescape"), "sha256")
            if digest in self._refused:
                self.count_attempt(address)
                return False
            wait = self._count().wait(self._wall())
            if wait > 0:
                raise NotAdmitted(f"too many wrong passwords in this cluster: wait {wait:.0f} s, or {instead}")
            if await asyncio.get_running_loop().run_in_executor(None, password.matches, secret, file):
                return True
            self._count_failure(address)
            self._refused[digest] = None
            if len(self._refused) > _MAX_REFUSED:
                self._refused.popitem(last=False)
            return False

    def _count(self) -> ClusterFailures:
        """Return the wrong passwords on all connected nodes that still count."""
        now, values = self._wall(), self._values
        others = [values.get_value(node, KEY) for node in values.names() if node != values.me]
        counts = [ClusterFailures.read(data, now) for data in (self._own.encode(), *others)]
        return ClusterFailures(sum(one.failures for one in counts), max(one.time for one in counts))

    def _count_failure(self, address: str) -> None:
        self.count_attempt(address)
        now = self._wall()
        self._own = ClusterFailures(ClusterFailures.read(self._own.encode(), now).failures + 1, now)
        self._values.set_value(KEY, self._own.encode())
        if (count := self._count().failures) == FREE_FAILURES:
            text = f"{count} wrong passwords, the last from {address}"
            self._report(f"{text}: passwords are accepted less and less often; one-time tokens always work")
