"""The SSH configuration of a host. tests/live/joining/test_ssh.py uses it with real SSH servers."""

from __future__ import annotations

import os
import pwd
from pathlib import Path
from types import SimpleNamespace

import pytest

from clusterd.admin.access import ssh_host
from clusterd.client import Failed
from clusterd.host import ssh_copies
from clusterd.paths import AUTHORIZED_KEYS, KNOWN_HOSTS

needs_bash = pytest.mark.needs("/bin/bash")
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"
OTHER = KEY[:-1] + "B"


def refuse(keys: list[str]) -> None:
    raise Failed("not confirmed")


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Replace the home directory of root and the directory of the SSH server. Return the former."""
    user = SimpleNamespace(pw_dir=str(tmp_path / "root"), pw_shell="/bin/bash")
    monkeypatch.setattr(pwd, "getpwuid", lambda _: user)
    monkeypatch.setattr(ssh_copies, "SERVER", tmp_path / "etc")
    (tmp_path / "root").mkdir()
    (tmp_path / "etc").mkdir()
    return tmp_path / "root"


@pytest.mark.system
@needs_bash
def test_r181_output_of_login_files_is_reported(root: Path, monkeypatch: pytest.MonkeyPatch):
    """Programs that use SSH would take the output of a `.bashrc` for that of their command."""
    monkeypatch.setattr(ssh_host, "_server_settings", dict)
    (root / ".bashrc").write_text("echo 'Welcome back!'\n")
    (problem,) = ssh_host.find_problems()
    assert "'Welcome back!'" in problem and ssh_host.QUIET in problem


@pytest.mark.system
@needs_bash
def test_r182_the_suggested_line_silences_it(root: Path, monkeypatch: pytest.MonkeyPatch):
    """With the line from the warning, the file ends early for programs, and the warning disappears."""
    monkeypatch.setattr(ssh_host, "_server_settings", dict)
    (root / ".bashrc").write_text(f"{ssh_host.QUIET}\necho 'Welcome back!'\n")
    assert list(ssh_host.find_problems()) == []


def test_a_server_that_ignores_the_keys_is_reported(root: Path, monkeypatch: pytest.MonkeyPatch):
    """The sentence names the setting and a value."""
    monkeypatch.setattr(ssh_host, "_server_settings", lambda: {"authorizedkeysfile": ".ssh/authorized_keys"})
    (problem,) = ssh_host.find_problems()
    assert "add `.ssh/authorized_keys2` to AuthorizedKeysFile" in problem


def test_own_files_stay_as_they_are(root: Path):
    """An administrator's file is not replaced. Links that Proxmox VE has created are enough."""
    (root / ".ssh").mkdir()
    (root / ".ssh/config").touch()
    own = root / ".ssh/authorized_keys2"
    own.write_text("ssh-rsa A anna@laptop\n")
    with pytest.raises(Failed, match="authorized_keys2 already exists"):
        ssh_host.copy_keys({}, None, refuse)
    own.unlink()
    (root / ".ssh/authorized_keys").symlink_to("/etc/pve/priv/authorized_keys")
    ssh_host.copy_keys({}, None, refuse)
    assert not os.path.lexists(own)


def test_a_host_without_an_ssh_server_is_refused(root: Path):
    """Other nodes could not log in to it."""
    with pytest.raises(Failed, match="no SSH server"):
        ssh_host.read_keys("hp1", [])


def test_a_key_in_the_tree_counts_only_after_root_has_confirmed_it(root: Path):
    """Each key is shown once."""
    (root / ".ssh").mkdir()
    copy = root / ".ssh/authorized_keys2"
    shown, texts = [], {AUTHORIZED_KEYS: f"{KEY} anna\x1b[2K\n"}
    for _ in range(2):
        ssh_host.copy_keys(texts, None, shown.extend)
    assert shown == ["SHA256:kmYcvdi2GkPeWxB6XLjrZB8JHsy2Hm8luHMFp9GMvqk  login anna__2K"]
    with pytest.raises(Failed, match="not confirmed"):
        ssh_host.copy_keys({AUTHORIZED_KEYS: f"{KEY}\n{OTHER}\n"}, None, refuse)
    assert copy.read_text() == f"{ssh_copies.HEADER}{KEY} anna__2K\n"


@pytest.mark.parametrize(
    ("source", "line"),
    [
        (AUTHORIZED_KEYS, f"cert-authority {KEY}"),
        (AUTHORIZED_KEYS, f'command="id" {KEY}'),
        (KNOWN_HOSTS, f"@cert-authority hp1 {KEY}"),
        (KNOWN_HOSTS, f"* {KEY}"),
    ],
)
def test_only_plain_keys_are_copied(root: Path, source: str, line: str):
    ssh_host.copy_keys({source: line}, None, refuse)
    assert ssh_copies.list_copies()[source].read_text() == ssh_copies.HEADER


def test_the_tree_can_remove_a_key_but_not_add_one(root: Path):
    ssh_copies.write_copy(AUTHORIZED_KEYS, [(KEY, "root@hp2")])
    assert ssh_copies.withdraw(AUTHORIZED_KEYS, f"{OTHER} root@hp2\n") == 1
    assert ssh_copies.withdraw(AUTHORIZED_KEYS, f"{KEY} root@hp2\n") == 0
    assert ssh_copies.read_copy(AUTHORIZED_KEYS) == {}
