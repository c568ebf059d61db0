"""Tests who can read a backup, and that its content is complete and unchanged."""

from __future__ import annotations

import tarfile
from dataclasses import replace
from io import BytesIO
from pathlib import Path

import pyrage
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from clusterd.admin.backup import archive, encryption
from clusterd.admin.backup.archive import Backup
from clusterd.client import Client, Denied, Failed, NoDaemon, UsageError
from tests.clusterd.admin.backup.test_backup import CONFIG, LIMITS, PRIVATE, PUBLIC, file
from tests.clusterd.conftest import ServedNode

BACKUP = Backup("prod", "one", 1234.5, 9, LIMITS, CONFIG, {"d": file("d", 1), "d/key": file("d/key", 2, b"secret")})
WITH_PASSPHRASE = (
    b"age-encryption.org/v1\n-> scrypt AAAAAAAAAAAAAAAAAAAAAA 1\nIwiune8Dbt+mkk/KS0NOmc5oV9/yjyj1m3x56hNhgh8\n"
    b"--- 5s/bqg74Ei5xXJsMyKst8pEs68QMEVwTQVLnERKa8Xc\n"
    b"nnnnnnnnnnnnnnnn6\x15\x8c\x99OCW-\xdc\xc9\xfdz\x17a\x9fZ\x15\t\x88S\xaeU\xfb"
)
"""b"content", encrypted with the passphrase "three words" and the lowest cost of scrypt."""


def test_only_the_right_passphrase_opens_a_backup() -> None:
    assert encryption.needs_passphrase(WITH_PASSPHRASE)
    assert encryption.decrypt_with_passphrase(WITH_PASSPHRASE, "three words") == b"content"
    with pytest.raises(Denied):
        encryption.decrypt_with_passphrase(WITH_PASSPHRASE, "three word")
    with pytest.raises(Failed):
        encryption.decrypt_with_passphrase(WITH_PASSPHRASE[:-1], "three words")


def test_without_keys_the_passphrase_encrypts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The library's real function takes seconds."""
    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda data, passphrase: data + passphrase.encode())
    assert encryption.encrypt(b"content, ", [], "three words") == b"content, three words"


def test_each_listed_key_opens_the_backup(tmp_path: Path) -> None:
    """The list may mix keys of age and SSH with comments and empty lines."""
    ssh = Ed25519PrivateKey.generate()
    public = ssh.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    data = encryption.encrypt(b"content", encryption.read_public_keys(["# anna", PUBLIC, "", public], "keys"), "")
    for private in (PRIVATE.encode(), ssh.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())):
        (tmp_path / "key").write_bytes(private)
        assert encryption.decrypt_with_key(data, str(tmp_path / "key")) == b"content"


def test_one_invalid_key_fails_the_whole_list() -> None:
    """Otherwise, its owner would learn only in an emergency that the backups cannot be opened."""
    with pytest.raises(UsageError):
        encryption.read_public_keys([PUBLIC, PUBLIC[:-1]], "keys")


def test_a_missing_key_file_is_not_a_damaged_backup(tmp_path: Path) -> None:
    with pytest.raises(UsageError):
        encryption.decrypt_with_key(WITH_PASSPHRASE, str(tmp_path / "missing"))


def test_an_unencrypted_archive_is_not_a_backup() -> None:
    with pytest.raises(Failed):
        encryption.needs_passphrase(archive.pack(BACKUP))


def test_files_that_tar_extracts_are_private() -> None:
    with tarfile.open(fileobj=BytesIO(archive.pack(BACKUP))) as packed:
        assert {(member.isdir(), member.mode) for member in packed} == {(True, 0o700), (False, 0o600)}


@pytest.mark.parametrize("content", [b"secret", b"cluster_name"], ids=["file", "configuration"])
def test_changed_content_is_refused(content: bytes) -> None:
    with pytest.raises(Failed, match="checksum"):
        archive.unpack(archive.pack(BACKUP).replace(content, content.upper()))


def test_the_lowest_numbers_are_valid() -> None:
    """Imported files may have no writer and no time, and a host's clock may not be set."""
    backup = replace(BACKUP, time=0.0, files={"a": replace(file("a", 0, b""), writer=0)})
    assert archive.unpack(archive.pack(backup)) == backup


def test_no_backup_is_made_of_an_incomplete_tree(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """The daemon's events end before it has sent the whole tree."""
    monkeypatch.setattr(Client, "follow", lambda _client: (event for event in ()))
    with Client(node.path) as client, pytest.raises(NoDaemon):
        archive.read_cluster(client, 0.0)
