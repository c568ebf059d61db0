"""Lets SSH on this host use the keys in the tree (ssh_keys.py).

SSH reads two more files than an administrator usually edits. Links from there to the tree leave the host's own files as
they are, and their keys remain valid while /etc/pve is not mounted:

    /etc/ssh/ssh_known_hosts2     -> /etc/pve/priv/known_hosts
    /root/.ssh/authorized_keys2   -> /etc/pve/priv/authorized_keys
"""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from clusterd.client import Client, Failed
from clusterd.host.deadlines import full_name, run_command
from clusterd.setup.processes.service import MOUNT
from clusterd.setup.ssh_keys import AUTHORIZED_KEYS, KNOWN_HOSTS, NodeKeys, share_keys

SERVER = Path("/etc/ssh")
CIPHERS = "aes128-ctr,aes192-ctr,aes256-ctr,aes128-gcm@openssh.com,aes256-gcm@openssh.com,chacha20-poly1305@openssh.com"
"""Most processors encrypt AES faster than ChaCha20, which is SSH's default. That matters for migrations."""
_LOGIN_KEYS = ("id_rsa", "id_ecdsa", "id_ed25519")
QUIET = "case $- in *i*) ;; *) return;; esac"
"""The line with which a login file ends early for programs."""


def home() -> Path:
    """Return the directory with the SSH files of root."""
    return Path(pwd.getpwuid(0).pw_dir, ".ssh")


def share(client: Client, dry_run: bool = False) -> list[str]:
    """Set up SSH between this host and the other nodes, and return a phrase for each thing that was created.

    Raises Failed, OSError, and the same errors as a write to the tree.
    """
    made = []
    (me,) = [node for node in client.status()["nodes"] if node["local"]]
    names = {*me["addresses"], full_name(me["name"])}
    if (keys := read_keys(me["name"], names)) is None:
        made.append("an SSH key for root")
        if not dry_run:
            create_root_key()
            keys = read_keys(me["name"], names)
    if keys is None or share_keys(client, keys, dry_run):
        made.append(f"an entry for {me['name']} in {MOUNT / KNOWN_HOSTS} and {MOUNT / AUTHORIZED_KEYS}")
    return [*made, *use_tree(dry_run)]


def read_keys(node: str, names: Iterable[str]) -> NodeKeys | None:
    """Return the keys of this host, or None if root has no key yet. Raises Failed and OSError."""
    found = [key for path in sorted(SERVER.glob("ssh_host_*_key.pub")) if (key := _read_key(path))]
    if not found:
        raise Failed(f"this host has no SSH server: {SERVER} contains no host keys", "install openssh-server")
    for name in _LOGIN_KEYS:
        if (path := home() / f"{name}.pub").exists() and (mine := _read_key(path)):
            return NodeKeys(node, tuple(names), tuple(found), mine)
    return None


def create_root_key() -> None:
    """Create a key with which root logs in to other hosts. Raises Failed."""
    home().mkdir(mode=0o700, exist_ok=True)
    command = ["ssh-keygen", "-q", "-t", "rsa", "-b", "4096", "-N", "", "-f", str(home() / "id_rsa")]
    if shutil.which(command[0]) is None:
        raise Failed("ssh-keygen is missing", "install openssh-client")
    done = run_command(command, changes=True)
    if done.returncode:
        raise Failed(f"cannot create a key for root: {(done.stderr or done.stdout).strip()}")


def use_tree(dry_run: bool = False) -> list[str]:
    """Let SSH read the keys in the tree, and return a phrase for each change. Raises Failed and OSError."""
    made = []
    for path, target in ((SERVER / "ssh_known_hosts2", KNOWN_HOSTS), (home() / "authorized_keys2", AUTHORIZED_KEYS)):
        target_path = MOUNT / target
        links = (path, path.with_name(path.name.removesuffix("2")))  # Proxmox VE replaces the second one
        if any(one.is_symlink() and one.readlink() == target_path for one in links):
            continue
        if os.path.lexists(path):
            raise Failed(f"{path} already exists", f"add its lines to {target_path}, then delete it")
        if not dry_run:
            path.parent.mkdir(mode=0o700, exist_ok=True)
            path.symlink_to(target_path)
        made.append(f"a link from {path} to {target_path}")
    config = home() / "config"
    if not os.path.lexists(config):
        if not dry_run:
            config.write_text(f"Ciphers {CIPHERS}\n")
            config.chmod(0o640)
        made.append(f"{config}, which prefers AES")
    return made


def find_problems() -> Iterator[str]:
    """Yield a sentence for each reason why programs cannot use SSH on this host."""
    settings = _server_settings()
    if settings.get("permitrootlogin") == "no":
        yield "the SSH server does not let root log in: set `PermitRootLogin prohibit-password` in sshd_config"
    files = settings.get("authorizedkeysfile")
    if files is not None and not {".ssh/authorized_keys2", "%h/.ssh/authorized_keys2"} & {*files.split()}:
        yield "the SSH server ignores the keys of the other nodes: add `.ssh/authorized_keys2` to AuthorizedKeysFile"
    if output := _login_output():
        yield (
            f"root's login files print {output!r}, which disturbs programs that use SSH: "
            f"start /root/.bashrc with `{QUIET}`"
        )


def _server_settings() -> dict[str, str]:
    """Return the settings of the SSH server for root, or nothing if they cannot be read."""
    program = shutil.which("sshd", path="/usr/sbin:/usr/local/sbin:/sbin")
    if program is None:
        return {}
    command = [program, "-T", "-C", "user=root,host=localhost,addr=127.0.0.1"]
    done = run_command(command, changes=False)
    pairs = (line.partition(" ") for line in done.stdout.splitlines())
    return {name: value for name, _, value in pairs}


def _login_output() -> str:
    """Return what root's login files print when a program runs a command through SSH, at most one line."""
    root = pwd.getpwuid(0)
    environment = {"HOME": root.pw_dir, "SSH_CLIENT": "127.0.0.1 1 22", "PATH": os.environ.get("PATH", os.defpath)}
    try:
        done = subprocess.run(
            [root.pw_shell, "-c", ":"], stdin=subprocess.DEVNULL, capture_output=True, env=environment, timeout=5
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.decode("utf-8", "replace").strip().partition("\n")[0][:60]


def _read_key(path: Path) -> str:
    """Return the type and the data of a public key, or "" if the file contains none."""
    words = path.read_text(errors="replace").split()
    return " ".join(words[:2]) if len(words) > 1 else ""
