"""The certificates of a cluster: when they are created or replaced, and for which names."""

import datetime as dt

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa, x25519
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes, PrivateKeyTypes

from clusterd.auth import certificates
from clusterd.jobs import certificate_renewal
from clusterd.jobs.certificate_renewal import TreeCertificates, plan_renewal
from clusterd.paths import JOIN_TOKENS

NOW = dt.datetime(2026, 12, 23, tzinfo=dt.UTC)
NODES = {"hp1": ["10.0.0.1", "10.1.0.1"], "hp2": ["10.0.0.2", "10.1.0.2"]}


def made(days: float = 0) -> TreeCertificates:
    """Return the certificates of a cluster that created them this many days ago."""
    found = TreeCertificates("hp1", "prod", NODES)
    for me in ("hp1", "hp2"):
        found.me = me
        new = plan_renewal(found, NOW - dt.timedelta(days=days))
        found.authority = new.authority or found.authority
        found.pairs |= new.pairs
    found.me = "hp1"
    return found


def test_a_new_cluster_gets_an_authority_and_a_certificate_for_this_node():
    """Each node creates its own certificate, because only it knows its full name (requirement 68)."""
    new = plan_renewal(TreeCertificates("hp1", "prod", NODES), NOW, domain="example.org")
    assert new.authority is not None and new.pairs.keys() == {"hp1"}
    assert new.reasons == ["a certificate authority for the cluster", "a certificate for hp1"]
    certificate = new.pairs["hp1"].certificate
    assert certificates.is_signed_by(certificate, new.authority.certificate)
    wanted = {"hp1", "hp1.example.org", "localhost", "127.0.0.1", "::1", "10.0.0.1", "10.1.0.1"}
    assert certificates.names_of(certificate) == wanted


def test_valid_certificates_are_kept():
    """Certificates are not replaced while all of them are valid."""
    assert plan_renewal(made(), NOW).reasons == []


def test_addresses_are_compared_in_canonical_form(monkeypatch: pytest.MonkeyPatch):
    """A certificate is kept if corosync.conf merely writes the same address differently."""
    monkeypatch.setitem(NODES, "hp1", ["FD00:0::1", "fe80::1%eth0"])
    assert plan_renewal(made(), NOW).reasons == []


def test_a_certificate_is_renewed_before_it_expires():
    """A node's certificate is renewed two months before it expires."""
    assert plan_renewal(made(days=660), NOW).reasons == []
    new = plan_renewal(made(days=680), NOW)
    assert new.authority is None and new.pairs.keys() == {"hp1", "hp2"}
    assert certificates.days_left(new.pairs["hp1"].certificate, NOW) > 700


def test_a_renewed_authority_keeps_its_key():
    """Certificates stay valid for clients that trust either the old or the new authority certificate."""
    found = made(days=2900)
    new = plan_renewal(found, NOW)
    assert found.authority is not None and new.authority is not None
    assert certificates.is_signed_by(found.pairs["hp2"].certificate, new.authority.certificate)
    assert certificates.is_signed_by(new.pairs["hp2"].certificate, found.authority.certificate)


def foreign_authority(key: PrivateKeyTypes, days: int) -> certificates.CertificatePair:
    """Return an authority with this key that another program created, valid for this many days."""
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Proxmox Virtual Environment")])
    public = key.public_key()
    assert isinstance(public, CertificatePublicKeyTypes)
    builder = x509.CertificateBuilder(name, name, public, 1, NOW, NOW + dt.timedelta(days=days))
    signed = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    pem = serialization.Encoding.PEM
    secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return certificates.CertificatePair(signed.public_bytes(pem), secret)


@pytest.mark.parametrize("days", [3000, 100])
@pytest.mark.parametrize("key", [rsa.generate_private_key(65537, 2048), ed25519.Ed25519PrivateKey.generate()])
def test_an_authority_with_another_kind_of_key_is_used_and_renewed(key: PrivateKeyTypes, days: int):
    """The tree may contain the authority of Proxmox VE, which has an RSA key."""
    found = TreeCertificates("hp1", "prod", NODES, foreign_authority(key, days))
    new = plan_renewal(found, NOW)
    assert found.authority is not None and (new.authority is None) == (days == 3000)
    assert certificates.is_signed_by(new.pairs["hp1"].certificate, found.authority.certificate)


def test_an_authority_whose_key_cannot_sign_is_replaced():
    """Such an authority is as unusable as one without a key."""
    found = TreeCertificates("hp1", "prod", NODES, foreign_authority(x25519.X25519PrivateKey.generate(), 3000))
    new = plan_renewal(found, NOW)
    assert new.authority is not None
    assert certificates.is_signed_by(new.pairs["hp1"].certificate, new.authority.certificate)


def test_a_removal_replaces_the_authority():
    """A removed node has a copy of every private key in the tree, so all keys are replaced."""
    found = made()
    assert found.authority is not None
    found.listed = {"hp1": NODES["hp1"]}
    new = plan_renewal(found, NOW)
    assert new.authority is not None and new.pairs.keys() == {"hp1"}
    assert not certificates.is_signed_by(found.pairs["hp2"].certificate, new.authority.certificate)
    found.authority, found.pairs = new.authority, found.pairs | new.pairs
    assert plan_renewal(found, NOW).reasons == []  # its old certificate may stay in the tree


def test_a_removal_deletes_all_join_tokens():
    """Tokens are deleted together with a revoked authority, but kept if the authority is only renewed."""
    found = made()
    found.listed = {"hp1": NODES["hp1"]}
    revoking = {"op": "rm", "path": JOIN_TOKENS, "recursive": True}
    assert revoking in certificate_renewal.transaction_steps(plan_renewal(found, NOW))
    assert revoking not in certificate_renewal.transaction_steps(plan_renewal(made(days=2900), NOW))


def test_a_returning_node_creates_its_own_certificate():
    """Other nodes ignore the old certificate of a node that joins again.

    Otherwise they would replace certificates even if the join failed.
    """
    found = made()
    found.listed = {"hp1": NODES["hp1"]}
    new = plan_renewal(found, NOW)
    found.authority, found.pairs, found.listed = new.authority, found.pairs | new.pairs, NODES
    assert plan_renewal(found, NOW).reasons == []
    found.me = "hp2"
    assert plan_renewal(found, NOW).pairs.keys() == {"hp2"}


def test_a_renaming_is_not_a_removal():
    """While a node is being renamed, its old certificate has a name that is not listed, but the authority is kept."""
    found = made()
    found.listed = {"hp1": NODES["hp1"], "db2": NODES["hp2"]}
    found.renaming = frozenset({"hp2", "db2"})
    assert plan_renewal(found, NOW).authority is None


def test_an_aborted_renaming_does_not_hide_a_removal():
    """The record of an aborted renaming may stay in the tree, but a removal still replaces the authority."""
    found = made()
    found.listed = {"hp1": NODES["hp1"]}
    found.renaming = frozenset({"hp2", "db2"})
    assert plan_renewal(found, NOW).authority is not None


def test_a_new_address_needs_a_new_certificate():
    """A certificate that does not contain all addresses of its node is replaced."""
    found = made()
    found.listed = NODES | {"hp1": ["10.0.0.9"]}
    new = plan_renewal(found, NOW)
    assert new.reasons == ["a certificate for hp1: the old one was not valid for 10.0.0.9"]


def test_a_certificate_with_another_key_is_replaced():
    """A certificate that does not match its private key, as after a partial restore, is replaced."""
    found = made()
    found.pairs["hp1"] = certificates.CertificatePair(found.pairs["hp1"].certificate, found.pairs["hp2"].key)
    assert plan_renewal(found, NOW).reasons == ["a certificate for hp1: the key did not match the certificate"]


def test_an_unreadable_certificate_is_replaced():
    """A file that contains no certificate counts as missing."""
    found = made()
    found.pairs["hp1"] = certificates.CertificatePair(b"x", b"y")
    assert plan_renewal(found, NOW).pairs.keys() == {"hp1"}


@pytest.mark.parametrize("ahead", [3, 5000])
def test_certificates_from_the_future_are_renewed_and_lose_no_time(ahead: int):
    """Either clock may have been the wrong one, so the new certificates are valid for both."""
    found = made(-ahead)
    assert found.authority is not None
    plan = plan_renewal(found, NOW)
    assert plan.authority is not None and not plan.revoked and plan.pairs.keys() == {"hp1", "hp2"}
    for old, new in ((found.authority, plan.authority), (found.pairs["hp1"], plan.pairs["hp1"])):
        assert certificates.is_from_future(old.certificate, NOW)
        assert not certificates.is_from_future(new.certificate, NOW)
        assert certificates.days_left(new.certificate, NOW) >= certificates.days_left(old.certificate, NOW)
    found.authority, found.pairs = plan.authority, plan.pairs
    assert not plan_renewal(found, NOW).reasons and not plan_renewal(found, NOW + dt.timedelta(days=ahead)).reasons
