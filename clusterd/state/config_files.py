"""Finds and reads the daemon's configuration and key files."""

from __future__ import annotations

import os
import socket
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from clusterd.config import authkey
from clusterd.config.outdated import REWRITE, why_outdated
from clusterd.config.parser import MAX_FILE, ConfigError, Problem, parse
from clusterd.config.schema import ClusterConfig, NodeSelector, NotListed, load_config
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.state import last_config


@dataclass(frozen=True, slots=True)
class NodeFiles:
    """The daemon's command-line options that specify its files and its node name."""

    config: Path
    state: Path
    node: str | None = None
    key: Path | None = None
    identity: Path | None = None


@dataclass(frozen=True, slots=True)
class DaemonOptions(NodeFiles):
    """All options of the daemon. `clusterd --help` describes them."""

    socket: str = DEFAULT_SOCKET
    log_level: str | None = None
    lab: bool = False
    local: bool = False
    empty_tree: bool = False
    check: bool = False


def read_config(
    path: Path,
    state: Path,
    node: str | None,
    strict: bool = False,
    rights: AbstractContextManager[None] | None = None,
) -> ClusterConfig:
    """Return the configuration with which this node runs. Raises ConfigError if the file is invalid or unreadable.

    That is the file's, unless the file is outdated. Then it is the last active one.

    state:  the state directory, which holds the last configuration that this node ran with.
    strict: reject unknown settings, except those that the last configuration already has. The same rule applies when
            the configuration of a running cluster is changed.
    rights: a context manager that sets the permissions for reading the files (see clusterd/host/owner.py).
    """
    try:
        with rights or nullcontext():
            last = last_config.peek(state)
            identity = _read_public_key(path.with_name("identity.key")) if node is None else None
            with path.open("rb") as file:
                text = file.read(MAX_FILE + 1)
    except OSError as error:
        raise ConfigError(str(path), [Problem(1, f"Can't read file {path}: {error.strerror}")]) from error
    if last is not None and why_outdated(text, last):
        return last
    accepted = (last.unknown if last is not None else ()) if strict else None
    return load_for_this_host(text, str(path), node, accepted, last is not None and last.text == text, identity)


def describe_outdated(path: Path, config: ClusterConfig) -> str | None:
    """Return a sentence for the log if the file is outdated, otherwise None.

    config: the result of `read_config`.
    """
    try:
        with path.open("rb") as file:
            reason = why_outdated(file.read(MAX_FILE + 1), config)
    except OSError:
        return None
    if reason is None:
        return None
    return f"{path} is outdated: {reason}; clusterd uses the last active configuration. To repair it, run `{REWRITE}`"


def _read_public_key(path: Path) -> bytes | None:
    try:
        return authkey.public_half(authkey.read_identity(path))
    except authkey.KeyFileError:
        return None


def load_for_this_host(
    text: bytes,
    file: str,
    node: str | None = None,
    accepted: tuple[str, ...] | None = None,
    active: bool = False,
    identity: bytes | None = None,
) -> ClusterConfig:
    """Load a configuration as `load_config` does, and find this host in its nodelist.

    node:     the name or id of the node to select; None to match by this host's key, name and addresses.
    identity: the public half of this host's key, if it is known.

    Node addresses that are host names are resolved only if no other match is found.
    """
    from clusterd.host import resolver

    me, given = NodeSelector(node=node, hostname=socket.gethostname(), identity=identity), set[str]()
    if node is None:
        given = {k.value for p, k in parse(text, []).walk() if p == "nodelist.node" and k.name.endswith("_addr")}
        me.addresses = resolver.find_local(given)
    try:
        return load_config(text, me, file, accepted, active)
    except NotListed:
        me.addresses = resolver.find_local_names(given)
        if not me.addresses:
            raise
    return load_config(text, me, file, accepted, active)


def key_paths(options: NodeFiles, config: ClusterConfig) -> tuple[Path, Path]:
    """Return the paths of the cluster key and of this node's private key.

    Any node can set `totem.keyfile`, and lost keys are restored to these paths. So it counts only on a host that is set
    up for it: with a private key beside that file, and without both keys beside the configuration.
    """
    key, identity = options.config.with_name("authkey"), options.identity or options.config.with_name("identity.key")
    if config.keyfile and not (os.path.lexists(key) and os.path.lexists(identity)):
        named = Path(config.keyfile)
        if os.path.lexists(options.identity or named.parent / "identity.key") and named.name:
            key = named
    key = options.key or key
    return key, options.identity or key.with_name("identity.key")


def read_keys(key: Path, identity: Path, config: ClusterConfig) -> tuple[bytes, bytes]:
    """Read the cluster key and this node's private key. Raises KeyFileError.

    The private key must match the identity listed for this node.
    """
    secrets = authkey.read_authkey(key), authkey.read_identity(identity)
    if authkey.public_half(secrets[1]) != config.transport.nodes[config.me].identity:
        name = config.name_of(config.me)
        raise authkey.KeyFileError(f"{identity}: does not match the identity listed for {name}")
    return secrets
