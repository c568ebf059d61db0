"""Opens the setup page, which creates or joins a cluster. `clusterctl web` opens it on hosts that have no cluster.

An unprivileged process (__main__.py) serves the page. This process keeps root's permissions and accepts requests only
from that process.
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
import time
from collections.abc import Callable, Iterator
from typing import Any, TypedDict

from clusterd.admin.processes.detached import service_environment
from clusterd.admin.shared import addresses, this_node
from clusterd.auth import certificates
from clusterd.auth.credentials import WEB_USER
from clusterd.client import Client, ClientError, Failed, UsageError
from clusterd.config.defaults import WEB_PORT
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.firewall.blocked_ports import find_blocked_ports
from clusterd.host import interfaces, proxmox
from clusterd.host.children import start_detached
from clusterd.host.program import module_command
from clusterd.host.sockets import listen
from clusterd.state.node_paths import require_root
from clusterd.web.new_host.host_requests import Create, Join
from clusterd.web.new_host.setup_requests import IDLE, SetupRequests
from transport.link.events import format_address

SETUP_PORT = WEB_PORT + 1
_START = 20.0
"""Seconds within which the page's process must be ready, and a new daemon must answer."""


class OpenPage(TypedDict):
    """Describes how to reach the setup page.

    expires:     the Unix time at which the page closes if it stays idle.
    fingerprint: the fingerprint of the page's temporary certificate.
    """

    url: str
    expires: float
    port: int
    fingerprint: str
    warnings: list[str]


def serve_setup_page(address: str | None, on_open: Callable[[OpenPage], None], show: Callable[[str], None]) -> bool:
    """Serve the page until it is idle or Ctrl-C is pressed. Return True if this host has created or joined a cluster.

    address: the address at which browsers reach this host, or None to choose one.
    on_open: called once browsers can connect.
    show:    called with each line of progress.
    Raises Denied and Failed.
    """
    require_root()
    name = this_node.host_name()
    address = address or _own_address(name)
    certificate = _temporary_certificate(name, address)
    secret = secrets.token_urlsafe(24)
    with _listen() as listening, contextlib.closing(_start(listening)) as channel:
        port = listening.getsockname()[1]
        pair = (certificate.certificate + certificate.key).decode()
        names = [one.lower() for one in (name, address)]
        start = {"certificate": pair, "once": secret, "host": name, "names": names}
        _await_ready(channel, start)
        page: OpenPage = {
            "url": f"https://{format_address((address, port))}/login?once={secret}",
            "expires": time.time() + IDLE,
            "port": port,
            "fingerprint": certificates.fingerprint(certificate.certificate),
            "warnings": list(filter(None, [find_blocked_ports(address, (port, proxmox.web_port()))])),
        }
        on_open(page)
        requests = SetupRequests(channel, module_command("clusterd.web.worker"), show, describe_new_member)
        listening.close()  # the other process has it
        with _survive_hangup(requests), contextlib.suppress(KeyboardInterrupt):
            requests.serve()
    return requests.done is not None


def describe_new_member(request: Create | Join) -> dict[str, str]:
    """Return the data that the setup page needs to redirect its user to the cluster's web interface.

    Unknown values are "". The result includes these keys:

    certificate: the fingerprint of this host's new certificate.
    once:        the secret of a one-time login link. It is set only for a newly created cluster, because an existing
                 cluster already has its own users.
    """
    found = {"certificate": "", "once": "", "cluster": ""}
    # The daemon has just been started.
    with contextlib.suppress(ClientError), Client(DEFAULT_SOCKET, name="clusterctl", timeout=_START) as client:
        found["cluster"] = client.status()["cluster"]["name"]
        if isinstance(request, Create):
            found["once"] = client.create_web_link()["secret"]
        found["certificate"] = certificates.fingerprint(client.web_identity()["certificate"].encode())
    return found


def _own_address(name: str) -> str:
    """Return the address that this host's name resolves to, or else the first usable address of its interfaces.

    Raises UsageError if there is neither.
    """
    try:
        return addresses.default_address(name, addresses.DEFAULT_IP_VERSION)
    except UsageError:
        usable = [one.ip for one in interfaces.list_addresses() if one.usable]
        if not usable:
            raise
        return usable[0]


def _temporary_certificate(name: str, address: str) -> certificates.CertificatePair:
    """Return a certificate for this host, signed by a throwaway certificate authority."""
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
        start_detached(  # it ends with this process, not with the terminal
            [keep, *rights, "--bounding-set=-all", "--inh-caps=-all", "--", *program],
            stderr=None,
            pass_fds=descriptors,
            env=service_environment(),
            umask=0o077,
        )
    return own


def _await_ready(channel: socket.socket, start: dict[str, Any]) -> None:
    """Send the startup settings to the setup page's process, and wait until it is ready. Raises Failed."""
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
    """Make SIGHUP stop the setup page, unless a command is running or has already succeeded."""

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
