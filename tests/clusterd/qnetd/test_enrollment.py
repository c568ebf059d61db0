"""Which keys and tokens the arbiter accepts."""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Iterator

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from clusterd.auth.certificates import create_request
from clusterd.auth.tokens import MAX_TTL, new_token
from clusterd.qnetd import certificates
from clusterd.qnetd.certificates import key_digest
from clusterd.qnetd.enrollment import MAX_TOKENS, EnrolledCluster, Tokens


@pytest.mark.parametrize("name", ["a", "a name of more than thirty characters, with spaces and an ü"])
@pytest.mark.parametrize("kind", ["ec", "rsa"])
def test_a_key_is_found_in_its_certificate(kind: str, name: str):
    """The digest depends only on the public key, whatever the sizes of the other fields."""
    key = rsa.generate_private_key(65537, 2048) if kind == "rsa" else ec.generate_private_key(ec.SECP384R1())
    asked = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(certificates._name(name))
        .sign(key, certificates.hashes.SHA256())
    )
    request = asked.public_bytes(serialization.Encoding.DER)
    identity = certificates.create()
    digests = set()
    for _ in range(2):
        made = x509.load_pem_x509_certificate(certificates.sign(identity, name, request))
        digests.add(key_digest(made.public_bytes(serialization.Encoding.DER)))
    info = key.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    header = 2 + (info[1] & 0x7F if info[1] & 0x80 else 0)
    assert digests == {hashlib.sha256(info[header:]).hexdigest()}


def test_each_new_key_is_kept_once():
    """Repeated enrollments keep a limited number of keys, and never the key in use."""
    cluster = EnrolledCluster(1.0, "current")
    for key in ("a", "b", "a", "current"):
        cluster = cluster.with_new_key(key)
    assert cluster == EnrolledCluster(1.0, "current", ("b", "a"))
    for number in range(20):
        cluster = cluster.with_new_key(str(number))
    assert len(cluster.new_keys) == 8 and cluster.new_keys[-1] == "19"
    assert EnrolledCluster.decode(cluster.encode()) == cluster


def test_a_token_is_valid_until_it_expires_or_is_used():
    """A clock that was set back by years does not make a token valid again."""
    token, other = new_token("AB" * 32), new_token("AB" * 32)
    tokens = Tokens()
    tokens.add(token, 160.0, 100.0)
    assert tokens.accepts(token, 159.0) and not tokens.accepts(token, 160.0)
    assert not tokens.accepts(token, 160.0 - 3 * MAX_TTL)
    assert not tokens.accepts(other, 101.0)
    assert Tokens.decode(tokens.encode()).accepts(token.partition(".")[0], 101.0)
    assert token.partition(".")[0].encode() not in tokens.encode()
    tokens.remove(token)
    assert not tokens.accepts(token, 101.0)


def test_the_number_of_tokens_is_limited():
    """The tokens that expire last stay valid."""
    tokens = Tokens()
    made = [new_token("AB" * 32) for _ in range(MAX_TOKENS + 1)]
    for number, token in enumerate(made):
        tokens.add(token, 1000.0 + number, 0.0)
    assert [tokens.accepts(token, 1.0) for token in made] == [False] + [True] * MAX_TOKENS


@pytest.mark.parametrize("name", ["Qnetd Server", "qnetd server", "QNet CA"])
def test_a_cluster_cannot_have_the_name_of_the_arbiter(name: str):
    """With such a certificate, it could pose as the arbiter of all other clusters."""
    with pytest.raises(ValueError, match="belongs to the arbiter"):
        certificates.sign(certificates.create(), name, create_request(name)[1])


def damaged_copies(data: bytes) -> Iterator[bytes]:
    """Yield the data with one byte changed, for each of its bytes."""
    for at, byte in enumerate(data):
        yield data[:at] + bytes([byte ^ 1]) + data[at + 1 :]


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_damaged_request_or_certificate_is_refused_with_a_reason():
    """Any other exception would end the service. cryptography has its own for an unknown version or algorithm."""
    identity, request = certificates.create(), create_request("prod")[1]
    issued = ssl.PEM_cert_to_DER_cert(certificates.sign(identity, "prod", request).decode())
    signed = x509.load_der_x509_certificate(issued).tbs_certificate_bytes
    for damaged in damaged_copies(request[:120]):
        with pytest.raises(ValueError, match=r"^the certificate request is"):
            certificates.sign(identity, "prod", damaged + request[120:])
    for damaged in damaged_copies(signed):
        with pytest.raises(ValueError, match=r"^the certificate is"):
            certificates.check(identity, "prod", ssl.DER_cert_to_PEM_cert(issued.replace(signed, damaged)).encode())


def test_a_name_in_a_request_cannot_add_lines_to_the_refusal():
    """The refusal is logged, and its second line would be shown as the hint."""
    with pytest.raises(ValueError, match=r"\Athe certificate request is for a.+b, not for prod\Z"):
        certificates.sign(certificates.create(), "prod", create_request("a\nb")[1])
