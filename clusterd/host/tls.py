"""Prepares TLS connections with certificates that are not in a file."""

from __future__ import annotations

import calendar
import contextlib
import os
import re
import ssl
import time
from collections.abc import Mapping
from typing import Any

from clusterd.host import kernel

WRONG_TIME = (9, 10)
"""OpenSSL's codes for certificates that are not valid yet, or have expired."""
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME, for which the ssl module has no name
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
        context.load_cert_chain(f"/proc/self/fd/{descriptor}", password=b"")  # never prompt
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


def server_context() -> ssl.SSLContext:
    """Return the TLS settings of a web server, without a certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context


def presented_certificate(server: ssl.SSLContext, chain: bytes) -> dict[str, Any]:
    """Return the fields of a server's certificate as `getpeercert` does, even if it has expired.

    The ssl module reads certificates only during a handshake, so this function performs one in memory.

    chain: the server's certificate in PEM format. Others may follow.
    Raises ssl.SSLError if clients cannot use the certificate, even if they trust it.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | _NO_CHECK_TIME
    context.load_verify_locations(cadata=chain.decode("ascii", "ignore").partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server)
    for end in (client, server.wrap_bio(to_server, to_client, server_side=True)) * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return dict(client.getpeercert() or {})


def host_names(fields: Mapping[str, Any]) -> frozenset[str]:
    """Return the host names of a certificate, in lower case. fields: as `getpeercert` returns them."""
    return frozenset(name.lower() for kind, name in fields.get("subjectAltName", ()) if kind == "DNS")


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
