"""clusterd-web: serves HTTPS for browsers, monitoring programs and hosts that join the cluster through this node.

It runs as an unprivileged user and forwards requests to the daemon's local socket. Exit codes are the same as the
daemon's: 0 after a signal, 2 for an invalid command line, 1 for any other failure.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
import socket
import sys
from collections.abc import Generator
from functools import partial

import click
import uvicorn
from starlette.types import ASGIApp

from clusterd.admin.cluster import discovery
from clusterd.client import AsyncClient, ClientError
from clusterd.config.defaults import WEB_PORT
from clusterd.host import proxmox
from clusterd.host.log import configure_logging
from clusterd.host.service_command import HELP_OPTIONS, invoke, level_option, socket_option, version_option
from clusterd.host.sockets import listen
from clusterd.host.systemd import Notifier
from clusterd.paths import CONFIGURATION, certificate_path, own_certificate_path
from clusterd.web import limits
from clusterd.web.app import MAX_HEAD, make_app
from clusterd.web.changes import Changes
from clusterd.web.commands import Commands
from clusterd.web.discovery import DiscoveryServer, serve_discovery
from clusterd.web.entrance import Entrance
from clusterd.web.offered.table import api_commands
from clusterd.web.proxies import Forwarding, Proxies
from clusterd.web.routes import all_routes
from clusterd.web.terminal.relay import MAX_MESSAGE
from clusterd.web.tls import Identity, report_unraisable
from transport.core import Log
from transport.io.failures import log_failure

_RETRY, _RENEW = 1.0, 600.0
"""Seconds until the next check for a new certificate: after a failure, and after a success."""
_AWAIT_KEY = 3.0
"""The same while the own certificate cannot be used. Its key may be written next, which this service cannot watch."""
_FIRST_CERTIFICATE = 5.0
"""Seconds for which the first connections wait for the certificate, so that pages open while a node is starting."""
_LASTING = 5
"""Consecutive failures before one is logged, so that a restart of the daemon or a new cluster causes no warning."""


def _parse_proxies(_context: click.Context, _option: click.Parameter, text: str) -> Proxies:
    try:
        return Proxies(text)
    except ValueError as error:
        raise click.BadParameter(f"{error}; check CLUSTERD_WEB_PROXIES") from None


@click.command("clusterd-web", context_settings=HELP_OPTIONS)
@socket_option
@click.option(
    "--port",
    type=int,
    default=proxmox.web_port,
    metavar="N",
    help=f"TCP port to listen on (default: {WEB_PORT}, or {proxmox.OTHER_WEB_PORT} beside Proxmox VE)",
)
@click.option("--address", default="", metavar="ADDR", help="address to listen on (default: all addresses)")
@click.option("--fd", type=int, metavar="N", help="inherited listening socket to use instead of --address and --port")
@click.option(
    "--proxies",
    callback=_parse_proxies,
    envvar="CLUSTERD_WEB_PROXIES",
    default="",
    metavar="ADDR,...",
    help="addresses or networks of reverse proxies whose X-Forwarded-For header is trusted "
    "(default: $CLUSTERD_WEB_PROXIES, or none)",
)
@click.option(
    "--names",
    envvar="CLUSTERD_WEB_NAMES",
    default="",
    metavar="NAME,...",
    help="host names to accept besides those in the certificates (default: $CLUSTERD_WEB_NAMES, or none)",
)
@level_option
@version_option()
def command(
    socket_path: str, port: int, address: str, fd: int | None, proxies: Proxies, names: str, log_level: str
) -> int:
    """Serve the web interface and joining hosts. The service runs in the foreground.

    The service needs no privileges, because the daemon checks every request.
    """
    log = configure_logging(log_level)
    sys.unraisablehook = report_unraisable
    try:
        inherited = None if fd is None else socket.socket(fileno=fd)
        listening = limits.LimitedSocket(inherited or listen(address, port), proxies)
    except OSError as error:
        where = f"{address or 'all addresses'}, port {port}"
        log.error(f"cannot listen on {where}: {error.strerror}")
        return 1
    return asyncio.run(serve(listening, socket_path, names.replace(",", " ").split(), log))


async def serve(listening: limits.LimitedSocket, path: str, names: list[str], log: Log) -> int:
    """Serve HTTPS until the process receives SIGTERM or SIGINT. Return the exit code.

    names: additional host names of this node.
    """
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    notify = Notifier()
    address, port = listening.getsockname()[:2]
    udp_port = WEB_PORT if port == proxmox.web_port() else port  # pveproxy only uses TCP
    async with AsyncClient(path, name="clusterd-web") as client, serve_discovery(address, udp_port) as discovery_server:
        identity = Identity(names)
        renewing = log_failure(loop.create_task(_keep_certificate_current(identity, client, discovery_server, log)))
        changes = Changes(client)
        following = log_failure(loop.create_task(changes.follow()))
        commands = Commands(client, changes.notify)
        reporting = log_failure(loop.create_task(commands.reports.follow()))
        api_commands()  # so that no request waits for their modules
        app = make_app(all_routes(path, client, changes, commands, listening.admit), identity.is_own_name)
        server = Server(Forwarding(app, listening.proxies, listening.count_for_client), identity)
        notify.ready("listening")
        log.info(f"listening on port {port}")
        serving = loop.create_task(server.serve_with_certificate(listening))
        await asyncio.wait([serving, loop.create_task(stop.wait())], return_when=asyncio.FIRST_COMPLETED)
        notify.stopping("stopping")
        server.stop()
        await serving
        await commands.close()
        for task in (renewing, following, reporting):
            task.cancel()
        await asyncio.gather(renewing, following, reporting, return_exceptions=True)
    return 0


async def _keep_certificate_current(
    identity: Identity, client: AsyncClient, discovery_server: DiscoveryServer, log: Log
) -> None:
    """Load this node's certificate, and reload it after each change. Until it is loaded, TLS connections fail."""
    failures = 0
    while True:
        try:
            status = await client.status()  # names can change while the client is connected
            cluster, node = status["cluster"], status["node"]["name"]
            if await identity.refresh(client):
                log.info("certificate: loaded")
            alone = cluster["standalone"]  # not in a cluster
            discovery_server.answer = (
                b"" if alone else discovery.encode_reply(cluster["name"], node, identity.cluster_mark)
            )
            failures = 0
            seconds = _AWAIT_KEY if identity.own_problem else _RENEW
            await _wait_for_change(client, node, status["store"]["revision"], seconds)
        except ClientError as error:
            failures += 1
            if failures == _LASTING:
                log.warning(f"certificate: check failed, retrying every second: {error.message}")
            await asyncio.sleep(_RETRY)


async def _wait_for_change(client: AsyncClient, node: str, revision: int, seconds: float) -> None:
    """Wait up to `seconds` for this node's certificate or the cluster configuration to change after `revision`.

    The configuration is watched because it contains the names of the node and the cluster. Raises ClientError.
    """

    async def another(path: str) -> None:
        await anext(client.watch(path, revision, reconnect=False))

    paths = certificate_path(node), own_certificate_path(node), CONFIGURATION
    watching = [asyncio.create_task(another(path)) for path in paths]
    try:
        done, _ = await asyncio.wait(watching, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        for one in done:
            one.result()
    finally:
        for one in watching:
            one.cancel()
        await asyncio.gather(*watching, return_exceptions=True)


class Server(uvicorn.Server):
    """A uvicorn server with this node's certificate. It leaves signal handling and logging to this module."""

    def __init__(self, app: ASGIApp, identity: Identity) -> None:
        config = uvicorn.Config(
            app,
            http=limits.LimitedConnection,
            ws="websockets-sansio",
            ws_max_size=MAX_MESSAGE,
            ws_per_message_deflate=False,  # would delay single keys, and need memory for each terminal
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,  # see proxies.py
            lifespan="off",
            headers=[("Connection", "close")],
            timeout_graceful_shutdown=2,  # do not wait for hosts that have been switched off
            h11_max_incomplete_event_size=MAX_HEAD,
        )
        config.load()
        config.ssl = identity.context
        self._identity = identity
        self._entrances: list[Entrance] = []
        self._stopping = asyncio.Event()
        logging.getLogger("uvicorn").setLevel(logging.ERROR)  # uvicorn logs a warning for every malformed request
        super().__init__(config)

    async def serve_with_certificate(self, listening: limits.LimitedSocket) -> None:
        """Accept connections once the certificate is loaded, or after _FIRST_CERTIFICATE seconds without one."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._identity.loaded.wait(), _FIRST_CERTIFICATE)
        await self.serve([listening])

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Accept connections with a custom listener, because uvicorn cannot serve HTTP and HTTPS on one port."""
        await super().startup([])
        self._entrances = [
            Entrance(
                listening,
                lambda: limits.LimitedConnection(self.config, self.server_state, self.lifespan.state),
                self.config.ssl,
                lambda name: name == "localhost" or self._identity.is_own_name(name),
            )
            for listening in sockets or ()
        ]

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        for entrance in self._entrances:
            await entrance.close()
        await super().shutdown(sockets)

    def stop(self) -> None:
        """Let `serve` close the connections and return."""
        self.should_exit = True
        self._stopping.set()

    async def main_loop(self) -> None:
        """Wait until `stop` is called.

        This replaces uvicorn's main loop, which wakes up ten times per second and keeps the Date header current.
        """
        await self._stopping.wait()

    @contextlib.contextmanager
    def capture_signals(self) -> Generator[None, None, None]:
        yield


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
