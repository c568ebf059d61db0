"""Loads the arbiter's certificates, and creates them at the first start (certificates.py)."""

from __future__ import annotations

import hashlib
import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path

from clusterd.control.client_errors import Failed, UsageError
from clusterd.qnetd import certificates, state
from transport.io import spare_files
from transport.io.files import write_durably

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----\n", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Identity:
    """The arbiter's certificates.

    pem:         all certificates and keys.
    context:     the TLS context for connections from nodes.
    authority:   the CA certificate, in PEM format.
    fingerprint: SHA-256 fingerprint of the server's certificate.
    """

    pem: bytes = field(repr=False)
    context: ssl.SSLContext
    authority: bytes
    fingerprint: str

    def sign(self, cluster: str, request: bytes) -> bytes:
        """Sign a cluster's request (DER) and return the certificate (PEM). This is slow. Raises UsageError."""
        try:
            return certificates.sign(self.pem, cluster, request)
        except ValueError as error:
            raise UsageError(str(error)) from None

    def has_issued(self, cluster: str, certificate: bytes) -> bool:
        """Return True if this arbiter issued `certificate` (PEM) to the cluster. This is slow."""
        try:
            certificates.check(self.pem, cluster, certificate)
        except ValueError:
            return False
        return True


def load_identity(files: state.StateDirectory) -> Identity:
    """Load the arbiter's certificates and keys from the identity file.

    A missing or damaged file is restored from its spare copy. If neither exists, a new identity is created.

    Raises Failed if the identity is damaged or cannot be created. Raises OSError if a file cannot be accessed.
    """
    path = files.path / state.IDENTITY
    data, spare = spare_files.read_file(path), spare_files.read_spare(path)
    if data is None and spare is None:
        write_durably(path, certificates.create())
    elif spare is not None and (data is None or spare_files.is_damaged_copy(data, spare) or not _can_load(path)):
        files.keep(state.IDENTITY, spare)
    identity = _load(path)
    files.keep(state.IDENTITY, identity.pem)
    return identity


def _can_load(path: Path) -> bool:
    try:
        _load(path)
    except (Failed, OSError):
        return False
    return True


def _load(path: Path) -> Identity:
    """Load the identity file. Raises Failed if it is damaged, or OSError if it cannot be read."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.num_tickets = 0  # nodes stay connected, so they do not resume sessions
    context.verify_mode = ssl.CERT_OPTIONAL  # a new cluster has no certificate yet
    pem = path.read_bytes()
    try:
        server, authority = _CERTIFICATE.findall(pem)
        context.load_cert_chain(path)
        context.load_verify_locations(cadata=authority.decode())
    except (ValueError, ssl.SSLError):
        text = f"{path} is damaged"
        again = (
            "run `clusterd-qnetd forget CLUSTER` on this host and `clusterctl arbiter setup HOST` on one of its nodes"
        )
        raise Failed(
            text, f"restore it from a backup; or delete it, start again, and for each cluster {again}"
        ) from None
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(server.decode())).hexdigest()
    return Identity(pem, context, authority, fingerprint)
