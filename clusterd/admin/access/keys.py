"""Creates and renews keys on an administrator's request: the cluster key, a node's private key and certificates."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import TypedDict

from clusterd.admin.access import authority_clients, ssh_host
from clusterd.admin.shared.report import Changes
from clusterd.client import Client, Conflict, Failed, UsageError
from clusterd.config import authkey
from clusterd.jobs import renewal
from clusterd.state.node_paths import NodePaths, node_paths, require_root


class KeyFile(TypedDict):
    """A file with a new cluster key, and its size."""

    file: str
    bytes: int


class Identity(Changes):
    """This host's public key in hex, and the file with its private key. identity: None if a dry run finds no key."""

    identity: str | None
    file: str


class Renewal(Changes):
    """The result of renewing certificates. made: a phrase for each new certificate or key."""

    made: list[str]


def create_cluster_key(path: Path, *, dry_run: bool) -> KeyFile:
    """Write a new cluster key to a file. Raises Conflict if the file exists, and Failed if it cannot be written."""
    if path.exists():
        raise Conflict(f"{path} already exists", "nothing was changed")
    try:
        if not dry_run:
            authkey.make_authkey(path)
    except OSError as error:
        raise Failed(f"{path}: {error.strerror}") from None
    return {"file": str(path), "bytes": authkey.NEW_KEY}


def ensure_identity(paths: NodePaths, *, dry_run: bool) -> Identity:
    """Return this host's public key, and create its private key first if there is none. Raises Denied and Failed."""
    paths.check_permission()
    path = paths.identity
    is_new = not path.exists()
    if not path.parent.is_dir():
        hint = "run `clusterctl install` first" if paths.is_default else "create it first"
        raise Failed(f"the directory {path.parent} does not exist", hint)
    if is_new and dry_run:
        return {"identity": None, "file": str(path), "changed": [f"{path}: a new key would be written"]}
    if paths.is_default:
        paths.make_directories()
    try:
        with paths.owner_rights():
            if is_new:
                paths.write(path, os.urandom(authkey.IDENTITY))
            public = authkey.public_half(authkey.read_identity(path)).hex()
    except (OSError, authkey.KeyFileError) as error:
        raise Failed(f"{path}: {error.strerror}" if isinstance(error, OSError) else str(error)) from None
    return {"identity": public, "file": str(path), "changed": [f"{path}: new key written"] if is_new else []}


def update_certificates(
    client: Client,
    *,
    force: bool = False,
    new_authority: bool = False,
    confirm_ssh_keys: Callable[[list[str]], None] | None = None,
    dry_run: bool = False,
) -> Renewal:
    """Create the missing certificates and keys, and renew those that expire soon. Raises Denied and UsageError.

    force:            renew this node's certificate even if it is not due.
    new_authority:    replace the certificate authority, and with it all certificates.
    confirm_ssh_keys: if given, also set up SSH for root. It receives the new keys, and raises an error to reject them.
    """
    if confirm_ssh_keys:
        require_root()
        if not node_paths(None, None, client.path).is_default:
            text = "--ssh changes this host, which is not the selected node"
            raise UsageError(text, "run the command without --node")
    client.connect().check_change({})
    warnings = list(authority_clients.find_affected(client)) if new_authority else []
    made = renewal.renew_all(client, force, new_authority, dry_run)
    if confirm_ssh_keys:
        made = [*made, *ssh_host.share(client, confirm_ssh_keys, dry_run)]
        warnings += [*ssh_host.find_skipped(client), *ssh_host.find_problems()]
    result: Renewal = {"made": made, "changed": made, "dry_run": dry_run}
    return result | {"warnings": warnings} if confirm_ssh_keys or new_authority else result
