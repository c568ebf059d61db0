"""Detects the end of a session or API token, for streams and terminals that have no connection to the daemon."""

from __future__ import annotations

import asyncio
import contextlib
import time

from clusterd.auth.credentials import CHECK_INTERVAL
from clusterd.auth.sessions import LIFETIME, Ticket
from clusterd.client import AsyncClient, ClientError, Denied


async def wait_until_revoked(path: str, credential: str, permission: str, timeout: float | None = None) -> bool:
    """Wait until the daemon rejects a credential or its user loses `permission`, and then return True.

    A session ticket is renewed while waiting, because an open stream counts as use of the session.

    path:       the path of the daemon's socket.
    permission: "read" or "write".
    timeout:    return False if the daemon has not answered for this many seconds. It should be long enough for the
                daemon to restart. None waits forever.
    """
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout) as limit:
            while True:
                await asyncio.sleep(CHECK_INTERVAL)
                try:
                    async with AsyncClient(path, name="clusterd-web", credential=credential) as client:
                        if permission not in (await client.connect()).may:
                            return True
                except Denied:
                    return True
                except ClientError:
                    continue
                if timeout is not None:
                    limit.reschedule(asyncio.get_running_loop().time() + timeout)
                credential = await _renew(path, credential)
    return False


async def _renew(path: str, credential: str) -> str:
    """Renew a session ticket that has reached half its lifetime. Return any other credential unchanged."""
    ticket = Ticket.parse(credential)
    if ticket is not None and time.time() - ticket.issued > LIFETIME / 2:
        with contextlib.suppress(ClientError):
            async with AsyncClient(path, name="clusterd-web") as service:
                return (await service.renew_session(credential))["ticket"]
    return credential
