"""Tests `backup`, and `restore` into a running cluster. tests/live/store/test_backup.py restores on a new host."""

from __future__ import annotations

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from clusterd.admin.backup import archive, backup, encryption, saving
from clusterd.client import Client
from clusterd.jobs.certificate_renewal import renew_certificates
from tests.clusterd.admin.backup.test_backup import PRIVATE, PUBLIC
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode


@pytest.fixture
def present(ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Ctl:
    """A tree with files, and a private key in tmp_path."""
    monkeypatch.setattr(backup, "KEYS", str(tmp_path / "backup-keys"))
    (tmp_path / "key").write_text(PRIVATE)
    ctl("fs", "mkdir", "-p", "priv/lock/old")
    for path, data in (("a", b"1"), ("b", b"1"), ("priv/join-password", b"old")):
        assert ctl("fs", "put", path, stdin=data).status == 0
    with Client(node.path) as client:
        renew_certificates(client)
    return ctl


@pytest.mark.slow
def test_an_existing_file_is_kept(present: Ctl, tmp_path: Path) -> None:
    """A backup is private, and never replaces a file."""
    path = tmp_path / "backup"
    made = present("backup", str(path), "--key", PUBLIC, "--json")
    assert (made.json["files"], made.json["keys"], made.json["warnings"]) == (6, 1, [])
    assert path.stat().st_mode & 0o777 == 0o600
    before = path.read_bytes()
    assert present("backup", str(path), "--key", PUBLIC).status == 6
    assert path.read_bytes() == before


@pytest.mark.slow
def test_the_directory_keeps_the_last_backups(present: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Other files in the directory stay. The keys come from the configured file."""
    (tmp_path / "backup-keys").write_text(f"# admin\n{PUBLIC}\n")
    folder = tmp_path / "backups"
    folder.mkdir()
    (folder / "other-20200101T000000Z.age").touch()
    for second in range(4):
        monkeypatch.setattr(backup.time, "time", lambda second=second: 1e9 + second)
        assert present("backup", str(folder), "--keep", "2").status == 0
    names = sorted(path.name for path in folder.iterdir())
    assert names == ["lab-20010909T014642Z.age", "lab-20010909T014643Z.age", "other-20200101T000000Z.age"]


@pytest.mark.parametrize(
    ("target", "error"), [("shadow", "line 2 is not a public key"), ("/dev/null", "not a regular file")]
)
def test_linked_keys_reveal_nothing(present: Ctl, tmp_path: Path, target: str, error: str) -> None:
    """The daemon's user can replace the file of keys with a link to a file or device of root's."""
    (tmp_path / "shadow").write_text("\nhunter2\n")
    (tmp_path / "backup-keys").symlink_to(target)
    run = present("backup", str(tmp_path / "backup"))
    assert run.status == 2 and error in run.err and "hunter2" not in run.err


def test_backups_of_other_clusters_stay(present: Ctl, node: ServedNode, tmp_path: Path) -> None:
    """One cluster's name may be the start of another's, and a name may have characters of a pattern."""
    node.backend.cluster_name = "lab[1]"
    others = ["lab[1]-test-20200101T000000Z.age", "lab[1]-test-20990101T000000Z.age", "lab1-20200101T000000Z.age"]
    later = "lab[1]-20990101T000000Z.age"  # made while the clock was wrong
    for name in (*others, later):
        (tmp_path / name).touch()
    made = present("backup", str(tmp_path), "--keep", "1", "--key", PUBLIC, "--json").json
    assert made["removed"] == [later]
    assert sorted(path.name for path in tmp_path.glob("*.age")) == sorted([*others, Path(made["file"]).name])


@pytest.mark.parametrize(
    ("module", "name"), [(saving, "_read_from_disk"), (encryption, "encrypt"), (archive, "pack")], ids=lambda _: ""
)
def test_a_bad_backup_displaces_no_good_one(
    present: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: object, name: str
) -> None:
    """The damage happens on the disk, during the encryption, or before it."""
    folder, real = tmp_path / "backups", getattr(module, name)
    folder.mkdir()
    (folder / "lab-20200101T000000Z.age").touch()
    monkeypatch.setattr(module, name, lambda *arguments: real(*arguments)[:1000])
    run = present("backup", str(folder), "--keep", "1", "--key", PUBLIC)
    assert run.status == 1 and "the new backup is unusable" in run.err
    assert [path.name for path in folder.iterdir()] == ["lab-20200101T000000Z.age"]


def test_a_backup_without_quorum_displaces_no_other(present: Ctl, node: ServedNode, tmp_path: Path) -> None:
    (tmp_path / "lab-20200101T000000Z.age").touch()
    node.backend.quorate = False
    assert present("backup", str(tmp_path), "--keep", "1", "--key", PUBLIC, "--json").json["removed"] == []


def test_restored_files_bring_no_running_guest_and_no_key_for_the_arbiter(present: Ctl, tmp_path: Path) -> None:
    """The files may go into another cluster than the one that runs the guest. A guest that exists is not held."""
    present("fs", "mkdir", "-p", "nodes/n1/qemu-server")
    lost = ("nodes/n1/qemu-server/100.conf", "priv/qdevice.pem")
    for path in (*lost, "nodes/n1/qemu-server/101.conf"):
        present("fs", "put", path, stdin=b"onboot: 1")
    present("backup", str(tmp_path / "backup"), "--key", PUBLIC)
    for path in lost:
        present("fs", "rm", path)
    run = present("restore", str(tmp_path / "backup"), "--identity", str(tmp_path / "key"), "--yes")
    assert run.status == 0 and "hold     guests 100: " in run.out
    paths = (*lost, "ha/held/100", "ha/held/101")
    assert [present("fs", "stat", path).status == 0 for path in paths] == [True, False, True, False]


@pytest.mark.slow
def test_a_backup_is_always_encrypted(present: Ctl, tmp_path: Path) -> None:
    """Without a key, a passphrase is required."""
    path = str(tmp_path / "backup")
    assert present("backup", path).status == 2  # there is no terminal to ask for a passphrase
    assert present("backup", path, "--passphrase-file", "-", stdin=b"\n").status == 2
    assert present("backup", path, "--passphrase-file", "-", "--key", PUBLIC).status == 2
    assert present("backup", path, "--keys", str(tmp_path / "missing")).status == 1
    assert not Path(path).exists()


def test_without_quorum_the_backup_has_a_warning(present: Ctl, node: ServedNode, tmp_path: Path) -> None:
    """This node's files may be the only ones left, so they are backed up nevertheless."""
    node.backend.quorate = False
    made = present("backup", str(tmp_path / "backup"), "--key", PUBLIC)
    assert (made.status, "may lack the latest changes" in made.err) == (0, True)


def test_changed_files_are_restored_after_a_confirmation(present: Ctl, tmp_path: Path) -> None:
    """Files that are not in the backup stay. Old secrets and locks are skipped unless they are named."""
    backup = ("restore", str(tmp_path / "backup"), "--identity", str(tmp_path / "key"))
    present("backup", backup[1], "--key", PUBLIC)
    present("fs", "rm", "a")
    for path in ("b", "new", "priv/join-password"):
        present("fs", "put", path, stdin=b"2")
    asked = present(*backup)
    assert asked.status == 2
    assert asked.out.splitlines() == [
        "create  a",
        "replace  b",
        "skip     priv/join-password: it could bring back a revoked secret or permission; "
        "to restore it, name its path in the command",
    ]
    assert present("fs", "cat", "b").out == "2"
    assert present(*backup, "--dry-run", "--json").json["plan"] == [
        {"path": "a", "present": "missing"}, {"path": "b", "present": "other"}
    ]  # fmt: skip
    assert present(*backup, "b", "--yes").out.endswith("b  restored\n")
    assert present("fs", "cat", "a").status == 7
    done = present(*backup, "--yes", "--json").json
    assert [(row["path"], row["result"]) for row in done["entries"]] == [("a", "restored")]
    assert present(*backup, "/priv/join-password", "--yes").status == 0
    contents = [present("fs", "cat", path).out for path in ("a", "b", "new", "priv/join-password")]
    assert contents == ["1", "1", "2", "old"]
    assert "nothing was changed" in present(*backup).out
    assert present(*backup, "missing").status == 7


def test_files_of_another_cluster_need_an_option(present: Ctl, node: ServedNode, tmp_path: Path) -> None:
    """Otherwise, a mix-up of two backups would change the cluster."""
    backup = ("restore", str(tmp_path / "backup"), "--identity", str(tmp_path / "key"), "--yes")
    present("backup", backup[1], "--key", PUBLIC)
    node.backend.cluster_name = "second"
    present("fs", "put", "a", stdin=b"2")
    refused = present(*backup)
    assert (refused.status, "the backup is from the cluster lab, but this is second" in refused.err) == (6, True)
    assert present("fs", "cat", "a").out == "2"
    assert present(*backup, "--other-cluster").status == 0
    assert present("fs", "cat", "a").out == "1"


def test_a_full_disk_is_named(present: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saving, "write_durably", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    run = present("backup", str(tmp_path / "new.age"), "--key", PUBLIC)
    assert f"{tmp_path}/new.age: No space left on device" in run.err
