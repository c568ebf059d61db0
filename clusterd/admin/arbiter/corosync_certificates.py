"""Reads certificates for a corosync-qnetd, in the formats of corosync's tools.

A corosync-qnetd signs requests only on its own host, where corosync-qnetd-certutil reads a DER request and writes a DER
certificate. Other clusters keep the key and both certificates in one PKCS #12 file without a password.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.x509.oid import NameOID

from clusterd.client import UsageError
from quorum.device.credentials import DeviceCredentials

_PEM = re.compile(rb"-----BEGIN ([A-Z ]+)-----.+?-----END \1-----", re.DOTALL)
FILES = "the arbiter's CA, the cluster's certificate and its key, or a .p12 file with all of them"


def read_credentials(files: Sequence[str], cluster: str) -> DeviceCredentials:
    """Return the cluster's credentials for the arbiter, read from these files.

    The credentials have an empty node list, so the key is not replaced automatically when a node is removed. Automatic
    replacement is impossible with corosync-qnetd, where an administrator must sign each new key.

    Raises UsageError if the key or a certificate is missing or does not match.
    """
    keys: list[PrivateKeyTypes] = []
    found: list[x509.Certificate] = []
    for name in files:
        try:
            _read(Path(name).read_bytes(), keys, found)
        except OSError as error:
            raise UsageError(f"{name}: {error.strerror}") from None
        except (ValueError, TypeError):
            raise UsageError(f"{name} contains neither a certificate nor a key without a password") from None
    key = next(iter(keys), None)
    own = None if key is None else next((one for one in found if one.public_key() == key.public_key()), None)
    if key is None or own is None:
        raise UsageError("the certificate and its key are not in these files", f"add --certificate FILE for {FILES}")
    authority = next((one for one in found if one is not own and one.subject == own.issuer), None)
    if authority is None:
        hint = "add --certificate qnetd-cacert.crt, a file from /etc/corosync/qnetd/nssdb on the arbiter's host"
        raise UsageError("the certificate of the arbiter's CA is not in these files", hint)
    names = [str(name.value) for name in own.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if cluster.lower() not in [name.lower() for name in names[-1:]]:
        raise UsageError(f"the certificate is for cluster {', '.join(names)}, not for {cluster}")
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    pem = serialization.Encoding.PEM
    return DeviceCredentials(private, own.public_bytes(pem), authority.public_bytes(pem))


def _read(data: bytes, keys: list[PrivateKeyTypes], found: list[x509.Certificate]) -> None:
    """Parse a file's contents, and append its private keys to `keys` and its certificates to `found`.

    Raises ValueError or TypeError if the data cannot be parsed.
    """
    blocks = list(_PEM.finditer(data))
    for block in blocks:
        if block[1].endswith(b"PRIVATE KEY"):
            keys.append(serialization.load_pem_private_key(block[0], None))
        elif block[1] == b"CERTIFICATE":
            found.append(x509.load_pem_x509_certificate(block[0]))
    if blocks:
        return
    try:
        found.append(x509.load_der_x509_certificate(data))
    except ValueError:
        with warnings.catch_warnings(action="ignore", category=UserWarning):  # pk12util writes BER, not DER
            key, certificate, others = pkcs12.load_key_and_certificates(data, None)
        keys += [] if key is None else [key]
        found += [*([] if certificate is None else [certificate]), *others]
