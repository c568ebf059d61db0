"""Creates, signs and checks the arbiter's certificates.

The names and extensions are those of corosync-qnetd, so that its clients accept them too.
"""

from __future__ import annotations

import datetime as dt
import hashlib
from collections.abc import Iterator
from contextlib import contextmanager

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID

from clusterd.text import printable

AUTHORITY, SERVER = "QNet CA", "Qnetd Server"
BEGIN, END = dt.datetime(1970, 1, 1), dt.datetime(2120, 1, 1)
"""The lifetime of all certificates. A Raspberry Pi starts with a wrong clock, so they are valid at any time."""
MIN_RSA_BITS = 2048


def create() -> bytes:
    """Create the keys and certificates of the arbiter's server and CA, and return them in PEM format.

    The server's key and certificate come first, as TLS contexts expect.
    """
    authority, server = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    constraints = x509.BasicConstraints(ca=True, path_length=0)
    root = _builder(AUTHORITY, authority.public_key(), authority).add_extension(constraints, critical=True)
    return b"".join(
        (
            _encode_key(server),
            _sign(_builder(SERVER, server.public_key(), authority), authority),
            _sign(root, authority),
            _encode_key(authority),
        )
    )


def sign(identity: bytes, cluster: str, request: bytes) -> bytes:
    """Sign a cluster's certificate request (DER), and return the certificate.

    Raises ValueError if the request is invalid or names a different cluster.
    """
    with _refuse_errors("the certificate request is invalid"):
        asked = x509.load_der_x509_csr(request)
        key, valid = asked.public_key(), asked.is_signature_valid
        names = [str(name.value) for name in asked.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if not valid:
        raise ValueError("the certificate request is not signed with its own key")
    if cluster.casefold() in (SERVER.casefold(), AUTHORITY.casefold()):  # it could pose as the arbiter
        raise ValueError(f"a cluster cannot have the name {cluster}, which belongs to the arbiter")
    if names != [cluster]:
        shown = printable(" ".join(names)[:100]) or "no name"
        raise ValueError(f"the certificate request is for {shown}, not for {cluster}")
    if not isinstance(key, ec.EllipticCurvePublicKey) and not (
        isinstance(key, rsa.RSAPublicKey) and key.key_size >= MIN_RSA_BITS
    ):
        raise ValueError(f"the key must be an elliptic-curve key or an RSA key of at least {MIN_RSA_BITS} bits")
    authority = _authority_key(identity)
    return _sign(_builder(cluster, key, authority), authority)


def check(identity: bytes, cluster: str, certificate: bytes) -> None:
    """Raise ValueError unless this arbiter has issued the certificate (PEM) to the cluster."""
    authority = _authority_key(identity).public_key()
    with _refuse_errors("the certificate is invalid, or from another arbiter"):
        found = x509.load_pem_x509_certificate(certificate)
        authority.verify(found.signature, found.tbs_certificate_bytes, ec.ECDSA(hashes.SHA256()))
    if found.subject != _name(cluster):
        raise ValueError(f"the certificate is not for {cluster}")


def key_digest(certificate: bytes) -> str:
    """Return the digest of the public key in a certificate (DER). Raises ValueError.

    The clusters' files contain these digests. They cover the SubjectPublicKeyInfo without its own tag and length.
    """
    with _refuse_errors("the certificate is invalid"):
        key = x509.load_der_x509_certificate(certificate).public_key()
        info = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    length_bytes = max(0, info[1] - 0x80)  # lengths above 127 need further bytes
    return hashlib.sha256(info[2 + length_bytes :]).hexdigest()


@contextmanager
def _refuse_errors(refusal: str) -> Iterator[None]:
    """Convert every exception to ValueError. Those that cryptography raises for invalid input vary with its version."""
    try:
        yield
    except Exception:
        raise ValueError(refusal) from None


def _authority_key(identity: bytes) -> ec.EllipticCurvePrivateKey:
    with _refuse_errors("the key of the arbiter's certificate authority is damaged"):
        key = serialization.load_pem_private_key(identity[identity.rindex(b"-----BEGIN") :], None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        return key


def _builder(
    name: str, key: ec.EllipticCurvePublicKey | rsa.RSAPublicKey, authority: ec.EllipticCurvePrivateKey
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .issuer_name(_name(AUTHORITY))
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(BEGIN)
        .not_valid_after(END)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.public_key()), critical=False)
    )


def _name(common: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common)])


def _sign(made: x509.CertificateBuilder, key: ec.EllipticCurvePrivateKey) -> bytes:
    return made.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _encode_key(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
