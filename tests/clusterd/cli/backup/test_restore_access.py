"""Tests that restoring revives no revoked secret by accident, and that a forged backup is recognized."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from clusterd.admin.backup import archive, encryption, new_host, restored_tree, signing
from clusterd.admin.backup.archive import Backup
from clusterd.admin.cluster import discovery
from clusterd.admin.processes import service, storages
from clusterd.auth import certificates
from clusterd.auth.web_users import ApiToken
from clusterd.client import Client, Failed
from clusterd.host import disk_probe
from clusterd.jobs.certificate_renewal import renew_certificates
from clusterd.paths import SESSION_SALT
from clusterd.state.node_paths import NodePaths
from tests.clusterd.admin.backup.test_backup import CONFIG, PRIVATE, PUBLIC
from tests.clusterd.admin.backup.test_backup_access import WITH_PASSPHRASE
from tests.clusterd.admin.backup.test_restore_host import set_addresses
from tests.clusterd.cli.arbiter.test_setup import credentials
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode

TOKEN, USER = "priv/web/tokens/ci", "priv/web/users/anna"
REVOKED = {TOKEN: ApiToken("00", "admin", "root", 0, None).encode(), USER: b'{"role": "viewer"}', "user.cfg": b"acl"}
REVIVED = [
    {"kind": "api-token", "name": "ci", "role": "admin", "remove": "clusterctl api-token remove ci"},
    {"kind": "user", "name": "anna", "role": "viewer", "remove": "clusterctl user remove anna"},
]
FOREIGN = certificates.create_authority("other", dt.datetime(2026, 1, 1, tzinfo=dt.UTC)).key


class Cluster:
    """A cluster with a backup, after which the files in REVOKED and the file `a` were removed."""

    def __init__(self, ctl: Ctl, client: Client, folder: Path) -> None:
        self.ctl, self.client, self.file, self.key = ctl, client, folder / "backup", folder / "key"
        self.key.write_text(PRIVATE)
        renew_certificates(client)
        for path in ("priv/web/tokens", "priv/web/users", "priv/join-token"):
            client.mkdir(path, parents=True)
        unused = {"priv/qdevice.pem": credentials().encode(), "priv/join-token/1": b"", "priv/authkey.key": b"k"}
        for path, data in {**REVOKED, **unused, SESSION_SALT: b"s", "a": b"1"}.items():
            self.revision = client.put(path, data)["revision"]
        self.signer = ctl("backup", str(self.file), "--key", PUBLIC, "--json").json["signer"]
        for path in (*REVOKED, "a"):
            client.remove(path)

    def restore(self, *words: str) -> Any:
        return self.ctl("restore", str(self.file), "--identity", str(self.key), "--yes", *words)

    def read(self) -> Backup:
        return archive.unpack(encryption.decrypt_with_key(self.file.read_bytes(), str(self.key)))

    def forge(self, signing_key: bytes, **changes: Any) -> None:
        """Replace the backup with one that needs only the public key."""
        packed = archive.pack(replace(self.read(), **changes), signing_key)
        self.file.write_bytes(encryption.encrypt(packed, encryption.read_public_keys([PUBLIC], ""), ""))

    def restored(self) -> set[str]:
        return {file["path"] for file in self.client.files([*REVOKED, "a"])["files"]}


@pytest.fixture
def cluster(ctl: Ctl, node: ServedNode, tmp_path: Path) -> Iterator[Cluster]:
    with Client(node.path) as client:
        yield Cluster(ctl, client, tmp_path)


@pytest.mark.parametrize("door", ["restore", "fs restore"])
def test_only_a_file_that_is_named_itself_revives_access(cluster: Cluster, door: str) -> None:
    def restore(path: str, *words: str) -> Any:
        if door == "restore":
            return cluster.restore(*filter(None, [path.strip("/")]), *words)
        return cluster.ctl("fs", "restore", path, "--revision", str(cluster.revision), *words)

    for folder in ("/", "priv", "priv/web/tokens"):
        shown = restore(folder).out
        assert TOKEN in shown and "name its path" in shown and "pve-root-ca" not in shown
    assert cluster.restored() == {"a"}
    assert "API token ci (admin); to remove it: clusterctl api-token remove ci" in restore(TOKEN).out
    assert restore(USER, "--json").json["revived"] == REVIVED[1:]
    assert cluster.restored() == {"a", TOKEN, USER}


def test_a_backup_has_no_key_of_the_running_cluster(cluster: Cluster) -> None:
    """The certificate for the arbiter remains, because a restored cluster takes over its name with it."""
    backup = cluster.read()
    assert {path for path, file in backup.files.items() if not file.directory} - {"corosync.conf"} == {*REVOKED, "a"}
    assert b"PRIVATE KEY" not in archive.pack(backup)
    assert bytes(restored_tree.build_tree(backup).entries["priv/qdevice-former.pem"].data).startswith(
        b"-----BEGIN CERT"
    )


@pytest.mark.parametrize("key", [b"", FOREIGN], ids=["unsigned", "foreign key"])
def test_a_forged_backup_needs_more_than_yes(cluster: Cluster, key: bytes) -> None:
    """One without a signature may also be of version 0.3.0."""
    cluster.forge(key)
    assert cluster.restore("--dry-run", "--json").json["verified"] is False
    assert [cluster.restore(*words).status for words in ((), ("--signer", cluster.signer, "--unverified"))] == [8, 8]
    assert cluster.restored() == set()
    assert cluster.restore("--unverified").status == 0 and cluster.restored() == {"a"}


def test_the_key_that_a_removed_node_knows_is_not_trusted(cluster: Cluster) -> None:
    """This holds even before the authority is replaced. The operator can still vouch for an older backup."""
    cluster.client.mkdir("nodes/removed")
    cluster.client.put("nodes/removed/pve-ssl.pem", cluster.client.cat("nodes/n1/pve-ssl.pem")["data"])
    assert cluster.restore().status == 8
    renew_certificates(cluster.client)
    assert cluster.restore().status == 8
    assert cluster.restore("--signer", cluster.signer).status == 0


def test_each_kind_of_authority_signs_the_whole_manifest(cluster: Cluster) -> None:
    others = rsa.generate_private_key(65537, 1024), ed25519.Ed25519PrivateKey.generate()  # small, to be fast
    for key in (FOREIGN, *(one.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) for one in others)):
        packed = archive.pack(cluster.read(), key)
        assert archive.unpack(packed).signer == signing.fingerprint(key)
        with pytest.raises(Failed, match="its signature is invalid"):
            archive.unpack(packed.replace(b'"cluster": "lab"', b'"cluster": "bad"'))


def test_only_a_real_passphrase_verifies_a_backup(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    unsigned = archive.pack(cluster.read())
    monkeypatch.setattr(encryption, "decrypt_with_passphrase", lambda *_: unsigned)
    cluster.file.write_bytes(WITH_PASSPHRASE)
    words = ("restore", str(cluster.file), "--passphrase-file", "-", "--yes")
    assert [cluster.ctl(*words, stdin=typed).status for typed in (b"\n", b"words")] == [2, 0]


@pytest.mark.slow
def test_the_name_of_the_cluster_cannot_choose_the_directory(cluster: Cluster, node: ServedNode) -> None:
    node.backend.cluster_name, folder = "../out", cluster.file.with_name("backups")
    made = cluster.ctl("backup", str(folder), "--keep", "1", "--key", PUBLIC, "--json").json
    assert Path(made["file"]).resolve().parent == folder


def test_a_file_that_is_too_large_is_not_read(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive, "MAX_BYTES", 100)
    assert "too large" in cluster.restore().err


def test_a_new_host_lists_whom_it_revives_and_needs_the_signer(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Names in the backup cannot command the terminal."""
    set_addresses(monkeypatch)
    monkeypatch.setattr(disk_probe, "time_writes", lambda *_: [0.0])
    monkeypatch.setattr(discovery, "warn_of_same_name", lambda *_: None)
    monkeypatch.setattr(service, "find_obstacles", lambda *_: [])
    cluster.forge(FOREIGN, config=CONFIG + b"uidgid {\ngid: \x9b\x1b[2J\n}\n", cluster="\x1b[2J")
    place = ("--socket", "none", "--config", "etc/corosync.conf", "--state", "state")
    host = ("--as", "two", *(word if word.startswith("-") else str(tmp_path / word) for word in place))
    answer = cluster.restore(*host, "--dry-run", "--json", "--signer", signing.fingerprint(FOREIGN)).json
    assert (answer["revived"], answer["private_files"], answer["verified"]) == (REVIVED, ["user.cfg"], True)
    shown = cluster.restore(*host, "--dry-run").out
    assert "clusterctl user remove anna" in shown and "uidgid.gid" in shown and "\x1b[2J" not in shown
    refused = cluster.restore(*host)
    assert (refused.status, signing.fingerprint(FOREIGN) in refused.err) == (8, True)


@pytest.mark.full
@pytest.mark.parametrize("verified", [True, False])
def test_only_a_verified_backup_allows_its_storages(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, node: ServedNode, verified: bool
) -> None:
    allowed: list[object] = []
    set_addresses(monkeypatch)
    monkeypatch.setattr(disk_probe, "time_writes", lambda *_: [0.0])
    monkeypatch.setattr(discovery, "warn_of_same_name", lambda *_: None)
    monkeypatch.setattr(service, "find_obstacles", lambda *_: [])
    monkeypatch.setattr(storages, "allow_configured", lambda place, *_: allowed.append(place))

    def start(place: NodePaths, *_: object) -> SimpleNamespace:
        Path(place.socket).symlink_to(node.path)
        return SimpleNamespace(pid=1, systemd=False)

    monkeypatch.setattr(new_host, "restore_host", start)
    cluster.forge(FOREIGN, config=CONFIG)
    place = ("--socket", "none", "--config", "etc/corosync.conf", "--state", "state")
    host = ("--as", "two", *(word if word.startswith("-") else str(tmp_path / word) for word in place))
    run = cluster.restore(*host, *(("--signer", signing.fingerprint(FOREIGN)) if verified else ("--unverified",)))
    assert (run.status, bool(allowed), "clusterctl storage list" in run.out) == (0, verified, not verified)
