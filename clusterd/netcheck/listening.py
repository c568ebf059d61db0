"""Lets a joining host answer network probes from the cluster's members, on the ports that the cluster will use."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Collection, Iterator, Mapping

from clusterd.control.client_errors import ClientError

MAX_SECONDS = 60.0
"""Maximum time, in seconds, for which requests are answered."""


@contextlib.contextmanager
def answer_probes(ports: Mapping[int, int], secret: bytes, members: Collection[tuple[int, str]] = ()) -> Iterator[None]:
    """Answer requests signed with this secret, on a separate thread, until the context exits.

    Stops after MAX_SECONDS even if the context has not exited.

    ports:   link -> UDP port.
    members: link and IP address of each member.
    Raises Failed if a port is in use.
    """
    from clusterd.netcheck import standalone

    ready, failed = threading.Event(), list[ClientError]()
    loop = asyncio.new_event_loop()

    async def listen() -> None:
        with contextlib.suppress(asyncio.CancelledError):
            await standalone.listen(dict(ports), secret, MAX_SECONDS, ready.set, once=False, senders=members)

    def run() -> None:
        try:
            loop.run_until_complete(task)
        except ClientError as error:
            failed.append(error)
        finally:
            ready.set()

    task = loop.create_task(listen())
    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    ready.wait()
    try:
        if failed:
            raise failed[0]
        yield
    finally:
        with contextlib.suppress(RuntimeError):  # the loop has already stopped
            loop.call_soon_threadsafe(task.cancel)
        thread.join()
        loop.close()
