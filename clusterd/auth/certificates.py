"""Creates the cluster's certificate authority and its nodes' certificates.

The certificates are stored in the tree under the names that Proxmox VE uses:

    pve-root-ca.pem         priv/pve-root-ca.key      the cluster's authority
    nodes/NAME/pve-ssl.pem  nodes/NAME/pve-ssl.key    the node called NAME

This module only creates and checks certificates; certificate_renewal.py reads and writes them. Lifetimes and extensions
match those of Proxmox VE. New keys are elliptic-curve keys (P-256), because generating RSA keys would delay the
creation of a cluster. An authority that Proxmox VE created is used with its RSA key.

Importing this module takes 60 ms, so the daemon does not import it.
"""

from __future__ import annotations

import datetime as dt
import ipaddress
import uuid
import warnings
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

CA_DAYS, NODE_DAYS = 3650, 730
RENEW_DAYS = 60
"""A node's certificate is renewed this many days before it expires.

The authority is renewed earlier, so that it never expires before a new node certificate.
"""
_ORGANIZATION = "clusterd"
_SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
_SKEW = dt.timedelta(days=1)
"""Certificates are backdated by this much, because clients' clocks may be slow."""


@dataclass(frozen=True, slots=True)
class CertificatePair:
    """A certificate and its private key, both in PEM format."""

    certificate: bytes
    key: bytes


def create_authority(cluster: str, now: dt.datetime) -> CertificatePair:
    """Create a certificate authority with a new key and subject.

    Clients that trust only the new authority reject all certificates signed by the previous one.
    """
    name = _name(_authority_name(cluster), str(uuid.uuid4()))
    return _authority(name, ec.generate_private_key(ec.SECP256R1()), now)


def renew_authority(authority: CertificatePair, now: dt.datetime) -> CertificatePair:
    """Issue a new certificate for the same authority, valid for ten years.

    All certificates signed by the authority remain valid, even for clients that only have its old certificate. The new
    one never ends before the old one, because this host's clock may be behind.
    """
    days = max(CA_DAYS, days_left(authority.certificate, now))
    return _authority(_read(authority).subject, _key(authority), now, days)


def _authority(name: x509.Name, key: _SigningKey, now: dt.datetime, days: float = CA_DAYS) -> CertificatePair:
    usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)  # certSign, cRLSign
    made = (
        _builder(name, name, key, now, now + dt.timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
    )
    return CertificatePair(_sign(made, key), _pem(key))


def create_node_certificate(
    authority: CertificatePair, name: str, names: Iterable[str], now: dt.datetime, days: float = NODE_DAYS
) -> CertificatePair:
    """Create a certificate for a node's web service, with a new key.

    names: the host names and IP addresses of the node.
    days:  its lifetime, unless the authority ends sooner.
    """
    ca, signer = _read(authority), _key(authority)
    key = ec.generate_private_key(ec.SECP256R1())
    end = min(now + dt.timedelta(days=days), ca.not_valid_after_utc - dt.timedelta(days=2))
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    made = (
        _builder(_name(name, "cluster node"), ca.subject, key, now, end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName([_general(one) for one in sorted(set(names))]), critical=False)
        .add_extension(identifier, critical=False)
    )
    return CertificatePair(_sign(made, signer), _pem(key))


def create_request(name: str) -> tuple[bytes, bytes]:
    """Create a private key and a certificate signing request. Return the key as PEM and the request as DER."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    return _pem(key), request.public_bytes(serialization.Encoding.DER)


def is_signed_by(certificate: bytes, authority: bytes) -> bool:
    """Return True if the authority signed the certificate.

    Both certificates are in PEM format. Return False if either cannot be parsed.
    """
    try:
        x509.load_pem_x509_certificate(certificate).verify_directly_issued_by(x509.load_pem_x509_certificate(authority))
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def is_authority_of(certificate: bytes, authority: bytes, cluster: str) -> bool:
    """Return True if `certificate` appears to be a current or former CA certificate of this cluster.

    It must have the same subject as the current CA, or the common name that clusterd gives this cluster's CAs.

    authority: the certificate of the cluster's current CA. Both certificates are in PEM format.
    """
    with suppress(ValueError), warnings.catch_warnings(action="ignore"):  # old public authorities break some rules
        subject = x509.load_pem_x509_certificate(certificate).subject
        names = [one.value for one in subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
        return names == [_authority_name(cluster)] or subject == x509.load_pem_x509_certificate(authority).subject
    return False


def _authority_name(cluster: str) -> str:
    return f"{cluster} cluster CA"[:64]


def days_left(certificate: bytes, now: dt.datetime) -> float:
    """Return the number of days until a certificate expires; 0 if it has expired or cannot be parsed."""
    try:
        end = x509.load_pem_x509_certificate(certificate).not_valid_after_utc
    except ValueError:
        return 0.0
    return max(0.0, (end - now) / dt.timedelta(days=1))


def is_from_future(certificate: bytes, now: dt.datetime) -> bool:
    """Return True if a certificate is not valid yet, which means that a clock was or is wrong."""
    try:
        return x509.load_pem_x509_certificate(certificate).not_valid_before_utc > now
    except ValueError:
        return False


def names_of(certificate: bytes) -> set[str]:
    """Return the host names and IP addresses that a certificate covers; an empty set if it cannot be parsed."""
    try:
        extensions = x509.load_pem_x509_certificate(certificate).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, x509.ExtensionNotFound):
        return set()
    return {*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress))}


def normalize_name(name: str) -> str:
    """Return a name in the form that certificates use.

    IP addresses are returned in canonical form and without a scope, because a scope is only valid on one host.
    """
    try:
        return str(ipaddress.ip_address(name.partition("%")[0]))
    except ValueError:
        return name


def fingerprint(certificate: bytes) -> str:
    """Return the SHA-256 fingerprint of a PEM certificate, in the form `12:AB:...`.

    Users verify this fingerprint before they trust a cluster for the first time.
    Raises ValueError if the certificate cannot be parsed.
    """
    return x509.load_pem_x509_certificate(certificate).fingerprint(hashes.SHA256()).hex(":").upper()


def key_matches(pair: CertificatePair) -> bool:
    """Return True if the private key belongs to the certificate and can sign."""
    try:
        return _read(pair).public_key() == _key(pair).public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return False


def _builder(
    name: x509.Name, issuer: x509.Name, key: _SigningKey, now: dt.datetime, end: dt.datetime
) -> x509.CertificateBuilder:
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _SKEW)
        .not_valid_after(end)
        .add_extension(identifier, critical=False)
    )


def _name(common: str, unit: str) -> x509.Name:
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, _ORGANIZATION),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, unit),
            x509.NameAttribute(NameOID.COMMON_NAME, common[:64]),  # the limit of RFC 5280
        ]
    )


def _general(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(normalize_name(name)))
    except ValueError:
        return x509.DNSName(name)


def _read(pair: CertificatePair) -> x509.Certificate:
    return x509.load_pem_x509_certificate(pair.certificate)


def _key(pair: CertificatePair) -> _SigningKey:
    """Load the private key of a certificate pair.

    Raises ValueError or TypeError if the key cannot be read, and ValueError if its type is not supported.
    """
    key = serialization.load_pem_private_key(pair.key, None)
    if not isinstance(key, _SigningKey):
        raise ValueError(f"a {type(key).__name__} is not supported")
    return key


def _sign(made: x509.CertificateBuilder, key: _SigningKey) -> bytes:
    """Sign a certificate and return it in PEM format."""
    signed = made.sign(key, None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM)


def _pem(key: _SigningKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
