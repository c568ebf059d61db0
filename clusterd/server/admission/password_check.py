"""Checks a user's password together with their second factor, and limits guesses.

All passwords that arrive from the network are checked by `PasswordCheck.verify`. guesses.py explains the delays.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import json
import os
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Callable

from cfs.errors import Denied
from cfs.tree.state import TreeState
from clusterd.auth import password, totp
from clusterd.auth.rate_limit import FREE_FAILURES, Attempts, counted_address
from clusterd.server.admission.guesses import FREE_ADDRESSES, Guesses, Table
from clusterd.server.admission.known_addresses import KnownAddresses
from clusterd.server.admission.used_codes import UsedCodes
from transport.errors import Refused

WRONG_CODE = "wrong password or code: a code works only once, and after many wrong ones you have to wait up to an hour"
MAX_WAITING = 8
"""Maximum number of passwords from one address that wait for their check."""
_MAX_REFUSED = 1024
"""Maximum number of wrong passwords that are remembered."""


class NotAdmitted(Denied):
    """Raised if the secret is wrong, or if the host's address is temporarily blocked after too many failures."""


def require_tree(read: Callable[[], TreeState]) -> TreeState:
    """Return the tree with the secrets. Raises Refused while it is unreadable, without telling a stranger why."""
    try:
        return read()
    except Refused:
        raise Refused("this node cannot check secrets now: try again, or run `clusterctl status` on it") from None


class PasswordCheck:
    """Checks passwords on one node, for joining hosts and for users of the web interface.

    clock:  returns monotonic seconds.
    wall:   returns Unix time.
    report: adds an entry to the cluster log.
    """

    def __init__(
        self,
        guesses: Guesses,
        known: KnownAddresses,
        used: UsedCodes,
        clock: Callable[[], float],
        wall: Callable[[], float],
        report: Callable[[str], None],
    ) -> None:
        self.guesses = guesses
        self.known = known
        self.used = used
        self._clock = clock
        self._wall = wall
        self._report = report
        self._attempts = Attempts()
        self._refused = OrderedDict[bytes, None]()  # digests of wrong passwords, which count only once
        self._digest_key = os.urandom(32)
        self._testing = asyncio.Lock()  # checking a password takes 40 ms of processor time
        self._waiting = Counter[str]()  # address -> its passwords that wait or are being checked
        self._turns: dict[str, asyncio.Lock] = {}

    def require_attempt(self, address: str) -> None:
        """Raise NotAdmitted for an address with too many recent failures."""
        wait = self._attempts.wait(address, self._clock())
        if wait > 0:
            raise NotAdmitted(f"too many wrong passwords or tokens from {address}: wait {wait:.0f} s")

    def count_attempt(self, address: str) -> None:
        """Count a failed attempt from this address.

        Use this for secrets that are too long to guess, such as tokens.
        """
        self._attempts.failed(address, self._clock())

    async def verify(self, address: str, user: str, file: bytes, secret: str, code: str, instead: str) -> bool:
        """Return True if the password is correct. A user with a second factor also needs a valid, unused code.

        All failures are reported and counted alike, so an attacker without the code cannot confirm a password. Repeats
        of the same failure count only once, so the delay does not grow for a host that keeps sending an old password.

        file:    the content of the user's password file.
        instead: advice on how to proceed without a password, for use in error messages.
        Raises NotAdmitted while this address is rate-limited.
        Raises Refused if a member does not confirm that the code is unused.
        """
        factor = totp.read_factor(file)
        digest = hmac.digest(self._digest_key, file + json.dumps([secret, code]).encode(), "sha256")
        self._require_guess(address, user, instead)
        async with self._turn_of(address):
            async with self._testing:
                self._require_guess(address, user, instead)  # other attempts may have failed in the meantime
                if digest in self._refused:
                    self.count_attempt(address)
                    return False
                hashed = totp.password_part(file)
                right = await asyncio.get_running_loop().run_in_executor(None, password.matches, secret, hashed)
            if right and (factor is None or await self._use_code(address, user, factor, code)):
                self.known.add(user, address)
                return True
            self._count_failure(address, user)
            self._refused[digest] = None
            if len(self._refused) > _MAX_REFUSED:
                self._refused.popitem(last=False)
            return False

    @contextlib.asynccontextmanager
    async def _turn_of(self, address: str) -> AsyncIterator[None]:
        """Serialize the password checks for each address, so that one address cannot fill the shared queue."""
        counted = counted_address(address)
        if self._waiting[counted] >= MAX_WAITING:
            raise NotAdmitted(f"too many passwords from {address} at once: try again")
        self._waiting[counted] += 1
        try:
            async with self._turns.setdefault(counted, asyncio.Lock()):
                yield
        finally:
            self._waiting[counted] -= 1
            if not self._waiting[counted]:
                del self._waiting[counted], self._turns[counted]

    async def _use_code(self, address: str, user: str, factor: totp.Factor, code: str) -> bool:
        """Return True if a user's TOTP code is valid, and mark it as used. The password must already be verified."""
        if not code or self.guesses.total("codes", user).wait(self._wall()) > 0:
            return False
        step = factor.find_step(code, self._wall())
        if step is not None:
            return await self.used.claim(user, step)
        self.guesses.count("codes", user)
        if self.guesses.total("codes", user).failures == FREE_FAILURES:
            text = (
                f"{FREE_FAILURES} wrong second-factor codes with the correct password of {user}, "
                f"the last from {address}"
            )
            self._report(f"{text}: check the clock of the user's device, or change the password")
        return False

    def _row_of(self, address: str, user: str) -> tuple[Table, str]:
        """Return the table and the row that count this user's wrong passwords from this address."""
        counted = counted_address(address)
        return ("known", f"{user} from {counted}") if self.known.is_known(user, address) else ("addresses", counted)

    def _require_guess(self, address: str, user: str, instead: str) -> None:
        """Raise NotAdmitted if this address must wait before its next attempt at this user's password."""
        self.require_attempt(address)
        table, name = self._row_of(address, user)
        if (wait := self.guesses.total(table, name).wait(self._wall())) > 0:
            raise NotAdmitted(f"too many wrong passwords from {address}: wait {max(wait, 1):.0f} s, or {instead}")
        if table == "addresses" and (wait := self.guesses.common_wait()) > 0:
            raise NotAdmitted(f"too many wrong passwords in this cluster: wait {max(wait, 1):.0f} s, or {instead}")

    def _count_failure(self, address: str, user: str) -> None:
        self.count_attempt(address)
        before = self.guesses.guessing_addresses().failures
        self.guesses.count(*self._row_of(address, user))
        if before < FREE_ADDRESSES <= self.guesses.guessing_addresses().failures:
            text = f"wrong passwords from {FREE_ADDRESSES} addresses, the last from {address}"
            self._report(f"{text}: new addresses have to wait longer and longer; one-time tokens always work")
