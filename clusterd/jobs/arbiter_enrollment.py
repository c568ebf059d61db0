"""Requests the cluster's certificate from an arbiter (clusterd-qnetd).

The arbiter is authenticated first. If the request uses an invitation token, the arbiter must match the fingerprint in
that token. Otherwise, it is verified against the certificate authority in the cluster's current credentials.
The cluster's new private key is never sent to the arbiter.
"""

from __future__ import annotations

import contextlib
import hashlib
import socket
import ssl
import time
from collections.abc import Iterator

from clusterd.auth import certificates, tokens
from clusterd.client import ClientError, Denied, Failed, UsageError
from clusterd.host.connecting import connection_error, open_connection
from clusterd.host.tls import WRONG_TIME, client_context, unverified_context
from quorum.device.credentials import SERVER_NAME, DeviceCredentials
from quorum.device.frames import FrameSplitter
from quorum.device.types import Stage
from quorum.device.wire import KINDS, Message, MessageKind, Tls, decode, encode
from transport.errors import WireError

TIMEOUT = 20.0
"""Seconds to wait for each answer. The arbiter may be a small computer, which starts a process to sign."""
COPY_TOKEN = "copy the whole token from `clusterd-qnetd invite`, which runs on the arbiter's host"
ENABLE_TLS = "remove `-s off` from the options of corosync-qnetd in /etc/default/corosync-qnetd, and restart it"


class NoTls(Failed):
    """Raised if the arbiter does not offer TLS."""


def enroll(
    host: str,
    port: int,
    cluster: str,
    permission: str | DeviceCredentials,
    nodes: frozenset[bytes],
    former: bytes | None = None,
) -> DeviceCredentials:
    """Create a new key for the cluster, have the arbiter sign it, and return the new credentials.

    The arbiter keeps accepting the previous key until a node uses the new one. If the new key is provisional, the
    previous key stays valid until the new one is confirmed (see `confirm`).

    permission: a token from `clusterd-qnetd invite`, or the cluster's current credentials.
    nodes:      the public keys of the nodes that will have the new key.
    former:     None to request a regular key. Any other value requests a provisional key. Pass the original
                cluster's certificate if this cluster was restored from a backup, and b"" if it was not.

    Raises UsageError if the token is invalid.
    Raises Denied if the arbiter refuses the request or is not the expected arbiter.
    Raises Failed if the arbiter cannot be reached or sends an invalid answer.
    """
    key, request = certificates.create_request(cluster)
    reply = _ask(host, port, cluster, permission, None if former is None else Stage.PROVISIONAL, request, former)
    provisional = reply.stage == Stage.PROVISIONAL
    credentials = DeviceCredentials(key, reply.certificate or b"", reply.authority or b"", nodes, provisional)
    if not certificates.is_signed_by(credentials.certificate, credentials.authority):
        hint = "check the log of clusterd-qnetd there"
        raise Failed(f"{host}, port {port}: the arbiter returned an invalid certificate", hint)
    return credentials


def check_token(host: str, port: int, cluster: str, token: str, former: bytes) -> None:
    """Check a token without using it up. Raises the same errors as `enroll`."""
    _ask(host, port, cluster, token, Stage.CHECK, b"", former)


def is_enrolled(host: str, port: int, cluster: str, credentials: DeviceCredentials) -> bool:
    """Return True if the arbiter accepts this key. Raises Failed if it cannot be reached."""
    try:
        _ask(host, port, cluster, credentials, Stage.CHECK)
    except Denied:
        return False
    return True


def confirm(host: str, port: int, cluster: str, credentials: DeviceCredentials) -> None:
    """Confirm the cluster's provisional key, so that the arbiter accepts only that key. Safe to repeat.

    Raises Denied if the arbiter refuses, and Failed if it cannot be reached or sends an invalid answer.
    """
    _ask(host, port, cluster, credentials, Stage.CONFIRM)


def _ask(
    host: str,
    port: int,
    cluster: str,
    permission: str | DeviceCredentials,
    stage: Stage | None,
    request: bytes = b"",
    former: bytes | None = None,
) -> Message:
    """Send one request and return the reply. Raises the errors of `enroll`."""
    if isinstance(permission, str) and not tokens.is_token(permission):
        raise UsageError("invalid or incomplete token", COPY_TOKEN)
    message = Message(
        MessageKind.ENROLL, seq=2, cluster=cluster, request=request, certificate=former or None, stage=stage
    )
    with connect(host, port, cluster, permission) as secured:
        if isinstance(permission, str):
            _check_fingerprint(secured, permission, host)
            message.token = permission.partition(".")[0].encode()
        secured.sendall(encode(message))
        reply = _receive(secured, MessageKind.ENROLL_REPLY)
    if reply.refusal is not None:
        raise _refusal(reply.refusal, host)
    return reply


def measure_clock(host: str, port: int, cluster: str, credentials: DeviceCredentials) -> float:
    """Return the number of seconds by which the arbiter's clock is ahead of this host's.

    The result is accurate to within half the round-trip time. Raises Denied if the arbiter is not the expected one.
    Raises Failed if it cannot be reached or sends an invalid answer.
    """
    with connect(host, port, cluster, credentials) as secured:
        sent = _wall_clock()
        secured.sendall(encode(Message(MessageKind.ENROLL, seq=2, cluster=cluster, request=b"")))
        reply = _receive(secured, MessageKind.ENROLL_REPLY)
        return (reply.clock_ms or 0) / 1000 - (sent + _wall_clock()) / 2


@contextlib.contextmanager
def connect(host: str, port: int, cluster: str, permission: str | DeviceCredentials) -> Iterator[ssl.SSLSocket]:
    """Open a TLS connection to the arbiter. If `permission` holds credentials, verify the arbiter against their CA.

    Raises Denied if the arbiter is not the expected one, and Failed for a network or protocol error.
    Connection errors inside the `with` block are converted in the same way.
    """
    where = f"{host}, port {port}"
    try:
        with open_connection(host, port) as connection:
            connection.settimeout(TIMEOUT)
            _start_tls(connection, cluster)
            with _context(permission).wrap_socket(connection, server_hostname=SERVER_NAME) as secured:
                yield secured
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in WRONG_TIME:
            text = f"{where}: its certificate is not valid at this host's time ({error.verify_message})"
            raise Failed(text, "check the clocks of both hosts") from None
        hint = "create a token there with `clusterd-qnetd invite`, then run `clusterctl arbiter setup` with it"
        raise Denied(f"{where}: this is not the arbiter that issued the cluster's certificate", hint) from None
    except (WireError, ssl.SSLError) as error:
        raise Failed(f"{where} does not respond like an arbiter: {error}", "check the address and the port") from None
    except OSError as error:
        raise connection_error(host, port, error, "clusterd-qnetd") from None


def _wall_clock() -> float:
    return time.time()


def _start_tls(connection: socket.socket, cluster: str) -> None:
    if _greet(connection, cluster) == Tls.UNSUPPORTED:
        raise NoTls("the arbiter does not offer TLS", ENABLE_TLS)
    connection.sendall(encode(Message(MessageKind.STARTTLS, seq=2)))


def requires_tls(host: str, port: int, cluster: str) -> bool:
    """Return True if the arbiter reports that it requires TLS."""
    with contextlib.suppress(WireError, OSError, ClientError), open_connection(host, port) as connection:
        return _greet(connection, cluster) == Tls.REQUIRED
    return False


def _greet(connection: socket.socket, cluster: str) -> Tls | None:
    connection.sendall(encode(Message(MessageKind.PREINIT, seq=1, cluster=cluster)))
    return _receive(connection, MessageKind.PREINIT_REPLY).tls


def _receive(connection: socket.socket, expected: MessageKind) -> Message:
    """Return the next message from the arbiter.

    Raises WireError if the message is not of the expected kind, and OSError if the socket fails or times out.
    """
    frames, deadline = FrameSplitter(KINDS), time.monotonic() + TIMEOUT
    while (frame := frames.next_frame()) is None:
        connection.settimeout(max(0.001, deadline - time.monotonic()))  # the answer may arrive byte by byte
        data = connection.recv(4096)
        if not data:
            raise WireError("the connection was closed")
        frames.feed(data)
    message = decode(frame)
    if message.kind != expected:
        raise WireError(f"{message.kind.name} instead of {expected.name}")
    return message


def _context(permission: str | DeviceCredentials) -> ssl.SSLContext:
    if isinstance(permission, DeviceCredentials):
        return client_context(permission.authority, permission.key + permission.certificate)
    return unverified_context()  # the fingerprint is checked instead


def _check_fingerprint(secured: ssl.SSLSocket, token: str, host: str) -> None:
    found = hashlib.sha256(secured.getpeercert(binary_form=True) or b"").hexdigest()
    if tokens.fingerprint_part(found) != token.partition(".")[2]:
        text = f"{host} is not the arbiter that created this token, or the connection is intercepted"
        raise Denied(text, COPY_TOKEN)


def _refusal(text: str, host: str) -> ClientError:
    """Convert the arbiter's refusal to an error. The first line of `text` is the reason, and the second is a hint."""
    reason, _, hint = text.partition("\n")
    return Denied(f"{host}: {reason}", hint)
