"""The web service uses the newest valid certificate in the tree."""

from __future__ import annotations

import contextlib
import datetime as dt
import ssl
from typing import Any

import pytest

from clusterd.auth import certificates
from clusterd.auth.certificates import CertificatePair
from clusterd.client import Failed
from clusterd.web.tls import Identity

NOW = dt.datetime.now(dt.UTC)
AUTHORITY = certificates.create_authority("prod", NOW)
PUBLIC = certificates.create_authority("public", NOW - dt.timedelta(days=1000))
CLUSTER = certificates.create_node_certificate(AUTHORITY, "hp1", ["hp1"], NOW)


def issue(*names: str, days_left: int = 700) -> CertificatePair:
    """Return a certificate from an authority outside the cluster, with its chain."""
    issued = NOW + dt.timedelta(days=days_left - certificates.NODE_DAYS)
    made = certificates.create_node_certificate(PUBLIC, "own", names, issued)
    return CertificatePair(made.certificate + PUBLIC.certificate, made.key)


OWN = issue("n1.example.com", "*.example.org")


class Daemon:
    """Provides this node's certificate and key (`pair`) as the daemon does."""

    def __init__(self, pair: CertificatePair, own: CertificatePair | None = None) -> None:
        self.pair, self.own = pair, own

    async def web_identity(self) -> Any:
        told = {"certificate": self.pair.certificate.decode(), "key": self.pair.key.decode()}
        if self.own:
            told |= {"own_certificate": self.own.certificate.decode(), "own_key": self.own.key.decode()}
        return {**told, "authority": AUTHORITY.certificate.decode()}


def shown(identity: Identity, name: str | None = None) -> str:
    """Return the certificate that a new connection receives."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    client = trusting.wrap_bio(to_client, to_server, server_hostname=name)
    server = identity.context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server, client):
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return ssl.DER_cert_to_PEM_cert(client.getpeercert(binary_form=True) or b"")


async def test_certificate_replaced_file_by_file():
    """The previous certificate stays in use until the new certificate and key match."""
    old, new = (certificates.create_node_certificate(AUTHORITY, "hp1", ["hp1"], NOW) for _ in range(2))
    daemon: Any = Daemon(old)
    identity = Identity()
    assert await identity.refresh(daemon)
    daemon.pair = CertificatePair(new.certificate, old.key)
    with pytest.raises(Failed, match="do not match"):
        await identity.refresh(daemon)
    assert shown(identity) == old.certificate.decode()
    daemon.pair = new
    assert await identity.refresh(daemon)
    assert shown(identity) == new.certificate.decode()


async def test_own_names_are_those_in_the_certificate():
    """A wildcard stands for exactly one label."""
    daemon: Any = Daemon(certificates.create_node_certificate(AUTHORITY, "hp1", ["hp1", "*.example.com"], NOW))
    identity = Identity()
    await identity.refresh(daemon)
    names = ("HP1", "hp1.example.com", "example.com", "a.hp1.example.com", "hp2", "com", "")
    assert [identity.is_own_name(name) for name in names] == [True, True, False, False, False, False, False]


async def loaded(own: CertificatePair | None) -> tuple[Identity, Any]:
    identity, daemon = Identity(), Daemon(CLUSTER, own)
    await identity.refresh(daemon)  # type: ignore[arg-type]
    return identity, daemon


@pytest.mark.parametrize("days_left", [700, -5])
async def test_the_own_certificate_is_served_only_for_its_names(days_left: int):
    own = issue("n1.example.com", "*.example.org", days_left=days_left)
    identity, _ = await loaded(own)
    for name in ("n1.example.com", "A.example.org"):
        assert own.certificate.decode().startswith(shown(identity, name)) and identity.is_own_name(name)
    assert {shown(identity, name) for name in (None, "hp1", "a.b.example.org")} == {CLUSTER.certificate.decode()}


@pytest.mark.parametrize(
    "key", [b"", CLUSTER.key, b"-----BEGIN PRIVATE KEY-----\n\xc3\xa4"], ids=["none", "other", "damaged"]
)
async def test_a_broken_own_certificate_leaves_the_previous_one_in_use(key: bytes):
    broken = CertificatePair(issue("n1.example.com").certificate, key)
    identity, daemon = await loaded(broken)
    assert identity.own_problem and shown(identity, "n1.example.com") == CLUSTER.certificate.decode()
    for daemon.own in (OWN, broken):
        await identity.refresh(daemon)
        assert OWN.certificate.decode().startswith(shown(identity, "n1.example.com"))


async def test_a_removed_own_certificate_is_no_longer_served():
    identity, daemon = await loaded(OWN)
    daemon.own = None
    assert await identity.refresh(daemon)
    assert shown(identity, "n1.example.com") == CLUSTER.certificate.decode()
    assert not identity.is_own_name("n1.example.com")
