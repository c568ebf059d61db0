"""Loads the arbiter's certificates, and creates them at the first start (certificates.py)."""

from __future__ import annotations

import hashlib
import re
import ssl
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from clusterd.control.client_errors import Failed, UsageError
from clusterd.qnetd import state
from transport.io import spare_files
from transport.io.failures import log_child_failure
from transport.io.files import write_durably

_PROGRAM = Path(__file__).with_name("certificates.py")
_TIMEOUT = 60.0
"""Seconds until a process that creates a certificate has failed. A small computer needs a few seconds."""
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----\n", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Identity:
    """The arbiter's certificates.

    path:        the file with all certificates and keys.
    context:     the TLS context for connections from nodes.
    authority:   the CA certificate, in PEM format.
    fingerprint: SHA-256 fingerprint of the server's certificate.
    """

    path: Path
    context: ssl.SSLContext
    authority: bytes
    fingerprint: str

    def sign(self, cluster: str, request: bytes) -> bytes:
        """Sign a cluster's request (DER) and return the certificate (PEM). This blocks while a subprocess runs.

        Raises UsageError for an invalid request, and Failed for any other failure.
        """
        return _run("sign", str(self.path), cluster, given=request)

    def has_issued(self, cluster: str, certificate: bytes) -> bool:
        """Return True if this arbiter issued `certificate` (PEM) to the cluster. This is slow. Raises Failed."""
        try:
            _run("check", str(self.path), cluster, given=certificate)
        except UsageError:
            return False
        return True


def load_identity(files: state.StateDirectory) -> Identity:
    """Load the certificates, restore them from their spare copy, or create them. Raises Failed or OSError."""
    path = files.path / state.IDENTITY
    data, spare = spare_files.read_file(path), spare_files.read_spare(path)
    if data is None and spare is None:
        write_durably(path, _run("create"))
    elif spare is not None and (data is None or spare_files.is_damaged_copy(data, spare) or not _can_load(path)):
        files.keep(state.IDENTITY, spare)
    identity = _load(path)
    files.keep(state.IDENTITY, path.read_bytes())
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
    try:
        server, authority = _CERTIFICATE.findall(path.read_bytes())
        context.load_cert_chain(path)
        context.load_verify_locations(cadata=authority.decode())
    except (ValueError, ssl.SSLError):
        text = f"{path} is damaged"
        again = "run `clusterd-qnetd forget CLUSTER` here and `clusterctl arbiter setup HOST` there"
        raise Failed(
            text, f"restore it from a backup; or delete it, start again, and for each cluster {again}"
        ) from None
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(server.decode())).hexdigest()
    return Identity(path, context, authority, fingerprint)


def _run(*arguments: str, given: bytes = b"") -> bytes:
    """Run certificates.py and return its output."""
    command = [sys.executable, "-I", str(_PROGRAM), *arguments]
    try:
        done = subprocess.run(command, input=given, capture_output=True, timeout=_TIMEOUT, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failed(f"cannot create a certificate: {error}") from None
    if done.returncode == 0:
        return done.stdout
    reason = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
    if done.returncode == 2:
        raise UsageError(reason)
    log_child_failure("the program that creates certificates", done.stderr)
    raise Failed(f"cannot create a certificate: {reason}")
