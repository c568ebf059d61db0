"""Prepares TLS connections with certificates that are not in a file."""

from __future__ import annotations

import calendar
import os
import re
import ssl
import time
from typing import Any

from clusterd.host import kernel

WRONG_TIME = (9, 10)
"""OpenSSL's codes for certificates that are not valid yet, or have expired."""
_TIME = rb"(?:\x17\x0d(\d{12})|\x18\x0f(\d{14}))Z"
"""A time in DER: tag, length, and the time with two or four digits for the year."""


def load_certificate(context: ssl.SSLContext, text: bytes) -> None:
    """Load a certificate and its private key into a TLS context.

    text: both in PEM format. The ssl module only accepts files, so this function uses one that exists only in memory.

    Raises ssl.SSLError if they are invalid or do not match.
    """
    descriptor = kernel.create_memory_file("certificate")
    try:
        os.write(descriptor, text)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def client_context(authority: bytes, certificate: bytes) -> ssl.SSLContext:
    """Return the TLS settings of a client that has a certificate and trusts only one authority.

    Unlike Python's default settings, they accept certificates without some extensions, such as those of corosync-qnetd.

    authority:   a certificate in PEM format.
    certificate: as for `load_certificate`.

    Raises ssl.SSLError if a certificate is invalid.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.load_verify_locations(cadata=authority.decode("ascii"))
    load_certificate(context, certificate)
    return context


def certificate_names(server: ssl.SSLContext, trusted: bytes) -> frozenset[str]:
    """Return the host names for which a server's certificate is valid, in lower case.

    The ssl module reads certificates only during a handshake, so this function performs one in memory.

    trusted: the server's certificate or that of its authority, in PEM format.
    Returns nothing if the certificate has expired or does not belong to the authority.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=trusted.decode("ascii"))
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server)
    ends = client, server.wrap_bio(to_server, to_client, server_side=True)
    for end in (*ends, *ends):
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLError:
            return frozenset()
    names: Any = (client.getpeercert() or {}).get("subjectAltName", ())
    return frozenset(name.lower() for kind, name in names if kind == "DNS")


def certificate_end(certificate: bytes) -> float:
    """Return the Unix time at which a certificate expires, even if it is in the past. Raises ValueError.

    The ssl module reports this only for valid certificates, and the cryptography package would need 8 MB of memory.

    certificate: in PEM format. The certificates of its authorities may follow.
    """
    first, mark, _ = certificate.decode("ascii").partition(ssl.PEM_FOOTER)
    # Only a certificate's validity contains two times in a row: its start and its end.
    validity = re.search(_TIME * 2, ssl.PEM_cert_to_DER_cert(first + mark))
    if validity is None:
        raise ValueError("the certificate has no end")
    short, full = validity[3], validity[4]
    return calendar.timegm(time.strptime((full or b"20" + short).decode("ascii"), "%Y%m%d%H%M%S"))
