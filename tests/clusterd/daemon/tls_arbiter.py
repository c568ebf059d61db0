"""Runs a small arbiter with TLS in a thread, and creates certificates for it."""

from __future__ import annotations

import datetime
import socket
import ssl
import struct
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from quorum.device.credentials import DeviceCredentials
from quorum.device.frames import Frame
from quorum.device.types import Vote
from quorum.device.wire import ListType, Message, MessageKind, decode, encode
from tests.quorum.device.client_world import reply_to

_HEAD = struct.Struct("!HI")
_START = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)


class Authority:
    """The certificate authority of one arbiter. Its certificates have no extensions, as those of corosync-qnetd."""

    def __init__(self) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "QNet CA")])
        constraints = x509.BasicConstraints(ca=True, path_length=0)
        self.certificate = self._sign(self._name, self._key, constraints)

    def issue(self, name: str) -> tuple[bytes, bytes]:
        """Return a private key and its certificate."""
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        plain = serialization.NoEncryption()
        text = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain)
        return text, self._sign(subject, key, None)

    def credentials(self, cluster: str) -> bytes:
        return DeviceCredentials(*self.issue(cluster), self.certificate).encode()

    def _sign(self, name: x509.Name, key: ec.EllipticCurvePrivateKey, limits: x509.BasicConstraints | None) -> bytes:
        builder = x509.CertificateBuilder().subject_name(name).issuer_name(self._name).public_key(key.public_key())
        builder = builder.serial_number(x509.random_serial_number()).not_valid_before(_START)
        builder = builder.not_valid_after(_START + datetime.timedelta(days=36500))
        if limits is not None:
            builder = builder.add_extension(limits, critical=True)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


class TlsArbiter:
    """Accepts connections on `port` and votes ACK for every ring.

    received: the messages from all clients.
    name:     the name in its certificate.
    """

    def __init__(self, authority: Authority, name: str = "Qnetd Server") -> None:
        self.received: list[Message] = []
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.verify_mode = ssl.CERT_REQUIRED
        self._context.load_verify_locations(cadata=authority.certificate.decode())
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder) / "server.pem"
            file.write_bytes(b"".join(authority.issue(name)))
            self._context.load_cert_chain(file)
        self._server = socket.create_server(("127.0.0.1", 0))
        self._open: list[socket.socket] = []
        self.port: int = self._server.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        for one in (self._server, *self._open):
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
            one.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client = self._server.accept()[0]
                self._open.append(client)
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError, EOFError):
            while True:
                kind, length = _HEAD.unpack(_read(client, _HEAD.size))
                message = decode(Frame(kind, length, _read(client, length)))
                self.received.append(message)
                if kind == MessageKind.STARTTLS:
                    client = self._context.wrap_socket(client, server_side=True)
                    self._open.append(client)
                reply = reply_to(message)
                if reply is not None:
                    if message.list_type == ListType.MEMBERSHIP:
                        reply.vote = Vote.ACK
                    client.sendall(encode(reply))


def _read(client: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        part = client.recv(size - len(data))
        if not part:
            raise EOFError
        data += part
    return data
