"""`web` on a host that is not in a cluster: opens a page that creates or joins one.

The page is served by a process without privileges (clusterd/web/new_host/). This process keeps root's permissions and
answers the page's requests. It listens to nobody else.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import pwd
import secrets
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from typing import Any

from clusterd.admin import addresses, certificates, create
from clusterd.admin.host_requests import Create, Join
from clusterd.admin.processes.detached import service_environment
from clusterd.admin.processes.program import module_command
from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable
from clusterd.cli.web.blocked_ports import find_blocked_ports
from clusterd.cli.web.setup_requests import IDLE, SetupRequests
from clusterd.client import Client, ClientError, Failed, UsageError
from clusterd.config.defaults import WEB_PORT
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import interfaces, proxmox
from clusterd.host.sockets import listen
from clusterd.server.connections.credentials import WEB_USER
from clusterd.state.node_paths import require_root
from transport.link.events import format_address

SETUP_PORT = WEB_PORT + 1
_START = 20.0
"""Seconds within which the page's process must be ready, and a new daemon must answer."""


def open_setup_page(context: CommandContext) -> int:
    """Serve the page until this host has created or joined a cluster, nobody uses it any more, or Ctrl-C."""
    require_root()
    context.prepare_stream()
    name = create.host_name()
    address = context["address"] or _own_address(name)
    certificate = _temporary_certificate(name, address)
    secret = secrets.token_urlsafe(24)
    with _listen() as listening, contextlib.closing(_start(listening)) as channel:
        port = listening.getsockname()[1]
        pair = (certificate.certificate + certificate.key).decode()
        names = [one.lower() for one in (name, address)]
        start = {"certificate": pair, "once": secret, "host": name, "names": names}
        _await_ready(channel, start)
        answer: dict[str, Any] = {
            "url": f"https://{format_address((address, port))}/login?once={secret}",
            "expires": time.time() + IDLE,
            "port": port,
            "fingerprint": certificates.fingerprint(certificate.certificate),
            "warnings": list(filter(None, [find_blocked_ports(address, (port, proxmox.web_port()))])),
        }
        context.print_answer(answer, lambda: _explain(answer))
        show = (lambda _: None) if context.json else (lambda text: context.write(printable(text.rstrip("\n")) + "\n"))
        requests = SetupRequests(channel, module_command("clusterd.cli"), show, describe_new_member)
        listening.close()  # the other process has it
        with _survive_hangup(requests), contextlib.suppress(KeyboardInterrupt):
            requests.serve()
    if requests.done is None:
        context.print_note("The page is closed. This host is not in a cluster.")
    return 0


def describe_new_member(request: Create | Join) -> dict[str, str]:
    """Return what the page needs to lead its user to the cluster's own web interface. Unknown facts are "".

    certificate: the fingerprint of this host's new certificate.
    once:        the secret of a one-time link, only for a new cluster. A cluster that was joined has its own users.
    """
    found = {"certificate": "", "once": "", "cluster": ""}
    # The daemon has just been started.
    with contextlib.suppress(ClientError), Client(DEFAULT_SOCKET, name="clusterctl", timeout=_START) as client:
        found["cluster"] = client.status()["cluster"]["name"]
        if isinstance(request, Create):
            found["once"] = client.create_web_link()["secret"]
        found["certificate"] = certificates.fingerprint(client.web_identity()["certificate"].encode())
    return found


def _explain(answer: dict[str, Any]) -> str:
    pairs = answer["fingerprint"].split(":")
    return "\n".join(
        (
            answer["url"],
            "",
            "This host is not in a cluster. Open the link in a browser to create or join one.",
            f"It works for one browser, and stays open for {IDLE / 60:.0f} minutes. To close it, press Ctrl-C.",
            "",
            "The browser warns about the temporary certificate. It has this fingerprint:",
            f"  {':'.join(pairs[:16])}:",
            f"  {':'.join(pairs[16:])}",
            *(f"\n!!  {warning}" for warning in answer["warnings"]),
        )
    )


def _own_address(name: str) -> str:
    """Return the address that this host's name resolves to, or else its first usable one. Raises UsageError."""
    try:
        return addresses.default_address(name, addresses.DEFAULT_IP_VERSION)
    except UsageError:
        usable = [one.ip for one in interfaces.list_addresses() if one.usable]
        if not usable:
            raise
        return usable[0]


def _temporary_certificate(name: str, address: str) -> certificates.CertificatePair:
    """Return a certificate for this host, from an authority that exists only in this function."""
    now = dt.datetime.now(dt.UTC)
    own = [one.ip for one in interfaces.list_addresses() if one.usable]
    return certificates.create_node_certificate(
        certificates.create_authority(name, now), name, [name, address, "localhost", *own], now
    )


def _listen() -> socket.socket:
    """Listen on SETUP_PORT, or on any other port if it is in use."""
    try:
        return listen("", SETUP_PORT)
    except OSError:
        return listen("", 0)


def _start(listening: socket.socket) -> socket.socket:
    """Start the page's process without any privileges, and return the connection to it. Raises Failed."""
    keep = shutil.which("setpriv")
    if keep is None:
        raise Failed("cannot start the page: setpriv is missing", "install util-linux")
    user = next((one for one in pwd.getpwall() if one.pw_name == WEB_USER), None) or pwd.getpwnam("nobody")
    own, theirs = socket.socketpair()
    descriptors = theirs.fileno(), listening.fileno()
    rights = [f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups", "--no-new-privs"]
    program = *module_command("clusterd.web.new_host"), *map(str, descriptors)
    with theirs:
        subprocess.Popen(
            [keep, *rights, "--bounding-set=-all", "--inh-caps=-all", "--", *program],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=descriptors,
            start_new_session=True,  # it ends with this process, not with the terminal
            cwd="/",
            env=service_environment(),
            umask=0o077,
        )
    return own


def _await_ready(channel: socket.socket, start: dict[str, Any]) -> None:
    """Send the page's process what it needs, and wait until it serves the page. Raises Failed."""
    channel.settimeout(_START)
    try:
        channel.sendall(json.dumps(start).encode() + b"\n")
        ready = channel.recv(1)
    except OSError:
        ready = b""
    if not ready:
        raise Failed("the page's process could not start", "run clusterctl install, which creates its user")


@contextlib.contextmanager
def _survive_hangup(requests: SetupRequests) -> Iterator[None]:
    """Let a running command finish if the terminal is closed. Otherwise, a closed terminal closes the page."""

    def on_hangup(*_: object) -> None:
        if not requests.running and requests.done is None:
            raise KeyboardInterrupt

    before = signal.signal(signal.SIGHUP, on_hangup)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, before)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
