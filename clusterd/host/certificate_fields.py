"""Reads the host names and the dates of a certificate."""

from __future__ import annotations

from typing import NamedTuple

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID


class CertificateFields(NamedTuple):
    """The fields that determine whether a web server can use a certificate.

    names:       its host names in lower case, including wildcard names.
    start, end:  the Unix times between which it is valid.
    for_servers: False if its extensions rule out use as a server certificate, even for clients that trust it.
    """

    names: frozenset[str]
    start: float
    end: float
    for_servers: bool


def read_certificate(chain: bytes) -> CertificateFields:
    """Return the fields of the first certificate in PEM format, even if it has expired. Raises ValueError."""
    try:
        first = x509.load_pem_x509_certificate(chain)
        extensions = list(first.extensions)
    except (x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise ValueError(str(error)) from None
    except (TypeError, KeyError):  # for a name of the wrong type, and for an unknown TLS feature
        raise ValueError("an extension cannot be read") from None
    listed = [one.value for one in extensions if isinstance(one.value, x509.SubjectAlternativeName)]
    return CertificateFields(
        frozenset(name.lower() for one in listed for name in one.get_values_for_type(x509.DNSName)),
        first.not_valid_before_utc.timestamp(),
        first.not_valid_after_utc.timestamp(),
        all(map(_allows_servers, extensions)),
    )


def _allows_servers(extension: x509.Extension[x509.ExtensionType]) -> bool:
    """Return False if this extension rules out using the certificate for a TLS server (RFC 5280, 4.2)."""
    value = extension.value
    if isinstance(value, x509.ExtendedKeyUsage):
        return ExtendedKeyUsageOID.SERVER_AUTH in value
    if isinstance(value, x509.KeyUsage):
        return value.digital_signature or value.key_encipherment or value.key_agreement
    return not (extension.critical and isinstance(value, x509.UnrecognizedExtension))
