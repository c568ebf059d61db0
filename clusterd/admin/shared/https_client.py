"""Sends requests to a cluster member over HTTPS.

No data is sent until the member has presented the expected certificate.
"""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import json
import socket
import ssl
from collections.abc import Callable, Mapping
from typing import Any

from clusterd.client import Denied, Failed, OutcomeUnknown, UsageError
from clusterd.client.errors import from_wire
from clusterd.config.defaults import WEB_PORT
from clusterd.host import proxmox
from clusterd.host.connecting import CONNECT_TIMEOUT, connect_within, connection_error, open_connection
from clusterd.host.deadlines import call_within
from clusterd.host.tls import unverified_context

TIMEOUT = 40.0
"""Seconds within which a reply must arrive. The members may first have to agree on a configuration change."""
_MOST = 4 << 20
_CHANGES = (("POST", "/join"), ("POST", "/join/back"))


Trust = Callable[[str], bool]
"""Returns True if a certificate with this fingerprint may be trusted."""


class _Connection(http.client.HTTPConnection):
    """An HTTPS connection without SNI, so that the member presents the certificate issued by its cluster."""

    def connect(self) -> None:
        super().connect()
        # HttpsClient checks the fingerprint, because this host does not have the cluster's authority yet.
        self.sock = unverified_context().wrap_socket(self.sock)


class HttpsClient:
    """A client for a member's web service.

    trust: checks the certificate of the first connection. All later connections must use the same certificate.
    """

    def __init__(self, host: str, port: int, trust: Trust) -> None:
        self.host = host
        self.port = port
        self.fingerprint = ""
        self._trust = trust

    def get(self, path: str) -> dict[str, Any]:
        return self._call("GET", path, None)

    def post(self, path: str, body: Mapping[str, Any]) -> dict[str, Any]:
        """Send a POST request and return the reply.

        Raises Failed, Timeout or OutcomeUnknown if no reply arrives.
        Raises Denied if the member presents an unexpected certificate.
        If the member replies with an error, that error is raised.
        """
        return self._call("POST", path, json.dumps(body).encode())

    def _call(self, method: str, path: str, body: bytes | None) -> dict[str, Any]:
        connection = _Connection(self.host, self.port, timeout=CONNECT_TIMEOUT)
        where = f"{self.host}, port {self.port}"
        try:
            connect_within(self.host, self.port, connection.connect)
            assert isinstance(connection.sock, ssl.SSLSocket)
            self._check(connection.sock.getpeercert(binary_form=True) or b"")
            answer, data = _exchange(connection, method, path, body)
        except ssl.SSLError as error:
            text = f"{where} does not use HTTPS, or has no certificate yet ({error.reason or error})"
            raise Failed(text, "check the log of clusterd-web on that host") from None
        except (OSError, http.client.HTTPException) as error:
            raise connection_error(self.host, self.port, error) from None
        finally:
            connection.close()
        try:
            reply = json.loads(data)
            if "error" in reply:
                raise from_wire(reply["error"])
            return dict(reply)
        except (ValueError, TypeError, AttributeError):
            raise Failed(f"{where} is not a clusterd web service (HTTP status {answer.status})") from None

    def _check(self, certificate: bytes) -> None:
        found = hashlib.sha256(certificate).hexdigest().upper()
        fingerprint = ":".join(found[at : at + 2] for at in range(0, len(found), 2))
        if self.fingerprint and fingerprint != self.fingerprint:
            raise Denied(
                f"{self.host} presented a different certificate than before: the connection may be intercepted"
            )
        if not self.fingerprint and not self._trust(fingerprint):
            raise Denied(
                f"{self.host} presented an unexpected certificate, with the fingerprint {fingerprint}",
                "create a new token or join-info string on that node; removing any node invalidates the old ones",
            )
        self.fingerprint = fingerprint


def find_port(host: str, port: int) -> int:
    """Return the port on which a member's clusterd-web listens.

    This is `port`, unless Proxmox VE's web server answers there. In that case, it is clusterd-web's alternative port.
    The probe is not authenticated. That is safe, because HttpsClient later checks the certificate on either port.

    Raises Failed if the host does not accept connections.
    """
    if port != WEB_PORT:
        return port
    probe = _Connection(host, port, timeout=CONNECT_TIMEOUT)
    try:
        connect_within(host, port, probe.connect)
        server = _exchange(probe, "HEAD", "/", None, CONNECT_TIMEOUT)[0].getheader("Server", "")
    except (ssl.SSLError, http.client.HTTPException):
        return port  # HttpsClient reports it
    except OSError as error:
        raise connection_error(host, port, error) from None
    finally:
        probe.close()
    return proxmox.OTHER_WEB_PORT if server.startswith("pve-api-daemon") else port


def check_reachable(host: str, port: int) -> None:
    """Raise Failed unless the host accepts connections on this port. Used before prompting for a password."""
    try:
        open_connection(host, port).close()
    except OSError as error:
        raise connection_error(host, port, error) from None


def _exchange(
    connection: _Connection, method: str, path: str, body: bytes | None, seconds: float | None = None
) -> tuple[http.client.HTTPResponse, bytes]:
    """Send a request and read the reply.

    seconds: the time limit for the whole exchange, not for each read. Defaults to TIMEOUT.
    Raises OSError, HTTPException or Timeout if no reply arrives. For a request that changes the cluster, OutcomeUnknown
    is raised instead.
    """
    sock, where, changes = connection.sock, f"{connection.host}, port {connection.port}", (method, path) in _CHANGES

    def exchange() -> tuple[http.client.HTTPResponse, bytes]:
        connection.request(method, path, body, {"Content-Type": "application/json"})
        answer = connection.getresponse()
        return answer, answer.read(_MOST)

    sock.settimeout(None)
    try:
        return call_within(seconds or TIMEOUT, exchange, f"{where} did not reply", changes=changes)
    except (OSError, http.client.HTTPException):
        if changes:
            text = f"the connection to {where} was lost before the reply"
            raise OutcomeUnknown(
                text, "the change may have been made: run `clusterctl node list` on that host"
            ) from None
        raise
    finally:
        with contextlib.suppress(OSError):
            socket.socket.shutdown(sock, socket.SHUT_RDWR)  # ends the thread, which would block `close`


def trust_fingerprint(fingerprint: str) -> Trust:
    """Return a function that trusts only the certificate with this fingerprint.

    The fingerprint may be in upper or lower case, with or without colons.
    Raises UsageError if it is invalid.
    """
    wanted = fingerprint.replace(":", "").upper()
    if len(wanted) != 64 or any(letter not in "0123456789ABCDEF" for letter in wanted):
        raise UsageError("a fingerprint has 32 pairs of hex digits", "copy it from `clusterctl join-info` on a member")
    return lambda found: found.replace(":", "") == wanted
