"""Configures SSH on this host to use the keys stored in the cluster's file tree (ssh_keys.py).

SSH reads the two files below in addition to its usual ones. Keys that root has confirmed are copied into these two
files (clusterd/host/ssh_copies.py), so the host's own SSH files stay unchanged:

    /etc/ssh/ssh_known_hosts2     from priv/known_hosts
    /root/.ssh/authorized_keys2   from priv/authorized_keys
"""

from __future__ import annotations

import base64
import hashlib
import os
import pwd
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from clusterd.admin.processes.service import MOUNT
from clusterd.client import Client, Failed
from clusterd.host import ssh_copies
from clusterd.host.deadlines import full_name, run_command
from clusterd.host.ssh_copies import home
from clusterd.jobs.ssh_keys import NodeKeys, share_keys
from clusterd.paths import AUTHORIZED_KEYS, KNOWN_HOSTS

CIPHERS = "aes128-ctr,aes192-ctr,aes256-ctr,aes128-gcm@openssh.com,aes256-gcm@openssh.com,chacha20-poly1305@openssh.com"
"""Most processors encrypt AES faster than ChaCha20, which is SSH's default. That matters for migrations."""
_LOGIN_KEYS = ("id_rsa", "id_ecdsa", "id_ed25519")
_MAX_NEW = 300  # keys; nobody would check more
QUIET = "case $- in *i*) ;; *) return;; esac"
"""The line with which a login file ends early for programs."""


def share(client: Client, confirm: Callable[[list[str]], None], dry_run: bool = False) -> list[str]:
    """Set up SSH between this host and the other nodes. Return a description of each key, entry or file created.

    confirm: called with one line for each key that this host is about to trust. It raises an error to reject the keys.
    Raises Failed, OSError, or the same errors as any write to the tree.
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
    files = client.files([KNOWN_HOSTS, AUTHORIZED_KEYS], linearizable=not dry_run)["files"]
    texts = {file["path"]: file["data"].decode(errors="replace") for file in files}
    return [*made, *copy_keys(texts, keys, confirm, dry_run)]


def read_keys(node: str, names: Iterable[str]) -> NodeKeys | None:
    """Return this host's public SSH host keys and root's public key, or None if root has no key yet.

    Raises Failed if the host has no SSH host keys. May also raise OSError.
    """
    found = [key for path in sorted(ssh_copies.SERVER.glob("ssh_host_*_key.pub")) if (key := _read_key(path))]
    if not found:
        raise Failed(
            f"this host has no SSH server: {ssh_copies.SERVER} contains no host keys", "install openssh-server"
        )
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


def _is_link(path: Path, source: str) -> bool:
    return path.is_symlink() and path.readlink() == MOUNT / source


def _describe(source: str, key: str, comment: str) -> str:
    """Describe a host key or login key for the confirmation prompt, with its fingerprint as in `ssh-keygen -l`."""
    digest = base64.b64encode(hashlib.sha256(base64.b64decode(key.split()[-1])).digest()).decode().rstrip("=")
    return f"SHA256:{digest}  " + (f"host {key.split()[0]}" if source == KNOWN_HOSTS else f"login {comment}")


def copy_keys(
    texts: dict[str, str], own: NodeKeys | None, confirm: Callable[[list[str]], None], dry_run: bool = False
) -> list[str]:
    """Copy the SSH keys from the tree to this host's SSH files, and return a description of each change.

    texts:   the contents of the tree's key files, by path.
    own:     this host's own keys, which need no confirmation.
    confirm: see `share`.
    Raises Failed or OSError.
    """
    changes, new = {}, []
    mine = {KNOWN_HOSTS: own.host_keys, AUTHORIZED_KEYS: (own.root_key,)} if own else {}
    for source, path in ssh_copies.list_copies().items():
        if _is_link(path.with_name(path.name.removesuffix("2")), source):
            continue  # Proxmox VE has linked the main file
        copied, wanted = ssh_copies.read_copy(source), ssh_copies.plain_keys(source, texts.get(source, ""))
        if copied is None and os.path.lexists(path):
            raise Failed(f"{path} already exists", f"add its lines to {path.name.removesuffix('2')}, then delete it")
        if copied != wanted:
            changes[source] = wanted
        unknown = [key for key in wanted if key not in (copied or ()) and not key.endswith(mine.get(source, ()))]
        new += [_describe(source, key, wanted[key]) for key in unknown]
    if len(new) > _MAX_NEW:
        raise Failed(f"there are {len(new)} new SSH keys", f"check {MOUNT / AUTHORIZED_KEYS} and {MOUNT / KNOWN_HOSTS}")
    if new:
        confirm(new)
    made = []
    for source, wanted in changes.items():
        if not dry_run:
            ssh_copies.write_copy(source, wanted.items())
        made.append(f"{ssh_copies.list_copies()[source]}, with the keys in {MOUNT / source}")
    config = home() / "config"
    if not os.path.lexists(config):
        if not dry_run:
            config.write_text(f"Ciphers {CIPHERS}\n")
            config.chmod(0o640)
        made.append(f"{config}, which prefers AES")
    return made


def find_skipped(client: Client) -> Iterator[str]:
    """Yield a warning for each SSH key file in the tree that has lines which are not copied to this host."""
    for file in client.files([KNOWN_HOSTS, AUTHORIZED_KEYS])["files"]:
        source, lines = file["path"], file["data"].decode(errors="replace").split("\n")
        odd = [one for one in lines if one.strip()[:1] not in ("", "#") and not ssh_copies.plain_keys(source, one)]
        if odd and ssh_copies.read_copy(source) is not None:
            own = str(ssh_copies.list_copies()[source]).removesuffix("2")
            yield f"lines with options or patterns in {MOUNT / source} are not copied: if you need them, use {own}"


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
            f"root's login files print {output!r}, which breaks programs that use SSH: "
            f"start /root/.bashrc with `{QUIET}`"
        )


def _server_settings() -> dict[str, str]:
    """Return the SSH server settings that apply to root, or an empty dict if they cannot be read."""
    program = shutil.which("sshd", path="/usr/sbin:/usr/local/sbin:/sbin")
    if program is None:
        return {}
    command = [program, "-T", "-C", "user=root,host=localhost,addr=127.0.0.1"]
    done = run_command(command, changes=False)
    pairs = (line.partition(" ") for line in done.stdout.splitlines())
    return {name: value for name, _, value in pairs}


def _login_output() -> str:
    """Return the first line that root's shell startup files print when a command is run through SSH, or ""."""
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
    """Return the public key in a file as `TYPE DATA`, or "" if the file contains no key."""
    words = path.read_text(errors="replace").split()
    return " ".join(words[:2]) if len(words) > 1 else ""
