"""A certificate is fit for servers unless one of its extensions makes clients refuse it."""

from __future__ import annotations

import datetime as dt

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from clusterd.host.certificate_fields import read_certificate

START, END = dt.datetime(1999, 1, 1, tzinfo=dt.UTC), dt.datetime(2060, 1, 1, tzinfo=dt.UTC)
UNKNOWN = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), b"\x05\x00")


@pytest.mark.parametrize(
    ("extension", "critical", "for_servers"),
    [
        (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), True, True),
        (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), False, False),
        (x509.KeyUsage(True, *[False] * 8), True, True),
        (x509.KeyUsage(False, True, *[False] * 7), True, False),
        (UNKNOWN, False, True),
        (UNKNOWN, True, False),
    ],
)
def test_fields(extension: x509.ExtensionType, critical: bool, for_servers: bool) -> None:
    key, name = Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string("CN=test")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, START, END).add_extension(extension, critical)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("HP1.example")]), False)
    found = read_certificate(builder.sign(key, None).public_bytes(Encoding.PEM))
    assert found == ({"hp1.example"}, START.timestamp(), END.timestamp(), for_servers)


@pytest.mark.parametrize(
    ("oid", "content"),
    [
        pytest.param(
            ExtensionOID.SUBJECT_ALTERNATIVE_NAME, "3011a40f300d310b3009060355040303020061", id="bits as name"
        ),
        pytest.param(ExtensionOID.TLS_FEATURE, "3003020107", id="unknown feature"),
    ],
)
def test_an_extension_that_cannot_be_read_is_a_value_error(oid: x509.ObjectIdentifier, content: str) -> None:
    key, name = Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string("CN=test")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, START, END)
    builder = builder.add_extension(x509.UnrecognizedExtension(oid, bytes.fromhex(content)), False)
    certificate = builder.sign(key, None).public_bytes(Encoding.PEM)
    with pytest.raises(ValueError):
        read_certificate(certificate)
