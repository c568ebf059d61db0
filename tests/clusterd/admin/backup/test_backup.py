"""Tests the content and the encryption of backups (clusterd/admin/backup/)."""

from __future__ import annotations

import hashlib
import io
import json
import random
import tarfile
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from cfs.io.opening import open_store
from cfs.log.disk_requests import StoreHealth
from clusterd.admin.backup import archive, encryption, new_host, restored_tree
from clusterd.admin.backup.archive import Backup
from clusterd.admin.shared.names import LinkAddress
from clusterd.client import ClientError, Denied, Failed, UsageError
from clusterd.config.schema import NodeSelector, load_config
from clusterd.mount.mirror import File
from clusterd.state.node_paths import NodePaths

PUBLIC = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
PRIVATE = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX"
CONFIG = b"""totem {
  version: 2
  cluster_name: prod
  config_version: 7
  interface {
    linknumber: 0
  }
  interface {
    linknumber: 1
    mcastport: 5500
  }
}
nodelist {
  node {
    name: one
    identity: 1111111111111111111111111111111111111111111111111111111111111111
    nodeid: 1
    ring0_addr: 192.0.2.1
    ring1_addr: 198.51.100.1
  }
  node {
    name: two
    identity: 2222222222222222222222222222222222222222222222222222222222222222
    nodeid: 2
    quorum_votes: 3
    ring0_addr: 127.0.0.1
    ring1_addr: 198.51.100.2
  }
}
quorum {
  provider: corosync_votequorum
  expected_votes: 4
  two_node: 1
  device {
    model: net
    votes: 1
  }
}
"""
LIMITS = {"file_bytes": 1 << 20, "total_bytes": 1 << 27, "entries": 1 << 18, "depth": 32, "level": 2}


def file(path: str, revision: int, data: bytes | None = None) -> File:
    return File(path, data is None, revision, revision, revision * 10**9, 1, data or b"")


@pytest.fixture
def backup() -> Backup:
    files = [
        file("priv", 1),
        file("priv/key", 2, b"secret"),
        file("priv/lock", 3),
        file("priv/lock/old", 4),
        file("ä\nb", 5, b""),
        file("large", 9, bytes(300_000)),
    ]
    return Backup("prod", "one", 1234.5, 9, LIMITS, CONFIG, {one.path: one for one in files})


@pytest.fixture
def key(tmp_path: Path) -> str:
    path = tmp_path / "key"
    path.write_text(f"# created by age-keygen\n{PRIVATE}\n")
    return str(path)


def encrypted(backup: Backup) -> bytes:
    return encryption.encrypt(archive.pack(backup), encryption.read_public_keys([PUBLIC], "test"), "")


def test_a_backup_is_read_as_written(backup: Backup, key: str) -> None:
    """This includes names with unusual characters, empty files and directories."""
    data = encrypted(backup)
    assert not encryption.needs_passphrase(data)
    assert archive.unpack(encryption.decrypt_with_key(data, key)) == backup


@pytest.mark.slow
def test_a_damaged_backup_is_refused(backup: Backup, key: str) -> None:
    """Wherever a file is cut or one of its bits is flipped, it is refused with a reason."""
    data, rng = encrypted(backup), random.Random(7)
    cuts = [data[:size] for size in (0, 1, 22, 100, 200, 65536, len(data) - 1, *rng.sample(range(len(data)), 40))]
    for place in (*range(230), *rng.sample(range(len(data)), 60)):
        flipped = bytearray(data)
        flipped[place] ^= 1 << rng.randrange(8)
        cuts.append(bytes(flipped))
    for damaged in cuts:
        with pytest.raises(ClientError) as raised:
            encryption.needs_passphrase(damaged)
            encryption.decrypt_with_key(damaged, key)
        assert raised.value.message and "nothing was changed" in raised.value.hint


def test_a_wrong_key_is_not_a_damaged_file(backup: Backup, tmp_path: Path) -> None:
    """An administrator who uses the wrong key must not give up on the backup."""
    import pyrage

    other = tmp_path / "other"
    other.write_text(str(pyrage.x25519.Identity.generate()))
    with pytest.raises(Denied, match="was not encrypted for the key in"):
        encryption.decrypt_with_key(encrypted(backup), str(other))
    other.write_text("password")
    with pytest.raises(UsageError, match="not a private key"):
        encryption.decrypt_with_key(encrypted(backup), str(other))


@pytest.mark.full
def test_a_passphrase_opens_the_backup(backup: Backup) -> None:
    data = encryption.encrypt(b"content", [], "three words")
    assert encryption.needs_passphrase(data)
    assert encryption.decrypt_with_passphrase(data, "three words") == b"content"
    with pytest.raises(Denied, match="the passphrase is wrong"):
        encryption.decrypt_with_passphrase(data, "three word")
    with pytest.raises(Failed, match="damaged or incomplete"):
        encryption.decrypt_with_passphrase(data[:-1], "three words")


@pytest.mark.parametrize("text", ["", "# only a comment", "age1abc", PRIVATE, "ssh-rsa x"])
def test_only_public_keys_are_accepted(text: str) -> None:
    """A private key in the list of public keys is an error, and the message does not contain it."""
    with pytest.raises(UsageError) as raised:
        encryption.read_public_keys([text], "keys")
    assert PRIVATE not in raised.value.message


def changed(backup: Backup, change: dict[str, Any], extra: str = "") -> bytes:
    """Return an archive whose manifest has these other values."""
    output = io.BytesIO()
    with (
        tarfile.open(fileobj=io.BytesIO(archive.pack(backup))) as old,
        tarfile.open(fileobj=output, mode="w") as new,
    ):
        for member in old:
            content = old.extractfile(member)
            data = content.read() if content else b""
            if member.name == "manifest.json":
                data = json.dumps(json.loads(data) | change).encode()
                member.size = len(data)
            new.addfile(member, io.BytesIO(data))
        if extra:
            new.addfile(tarfile.TarInfo(extra))
    return output.getvalue()


def files_of(backup: Backup) -> dict[str, Any]:
    """Return the files in the manifest."""
    with tarfile.open(fileobj=io.BytesIO(archive.pack(backup))) as packed:
        manifest = packed.extractfile("manifest.json")
        assert manifest is not None
        found: dict[str, Any] = json.load(manifest)["files"]
        return found


def test_an_inconsistent_archive_is_refused(backup: Backup) -> None:
    """The content must match the manifest, and its format must be known."""
    assert archive.unpack(changed(backup, {"later": 1})) == backup
    with pytest.raises(Failed, match=r"made by clusterd 9\.0, which uses a newer format"):
        archive.unpack(changed(backup, {"format": 2, "version": "9.0", "files": "other"}))
    for data in (b"", b"text", changed(backup, {"files": {}}), changed(backup, {"config": ""})):
        with pytest.raises(Failed, match="the backup is damaged"):
            archive.unpack(data)
    with pytest.raises(Failed, match="/etc/passwd is not in the manifest"):
        archive.unpack(changed(backup, {}, extra="/etc/passwd"))


def with_entry(backup: Backup, path: str, change: Mapping[str, object]) -> bytes:
    """Return an archive with an additional empty file, whose row in the manifest has these other values."""
    row = {"revision": 1, "created": 1, "mtime": 1, "writer": 1, "sha256": hashlib.sha256().hexdigest(), **change}
    return changed(backup, {"files": {**files_of(backup), path: row}}, extra=f"tree/{path}")


@pytest.mark.parametrize("path", ["../x", "a//b", "/etc/x", "a" * 300, "\udcff"])
def test_a_path_that_no_tree_can_contain_is_refused(backup: Backup, path: str) -> None:
    """Anyone can encrypt a file for a public key, so the content of a backup is not trusted."""
    assert "x" in archive.unpack(with_entry(backup, "x", {})).files
    with pytest.raises(Failed, match=r"is not a valid path|surrogates not allowed"):
        archive.unpack(with_entry(backup, path, {}))


@pytest.mark.parametrize("name", ["revision", "created", "mtime", "writer"])
def test_invalid_metadata_is_refused(backup: Backup, name: str) -> None:
    for value in ("1", -1, None, 1 << 64):
        with pytest.raises(Failed, match="the metadata of x is invalid"):
            archive.unpack(with_entry(backup, "x", {name: value}))


@pytest.mark.parametrize("time", [-1, 1e300, float("nan")])
def test_an_invalid_time_is_refused(backup: Backup, time: float) -> None:
    with pytest.raises(Failed, match="its time is invalid"):
        archive.unpack(changed(backup, {"time": time}))


@pytest.mark.parametrize("kind", [tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.CHRTYPE, tarfile.FIFOTYPE, "sparse"])
def test_only_ordinary_files_are_read(backup: Backup, kind: Any) -> None:
    """Links and devices are refused, and so are sparse files: a small archive could fill the memory with them."""
    member = tarfile.TarInfo("tree/x")
    if kind == "sparse":
        member.pax_headers = {"GNU.sparse.map": "0,0", "GNU.sparse.size": str(1 << 50)}
    else:
        member.type, member.linkname = kind, "/etc/passwd"
    with pytest.raises(Failed, match="tree/x is not an ordinary file"):
        archive.unpack(member.tobuf(tarfile.PAX_FORMAT) + archive.pack(backup))


@pytest.mark.parametrize(
    "change",
    [{"revision": -1}, {"revision": float("inf")}, {"cluster": "x" * 9999}, {"files": {"x" * 9999: 1}}, {"arbiter": 1}],
    ids=lambda change: next(iter(change)),
)
def test_a_hostile_manifest_causes_a_short_error(backup: Backup, change: dict[str, Any]) -> None:
    with pytest.raises(Failed, match="the backup is damaged") as raised:
        archive.unpack(changed(backup, change))
    assert len(raised.value.message) < 300


@pytest.mark.slow
def test_a_file_that_no_tree_can_hold_is_refused(backup: Backup) -> None:
    with pytest.raises(Failed, match="larger than a cluster's files can be"):
        archive.unpack(archive.pack(replace(backup, files={"x": file("x", 1, bytes((16 << 20) + 1))})))


def test_a_global_header_is_refused(backup: Backup) -> None:
    """tarfile copies it for each member, so a small archive could fill the memory."""
    with pytest.raises(Failed, match="global header"):
        archive.unpack(tarfile.TarInfo.create_pax_global_header({"a": "b"}) + archive.pack(backup))


def test_a_member_of_negative_size_is_refused(backup: Backup) -> None:
    """tarfile would read the members before it again and again. With a security update, it stops there itself."""
    member = bytearray(tarfile.TarInfo("x").tobuf())
    member[124:136] = (-512).to_bytes(12, "big", signed=True)
    member[148:156] = b"%06o\0 " % (8 * 32 + sum(member[:148]) + sum(member[156:]))
    with pytest.raises(Failed, match="the backup is damaged"):
        archive.unpack(tarfile.TarInfo("y").tobuf() + member + archive.pack(backup))


def test_the_host_takes_the_place_of_an_old_node(backup: Backup) -> None:
    """Only this node remains, with the addresses of this host and without what the other nodes needed."""
    host = new_host.plan_host(backup, "two", {})
    assert (host.id, host.links[0]) == (2, "127.0.0.1")
    config = load_config(host.config, NodeSelector(id=2))
    assert [(one.name, one.votes) for one in config.transport.nodes.values()] == [("two", 1)]
    assert config.config_version == 8
    assert b"expected_votes" not in host.config and b"two_node" not in host.config and b"device" not in host.config
    assert host.lost == (1,) and b"5500" not in host.config
    moved = new_host.plan_host(backup, "one", {0: LinkAddress("127.0.0.1")})
    assert (moved.id, moved.links, moved.lost) == (1, {0: "127.0.0.1"}, (1,))


def test_the_new_store_is_intact(backup: Backup, tmp_path: Path) -> None:
    """The store has all files except old locks, and can be opened like any other."""
    image = restored_tree.build_tree(backup)
    new_host.write_store(NodePaths(tmp_path / "corosync.conf", tmp_path), image, 2)
    generation, _, found = open_store(tmp_path / "store")
    assert generation is not None
    generation.close()
    assert found.health is StoreHealth.OK
    assert found.state.entries.keys() == backup.files.keys() - {"priv/lock", "priv/lock/old"}
    assert found.state.revision == backup.revision
    with pytest.raises(Failed, match="the backup is damaged"):
        restored_tree.build_tree(replace(backup, files={"no/parent": file("no/parent", 1, b"")}))


@pytest.mark.parametrize(("spoiled", "opens"), [(3, True), (99, False)])
def test_a_busy_host_does_not_call_a_backup_damaged(monkeypatch: pytest.MonkeyPatch, spoiled: int, opens: bool) -> None:
    """age measures the host's speed before it checks a passphrase."""
    import pyrage

    refusals = iter([pyrage.DecryptError("Excessive work parameter for passphrase.")] * spoiled)

    def decrypt(*_: object) -> bytes:
        if error := next(refusals, None):
            raise error
        return b"content"

    monkeypatch.setattr(pyrage.passphrase, "decrypt", decrypt)
    if opens:
        assert encryption.decrypt_with_passphrase(b"", "words") == b"content"
    else:
        with pytest.raises(Failed, match="too busy"):
            encryption.decrypt_with_passphrase(b"", "words")


def test_a_busy_host_keeps_its_new_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    import pyrage

    def decrypt(*_: object) -> bytes:
        raise pyrage.DecryptError("Excessive work parameter for passphrase.")

    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda data, _: data[::-1])
    monkeypatch.setattr(pyrage.passphrase, "decrypt", decrypt)
    stored, check = encryption.encrypt_for_check(b"content", [], "words")
    assert check(stored) == b"content"
    with pytest.raises(Failed):
        check(stored[1:])
