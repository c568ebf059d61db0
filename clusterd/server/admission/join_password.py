"""Checks the cluster's password for a joining host, together with the second factor of `admin`.

A join takes several requests, but a TOTP code works only once. The member that has accepted a code therefore keeps
accepting it from the same address for the same host name. This ends when the host is admitted, or after JOIN_TIME.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable

from clusterd.auth import totp
from clusterd.auth.web_users import ADMIN
from clusterd.control.errors import CodeRequired
from clusterd.server.admission.password_check import NotAdmitted, PasswordCheck

JOIN_TIME = 300.0
"""Seconds from the first request of a join to its last one."""
_USE_TOKEN = "use a one-time token (run `clusterctl node invite` on one of its nodes)"


class JoinPassword:
    """Checks the cluster password and the TOTP code that joining hosts send.

    clock: returns monotonic time in seconds.
    """

    def __init__(self, passwords: PasswordCheck, clock: Callable[[], float]) -> None:
        self._passwords = passwords
        self._clock = clock
        self._begun: dict[str, tuple[bytes, float]] = {}  # host name -> digest of all that it has sent, and its end

    async def verify(self, address: str, name: str, file: bytes, secret: str, code: str) -> bool:
        """Return True if the password and the TOTP code allow this host to join.

        file: the content of the password file.
        Raises CodeRequired if a code is needed but missing. Errors from `PasswordCheck.verify` are passed on.
        """
        if totp.read_factor(file) is None:
            return await self._passwords.verify(address, ADMIN, file, secret, code, _USE_TOKEN)
        if not code:  # whatever the password is
            raise CodeRequired(
                "the cluster's password also needs a second-factor code of the user `admin`: enter a code, "
                f"or {_USE_TOKEN}"
            )
        self._passwords.require_attempt(address)
        now = self._clock()
        self._begun = {host: one for host, one in self._begun.items() if now < one[1]}
        digest = hashlib.sha256(file + json.dumps([address, secret, code]).encode()).digest()
        if name in self._begun and self._begun[name][0] == digest:
            return True
        if not await self._passwords.verify(address, ADMIN, file, secret, code, _USE_TOKEN):
            return False
        self._begun[name] = (digest, now + JOIN_TIME)
        return True

    def require_unfinished(self, name: str, file: bytes) -> None:
        """Raise NotAdmitted if the host's TOTP code was used up after it was verified.

        This happens when a host with the same name has been admitted in the meantime.
        """
        if totp.read_factor(file) is not None and name not in self._begun:
            raise NotAdmitted(f"this code has been used: try again with the next one, or {_USE_TOKEN}")

    def finish(self, name: str) -> None:
        """Stop accepting the code of a host that has been admitted."""
        self._begun.pop(name, None)
