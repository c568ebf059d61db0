"""Serves the setup page. `clusterctl web` starts this unprivileged process and answers its requests as root.

The arguments are two file descriptors: the connection to the root process, and the listening socket. The root process
first sends one line of settings. These are the certificate, the secret of the one-time login link, the host name, and
all names under which browsers reach this host. This process exits when the root process does.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import sys

from clusterd.client import AsyncClient
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.log import configure_logging
from clusterd.host.tls import load_certificate
from clusterd.web import limits
from clusterd.web.__main__ import Server
from clusterd.web.app import make_app
from clusterd.web.changes import Changes
from clusterd.web.new_host.host_requests import MAX_REQUEST
from clusterd.web.new_host.one_time_link import OneTimeLink
from clusterd.web.new_host.pages import SetupPages
from clusterd.web.new_host.root_process import RootProcess
from clusterd.web.tls import Identity, report_unraisable


async def serve(channel: socket.socket, listening: limits.LimitedSocket) -> None:
    """Serve the page until the root process ends, or the user has left for the cluster's web interface."""
    reader, writer = await asyncio.open_connection(sock=channel, limit=MAX_REQUEST * 8)
    start = json.loads(await reader.readline())
    identity, stop = Identity(start["names"]), asyncio.Event()
    load_certificate(identity.context, start["certificate"].encode())
    root = RootProcess(reader, writer)
    changes = Changes(AsyncClient(DEFAULT_SOCKET))  # does not connect: only commands notify the page
    pages = SetupPages(start["host"], OneTimeLink(start["once"]), root, changes, stop)
    server = Server(make_app(pages.routes, identity.is_own_name), identity)
    writer.write(b"\n")  # ready
    tasks = [asyncio.create_task(one) for one in (server.serve([listening]), root.read(), stop.wait())]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    stop.set()
    await changes.notify()  # ends the streams of open pages
    server.stop()
    await tasks[0]
    with contextlib.suppress(ConnectionError):  # the root process has ended
        if tasks[1].done():
            tasks[1].result()


def main() -> None:
    configure_logging("warning")
    sys.unraisablehook = report_unraisable
    to_root, own_port = (socket.socket(fileno=int(descriptor)) for descriptor in sys.argv[1:3])
    asyncio.run(serve(to_root, limits.LimitedSocket(own_port)))


if __name__ == "__main__":
    main()
