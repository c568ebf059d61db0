"""Notices the end of a user's session or API token, for streams and terminals that have no connection to the daemon."""

from __future__ import annotations

import asyncio
import contextlib
import time

from clusterd.admission.sessions import LIFETIME, Ticket
from clusterd.client import AsyncClient, ClientError, Denied
from clusterd.control.server.session import CHECK_INTERVAL


async def wait_until_revoked(path: str, credential: str, permission: str) -> None:
    """Return when the daemon refuses a credential, or its user has lost a permission.

    A daemon that does not answer revokes nothing, because an administrator may be restarting it in a terminal. An open
    stream counts as a use of the session, so the ticket is renewed.

    path:       the daemon's socket.
    permission: "read" or "write".
    """
    while True:
        await asyncio.sleep(CHECK_INTERVAL)
        try:
            async with AsyncClient(path, name="clusterd-web", credential=credential) as client:
                if permission not in (await client.connect()).may:
                    return
        except Denied:
            return
        except ClientError:
            continue
        ticket = Ticket.parse(credential)
        if ticket is not None and time.time() - ticket.issued > LIFETIME / 2:
            with contextlib.suppress(ClientError):
                async with AsyncClient(path, name="clusterd-web") as service:
                    credential = (await service.renew_session(credential))["ticket"]
