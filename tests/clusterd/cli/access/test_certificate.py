"""`certificate set`, `show` and `remove`, and what `status` and `node remove` report about certificates."""

from __future__ import annotations

import json
import re
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from clusterd.admin.access import certificate
from clusterd.admin.files.restore import exclusion_reason
from clusterd.auth.certificates import CertificatePair
from clusterd.auth.web_users import TOKEN_USES
from clusterd.client import Client
from clusterd.host.own_certificate import OwnCertificate, UnusableError, load_own_certificate
from clusterd.server.handlers.own_certificate_check import OwnCertificateCheck
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers
from tests.clusterd.web.test_tls import AUTHORITY, CLUSTER, NOW, OWN, issue

PATHS = ["nodes/n1/pveproxy-ssl.pem", "nodes/n1/pveproxy-ssl.key"]
ENCRYPTED = serialization.load_pem_private_key(OWN.key, None).private_bytes(
    serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"secret")
)
EXPIRED = issue("n1", days_left=-1)
# The issuer's name becomes a TeletexString in Latin-1, which OpenSSL can read, but `cryptography` cannot.
LATIN = re.sub(
    rb"(?s)(\x55\x04\x03)\x0c(.).", b"\\1\x14\\2\xdc", ssl.PEM_cert_to_DER_cert(CLUSTER.certificate.decode()), count=1
)


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    return serve(users=FakeUsers())


def stored(node: ServedNode) -> list[bytes]:
    with Client(node.path) as client:
        return [file["data"] for file in client.files(PATHS)["files"]]


def test_a_certificate_is_set_shown_and_removed(ctl: Ctl, node: ServedNode, tmp_path: Path):
    """The key in a combined file must not reach the file that viewers can read."""
    (tmp_path / "both").write_bytes(OWN.key + OWN.certificate)
    assert ctl("certificate", "set", f"{tmp_path}/both", "--dry-run").status == 0 and stored(node) == []
    assert ctl("certificate", "set", f"{tmp_path}/both", "--json").json["warnings"] == []
    assert stored(node) == [OWN.certificate, OWN.key]
    assert "Names:        *.example.org, n1.example.com\n" in ctl("certificate", "show").out
    assert ctl("certificate", "remove").status == 0 and stored(node) == []


def test_another_node_can_be_named(ctl: Ctl, node: ServedNode, tmp_path: Path):
    (tmp_path / "both").write_bytes(OWN.key + OWN.certificate)
    assert ctl("certificate", "set", f"{tmp_path}/both", "--node", "2").status == 0 and stored(node) == []
    assert ctl("certificate", "show", "--node", "n2").out.startswith("n2: your own certificate")
    assert ctl("certificate", "remove", "--node", "n2").out.endswith(" n2 was removed\n")


def test_a_restore_skips_both_files_unless_they_are_named():
    assert all(exclusion_reason(path, ["nodes"]) and not exclusion_reason(path, PATHS) for path in PATHS)


@pytest.mark.parametrize(
    ("pair", "reason"),
    [
        (CertificatePair(OWN.certificate, CLUSTER.key), "does not belong"),
        (CertificatePair(OWN.key, OWN.certificate), "no certificate"),
        (CertificatePair(OWN.certificate, ENCRYPTED), "passphrase"),
        (CertificatePair(OWN.certificate + AUTHORITY.certificate, OWN.key), "chain is broken"),
        (issue("10.0.0.1"), "no host name"),
        (EXPIRED, "expired on"),
        (CertificatePair(ssl.DER_cert_to_PEM_cert(LATIN).encode(), CLUSTER.key), "name that cannot be read"),
    ],
)
def test_an_unusable_pair_is_refused(ctl: Ctl, node: ServedNode, tmp_path: Path, pair: CertificatePair, reason: str):
    (tmp_path / "chain").write_bytes(pair.certificate)
    (tmp_path / "key").write_bytes(pair.key)
    run = ctl("certificate", "set", f"{tmp_path}/chain", f"{tmp_path}/key")
    assert (run.status, stored(node)) == (2, []) and reason in run.err


@pytest.mark.parametrize(
    ("pair", "warning"),
    [
        (issue("other.example.com"), "looks like hp1"),
        (issue("hp1", "10.0.0.1"), "even 10.0.0.1"),
        (issue("hp1", days_left=5), "expires soon"),
        (issue("hp1", days_left=740), "not valid before"),
        (CLUSTER, "no chain"),
    ],
)
def test_names_and_dates_cause_warnings(pair: CertificatePair, warning: str):
    (found,) = certificate.find_warnings(pair, "hp1", NOW)
    assert warning in found


async def test_status_follows_the_files():
    files: tuple[bytes, bytes] | None = None
    check = OwnCertificateCheck(lambda: files)
    for pair, code in (
        (OWN, None),
        (issue("n1", days_left=20), "own_certificate_expires"),
        (EXPIRED, "own_certificate_expired"),
        (CertificatePair(OWN.certificate, ENCRYPTED), "own_certificate_unusable"),
        (CertificatePair(b"\xff", OWN.key), "own_certificate_unusable"),
        (None, None),
    ):
        files = pair and (pair.certificate, pair.key)
        found = await check.find_problem(1, "n1")
        assert (found and found["code"]) == code


def test_a_damaged_name_or_date_is_no_internal_error():
    """OpenSSL accepts such certificates."""
    der = ssl.PEM_cert_to_DER_cert(CLUSTER.certificate.decode())
    for old, new in ((b"\x82\x03hp1", b"\x82\x03h\xff1"), (b"Z\x17\x0d", b"?\x17\x0d")):
        with pytest.raises(UnusableError):
            load_own_certificate(ssl.DER_cert_to_PEM_cert(der.replace(old, new)).encode(), CLUSTER.key)


def test_a_new_authority_names_the_clients_too(ctl: Ctl):
    assert "is needed by all clients of n1, n2, n3" in ctl("updatecerts", "--new-authority", "--dry-run").out


def test_a_short_lived_certificate_is_not_always_due():
    six_days = OwnCertificate(None, frozenset(), 0.0, 6 * 86400.0)  # type: ignore[arg-type]
    assert [six_days.is_due(day * 86400.0) for day in (4, 5)] == [False, True]


def test_a_host_that_leaves_keeps_only_its_own_key(node: ServedNode):
    with Client(node.path) as client:
        for name in ("n1", "n2"):
            certificate.install(client, name, OWN)
        certificate.remove_others(client, "n1")
        assert client.ls("nodes/n2")["entries"] == [] and stored(node) == [OWN.certificate, OWN.key]


@pytest.mark.slow
def test_delnode_and_its_dialog_name_the_clients_that_need_the_new_authority(ctl: Ctl, node: ServedNode):
    node.backend.members = [1, 2]
    for name in ("grafana", "idle"):
        ctl("api-token", "create", name)
    now = int(NOW.timestamp())
    with Client(node.path) as client:
        certificate.install(client, "n2", OWN)
        client.set_value(TOKEN_USES, json.dumps({"grafana": now, "idle": now - 40 * 86400, "removed": now}).encode())
    run = ctl("delnode", "n3", "--dry-run")
    for text in (run.out, Browser(node.path).get("/change/remove-node?NODE=n3").text):
        assert "all clients of n1" in text and "clients that reach n2" in text
        assert "which are in use: grafana." in text
