"""The web service uses the newest valid certificate in the tree."""

from __future__ import annotations

import contextlib
import datetime as dt
import ssl
from typing import Any

import pytest

from clusterd.client import Failed
from clusterd.setup import certificates
from clusterd.setup.certificates import CertificatePair
from clusterd.web.tls import Identity

NOW = dt.datetime.now(dt.UTC)
AUTHORITY = certificates.create_authority("prod", NOW)


class Daemon:
    """Provides this node's certificate and key (`pair`) as the daemon does."""

    def __init__(self, pair: CertificatePair) -> None:
        self.pair = pair

    async def web_identity(self) -> Any:
        told = {"certificate": self.pair.certificate.decode(), "key": self.pair.key.decode()}
        return {**told, "authority": AUTHORITY.certificate.decode()}


def shown(identity: Identity) -> str:
    """Return the certificate that a new connection receives."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    client = trusting.wrap_bio(to_client, to_server)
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
