"""Prepares TLS connections with certificates that are not in a file."""

from __future__ import annotations

import os
import ssl

from clusterd.host import kernel

WRONG_TIME = (9, 10)
"""OpenSSL's codes for certificates that are not valid yet, or have expired."""


def load_certificate(context: ssl.SSLContext, text: bytes) -> None:
    """Load a certificate and its private key into a TLS context.

    The ssl module only accepts files, so the data is passed through an in-memory file.

    text: the certificate and the key, in PEM format.
    Raises ssl.SSLError if either is invalid, or if the key does not match the certificate.
    """
    descriptor = kernel.create_memory_file("certificate")
    try:
        os.write(descriptor, text)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}", password=b"")  # never prompt
    finally:
        os.close(descriptor)


def client_context(authority: bytes, certificate: bytes) -> ssl.SSLContext:
    """Return the TLS context for a client that presents a certificate and trusts only one certificate authority.

    Unlike Python's default context, it accepts certificates that lack some extensions, as corosync-qnetd's do.

    authority:   the certificate of the trusted authority, in PEM format.
    certificate: the client's certificate and private key, in PEM format.

    Raises ssl.SSLError if a certificate is invalid.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.load_verify_locations(cadata=authority.decode("ascii"))
    load_certificate(context, certificate)
    return context


def unverified_context() -> ssl.SSLContext:
    """Return the TLS settings of a client that accepts any certificate. The caller must check its fingerprint."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def server_context() -> ssl.SSLContext:
    """Return the TLS settings of a web server, without a certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context
