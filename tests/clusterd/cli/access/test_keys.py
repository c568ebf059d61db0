"""Tests of the commands that create keys, tokens and passwords."""

from __future__ import annotations

import os
import pwd
from pathlib import Path

import pytest

from clusterd.config import authkey
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode


def test_keygen(ctl: Ctl, tmp_path: Path):
    """Only the owner can read the new key file, and it never replaces an existing file. A dry run makes the same
    checks."""
    file = tmp_path / "authkey"
    assert "would be written" in ctl("keygen", str(file), "--dry-run").out and not file.exists()
    assert ctl("keygen", str(file)).status == 0
    assert (file.stat().st_mode & 0o777, len(file.read_bytes())) == (0o600, 256)
    assert ctl("keygen", str(file), "--dry-run").status == 6


def test_identity(ctl: Ctl, tmp_path: Path):
    """The first call creates the private key; every call prints the same public key."""
    command = "identity", "--config", str(tmp_path / "corosync.conf")
    file = tmp_path / "identity.key"
    assert ctl(*command, "--dry-run").status == 0 and not file.exists()
    public = ctl(*command).out
    assert public == authkey.public_half(file.read_bytes()).hex() + "\n" == ctl(*command).out
    assert file.stat().st_mode & 0o777 == 0o600
    file.write_bytes(b"short")
    assert ctl(*command).status == 1 and file.read_bytes() == b"short"
    missing = ctl("identity", "--config", str(tmp_path / "none/corosync.conf"))
    assert missing.status == 1 and "none does not exist" in missing.err and "create it first" in missing.err


@pytest.mark.system
@pytest.mark.needs("root")
def test_identity_follows_no_link_of_the_daemons_user(ctl: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The key is written and read with the rights of the daemon's user."""
    for folder in [tmp_path, *tmp_path.parents][:4]:
        folder.chmod(folder.stat().st_mode | 0o011)  # pytest's directories are for their owner only
    user = pwd.struct_passwd(("clusterd", "x", 12345, 12345, "", "/", ""))
    monkeypatch.setattr(pwd, "getpwnam", lambda _: user)
    place = tmp_path / "place"
    place.mkdir()
    os.chown(place, 12345, 12345)
    command = "identity", "--config", str(place / "corosync.conf")
    assert ctl(*command).status == 0
    file, secret = place / "identity.key", tmp_path / "secret"
    file.rename(secret)
    os.chown(secret, 0, 0)
    file.symlink_to(secret)
    run = ctl(*command)
    assert (run.status, run.out) == (1, "")


@pytest.mark.parametrize("line", ["node invite", "password", "password --remove"])
def test_dry_run_changes_no_secrets(ctl: Ctl, node: ServedNode, line: str):
    """A dry run asks no questions and changes nothing."""
    run = ctl(*line.split(), "--dry-run")
    assert (run.status, "nothing was changed" in run.out) == (0, True)
    assert node.backend.tree == {}
