"""Tests of the commands that add hosts: join-info, add and updatecerts."""

from __future__ import annotations

import datetime as dt
from pathlib import Path

import pytest

from clusterd.admin.cluster.join_steps import JoinAttempt
from clusterd.auth import certificates, tokens
from clusterd.cli import steps
from clusterd.client import Denied, Failed
from clusterd.client.errors import from_wire
from clusterd.control.errors import CodeRequired, describe
from clusterd.jobs import certificate_renewal
from tests.clusterd.cli.conftest import Ctl, Run
from tests.clusterd.conftest import ServedNode

NOW = dt.datetime.now(dt.UTC)
TOKEN = "GAD2O2ETMM54NXG2NWZSZD6BVY.Y2BEEAAAAAAAAAAA"
TRUSTED = ("--fingerprint", "00" * 32)


@pytest.fixture(autouse=True)
def certificate(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> str:
    """Give the node a valid certificate and return its fingerprint."""
    made = certificates.create_node_certificate(certificates.create_authority("lab", NOW), "n1", ["n1"], NOW)
    identity = {"certificate": made.certificate.decode(), "key": made.key.decode(), "authority": None}
    monkeypatch.setattr(node.backend, "web_identity", lambda: identity)
    monkeypatch.setattr(certificate_renewal, "renew_certificates", lambda _: [])
    return certificates.fingerprint(made.certificate)


def test_join_info_keeps_link_numbers(ctl: Ctl, node: ServedNode):
    """Links keep their numbers if the first one has been removed."""
    node.backend.config = node.backend.config.replace("ring0_addr", "ring3_addr")
    told = ctl("join-info", "--json").json
    assert told["links"] == {"1": "127.77.1.1", "3": "127.77.0.1"}
    assert (told["address"], told["cluster"]) == ("127.77.1.1", "lab")


def test_join_info_works_without_access_to_private_keys(ctl: Ctl, certificate: str, monkeypatch: pytest.MonkeyPatch):
    """Members of clusterd's group may not read private keys, so their command does not renew certificates first."""

    def denied(_: object) -> None:
        raise Denied("priv/pve-root-ca.key: only root and the daemon's user have access")

    monkeypatch.setattr(certificate_renewal, "renew_certificates", denied)
    assert ctl("join-info", "--json").json["fingerprint"] == certificate


def test_updatecerts_dry_run_changes_nothing(ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The dry run does not even create directories."""
    monkeypatch.setattr(certificate_renewal, "renew_certificates", lambda *_: ["a certificate for n1"])
    before = dict(node.backend.tree)
    assert ctl("updatecerts", "--dry-run").out == "would create a certificate for n1\n"
    assert node.backend.tree == before


@pytest.fixture
def add(ctl: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that runs `clusterctl join` up to the first request, and returns the secret to be sent."""

    def send(_: object) -> None:
        raise Failed("sent")

    monkeypatch.setattr("clusterd.admin.shared.https_client.find_port", lambda _, port: port)
    monkeypatch.setattr(JoinAttempt, "contact_member", lambda self: send(sent.append(self._request.secret)))
    sent: list[str] = []

    def run(*words: str, stdin: bytes = b"") -> Run:
        place = ("--config", str(tmp_path / "corosync.conf"), "--state", str(tmp_path), "--dry-run")
        done = ctl("add", "127.0.0.1", *words, *place, stdin=stdin)
        done.sent = sent
        return done

    return run


def test_printed_commands_contain_no_secret(ctl: Ctl):
    """Other users could read a secret on the new host's command line."""
    token, *lines = ctl("node", "invite").out.splitlines()
    assert tokens.is_token(token) and token not in "".join(lines)
    assert lines[-1] == "  clusterctl join 127.77.0.1"
    assert "--token" not in ctl("join-info").out


def test_the_code_follows_the_password_on_standard_input(add, monkeypatch: pytest.MonkeyPatch):
    bodies = []

    def post(_: object, path: str, body: dict[str, object]) -> None:
        bodies.append(body)
        raise from_wire(describe(CodeRequired("no code"), 1))

    monkeypatch.setattr(JoinAttempt, "contact_member", lambda _: "prod")
    monkeypatch.setattr("clusterd.admin.shared.https_client.HttpsClient.post", post)
    assert "--code-file" in add("--password-file", "-", *TRUSTED, stdin=b"secret\n").err
    add("--password-file", "-", "--code-file", "-", *TRUSTED, stdin=b"secret\n081 804\n")
    assert "code" not in bodies[0]
    assert (bodies[1]["secret"], bodies[1]["code"]) == ("secret", "081804")


def test_token_is_read_from_a_file_or_standard_input(add, tmp_path: Path):
    """The first line counts, so that the whole output of `node invite` can be passed."""
    (tmp_path / "token").write_text(f"{TOKEN}\n\nValid for one host\n")
    assert add("--token-file", str(tmp_path / "token")).sent == [TOKEN]
    assert add("--token-file", "-", stdin=TOKEN.lower().encode()).sent == [TOKEN, TOKEN]
    assert add("--password-file", "-", *TRUSTED, stdin=b"secret\n").sent[-1] == "secret"


def test_token_is_prompted_for(add, monkeypatch: pytest.MonkeyPatch):
    """The prompt accepts a token or a password. Without a terminal, the hint names the option to use."""
    assert "run `clusterctl join 127.0.0.1 --token-file FILE`" in add().err
    monkeypatch.setattr(steps, "is_interactive", lambda: True)
    monkeypatch.setattr("clusterd.admin.shared.https_client.check_reachable", lambda *_: None)
    typed = iter([f" {TOKEN} ", "CORRECTHORSEBATTERYSTAPLES", TOKEN.partition(".")[0]])
    monkeypatch.setattr("getpass.getpass", lambda _: next(typed))
    assert add().sent == [TOKEN]
    assert add(*TRUSTED).sent == [TOKEN, "CORRECTHORSEBATTERYSTAPLES"]
    assert "incomplete token" in add().err


def test_incomplete_token_is_rejected(add):
    """An incomplete token is rejected instead of being tried as the cluster's password."""
    cut = "GAD2O2ETMM54NXG2NWZSZD6BVY.Y2BEE"
    done = add("--token-file", "-", stdin=cut.encode())
    assert (done.status, "--token-file: invalid or incomplete token" in done.err) == (2, True)


@pytest.mark.parametrize("weak", ["x", "12345678", "lab-n1-n2-n3"])
def test_weak_password_is_refused(ctl: Ctl, node: ServedNode, weak: str):
    """A weak password is refused before anything is written."""
    before = dict(node.backend.tree)
    done = ctl("password", "--password-file", "-", stdin=f"{weak}\n".encode())
    assert done.status == 2 and "the password is too" in done.err
    assert node.backend.tree == before


def test_only_an_existing_password_is_logged_as_removed(ctl: Ctl, node: ServedNode):
    """Removing the password again succeeds, but changes nothing."""
    node.backend.entries.clear()
    assert ctl("password", "--remove").status == 0
    assert node.backend.entries == []
    assert ctl("password", "--password-file", "-", stdin=b"correct horse\n").status == 0
    assert ctl("password", "--remove").status == 0
    assert [entry["text"].rpartition(": ")[2] for entry in node.backend.entries] == [
        "added the cluster's password (no second factor)",
        "wrote priv/web/admin-salt",
        "removed the cluster's password",
    ]
