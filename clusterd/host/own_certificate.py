"""Loads a node's "own" certificate, which the administrator has obtained from a CA outside the cluster.

The daemon, the web service and `clusterctl certificate` all use this module, so they agree on whether the certificate
is usable.
"""

from __future__ import annotations

import ssl
from collections.abc import Collection
from typing import NamedTuple

from clusterd.host.certificate_fields import read_certificate
from clusterd.host.tls import load_certificate, server_context

MAX_BYTES = 64 * 1024
"""The greatest size of a chain of certificates, and of a key."""
WARNING_TIME = 21 * 86400.0
"""Seconds before its end from which a certificate is due. certbot renews earlier."""


class UnusableError(ValueError):
    """Raised if the web server cannot use a certificate and its key. The message gives the reason."""


class OwnCertificate(NamedTuple):
    """A certificate from an external CA that the web server can use.

    names:      its host names in lower case, including wildcard names.
    start, end: the Unix times between which it is valid.
    """

    context: ssl.SSLContext
    names: frozenset[str]
    start: float
    end: float

    def is_due(self, now: float) -> bool:
        """Return True if the certificate is overdue for renewal.

        That is the case when the remaining validity is below both WARNING_TIME and a quarter of the total lifetime.
        """
        return self.end - now < min(WARNING_TIME, (self.end - self.start) / 4)


def load_own_certificate(chain: bytes, key: bytes) -> OwnCertificate:
    """Load a certificate chain and its key, both in PEM format, without checking the dates. Raises UnusableError."""
    if max(len(chain), len(key)) > MAX_BYTES:
        raise UnusableError(f"a file is larger than {MAX_BYTES // 1024} KiB")
    if b"PRIVATE KEY-----" not in key:
        raise UnusableError("the key is missing")
    if b"ENCRYPTED" in key.partition(b"\n\n")[0][:100]:
        raise UnusableError("the key is protected by a passphrase")
    context = server_context()
    try:
        load_certificate(context, chain + b"\n" + key)
        fields = read_certificate(chain)
    except ssl.SSLError as error:
        if error.reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            raise UnusableError("the key does not belong to the certificate") from None
        reason = (error.reason or "").lower().replace("_", " ")
        raise UnusableError(
            f"OpenSSL refuses it: {reason}" if reason else "a file is damaged or not in PEM format"
        ) from None
    except ValueError:
        raise UnusableError("the certificate has a damaged name or date") from None
    if not fields.for_servers:
        raise UnusableError("the certificate is not meant for servers, so clients would refuse it")
    if not fields.names:
        raise UnusableError("the certificate contains no host name")
    return OwnCertificate(context, fields.names, fields.start, fields.end)


def covers(names: Collection[str], host: str) -> bool:
    """Return True if a certificate with these names is valid for a host. A wildcard stands for exactly one label."""
    host = host.lower()
    return host in names or f"*.{host.partition('.')[2]}" in names
