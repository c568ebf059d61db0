"""Signs backups with the key of the cluster's certificate authority, and checks their signatures.

Anyone who has a public key can encrypt a file with it, so encryption alone does not show who made a backup. The
authority's key is used for two reasons. It already exists, so making a backup requires no write to the tree. It is also
replaced whenever a node that had access to it is removed.

A signer is identified by its fingerprint: the SHA-256 of its public key (SubjectPublicKeyInfo in DER), in hexadecimal.
"""

from __future__ import annotations

import base64
import datetime as dt
import hashlib
from typing import Any

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

from clusterd.client import Client
from clusterd.jobs import certificate_renewal

_CONTEXT = b"clusterd backup\n"
"""Precedes the signed data. No certificate starts like this, so neither signature can pass for the other."""


def read_key(client: Client) -> bytes:
    """Return the signing key in PEM format. Return b"" if the cluster has none, or if a removed node has a copy."""
    found, _ = certificate_renewal.read_certificates(client)
    replacement = certificate_renewal.plan_renewal(found, dt.datetime.now(dt.UTC)).authority
    if found.authority is None or (replacement is not None and not _is_same(replacement.key, found.authority.key)):
        return b""
    return found.authority.key


def _is_same(key: bytes, other: bytes) -> bool:
    try:
        return fingerprint(key) == fingerprint(other)
    except (ValueError, TypeError, UnsupportedAlgorithm):  # a damaged file
        return False


def fingerprint(key: bytes) -> str:
    """Return the fingerprint of a signing key that is given in PEM format; "" if the key is empty."""
    return hashlib.sha256(_public_half(_load(key))).hexdigest() if key else ""


def sign(key: bytes, data: bytes) -> str:
    """Sign the data. Return the public key and the signature, both in base64, separated by a space."""
    private = _load(key)
    signature = private.sign(_CONTEXT + data, *_algorithm(private.public_key()))
    return b" ".join(map(base64.b64encode, (_public_half(private), signature))).decode()


def verify(text: str, data: bytes) -> str:
    """Verify a signature, and return the signing key's fingerprint. Raises ValueError if the signature is invalid.

    text: the result of `sign`. Anyone can sign with a key of their own, so the caller must check the fingerprint.
    """
    try:
        encoded, signature = map(base64.b64decode, text.split(" ", 1))
        public: Any = serialization.load_der_public_key(encoded)
        algorithm = _algorithm(public)
        public.verify(signature, _CONTEXT + data, *algorithm)
    except (ValueError, InvalidSignature, UnsupportedAlgorithm):
        raise ValueError("its signature is invalid") from None
    return hashlib.sha256(encoded).hexdigest()


def _load(key: bytes) -> Any:
    return serialization.load_pem_private_key(key, None)


def _public_half(private: Any) -> bytes:
    formats = serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    return bytes(private.public_key().public_bytes(*formats))


def _algorithm(public: object) -> tuple[object, ...]:
    """Return the algorithm arguments for signing and verifying with this key. Imported clusters have RSA keys."""
    if isinstance(public, ec.EllipticCurvePublicKey):
        return (ec.ECDSA(hashes.SHA256()),)
    if isinstance(public, rsa.RSAPublicKey):
        return padding.PSS(padding.MGF1(hashes.SHA256()), padding.PSS.DIGEST_LENGTH), hashes.SHA256()
    if isinstance(public, ed25519.Ed25519PublicKey):
        return ()
    raise ValueError("the key cannot sign")
