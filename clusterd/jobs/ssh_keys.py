"""Stores the nodes' SSH keys in the tree, for `clusterctl updatecerts --ssh`.

Programs such as crmsh and Proxmox VE's migration need these keys to log in to other nodes as root. The files have the
same names and format as in Proxmox VE:

    nodes/NAME/ssh_known_hosts   the host keys of the node called NAME
    priv/known_hosts             the host keys of all nodes, under their names and addresses
    priv/authorized_keys         the keys that may log in as root on every node

ssh_host.py configures SSH on this host to use these keys.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from clusterd.client import Client, Conflict, NotFound
from clusterd.paths import AUTHORIZED_KEYS, KNOWN_HOSTS, NODES_FOLDER, RENAMING, host_keys_path

_TRIES = 5
"""Maximum number of attempts if other nodes change the files at the same time."""


@dataclass(frozen=True, slots=True)
class NodeKeys:
    """The SSH keys of a node. Each key consists of its type and its data, such as `ssh-rsa AAAA...`.

    names:     the node's other names and its addresses, in addition to the name in `node`.
    host_keys: the keys of the node's SSH server.
    root_key:  the key with which the node's root user logs in to other hosts.
    """

    node: str
    names: tuple[str, ...]
    host_keys: tuple[str, ...]
    root_key: str


def add_keys(files: Mapping[str, bytes], keys: NodeKeys) -> dict[str, bytes]:
    """Return the new contents of the SSH files, with a node's previous keys replaced by its current ones.

    files: path -> current content, for the files that exist.
    """
    names = (keys.node, *sorted({*keys.names} - {keys.node}))
    known = _replace(
        _lines(files, KNOWN_HOSTS),
        [f"{','.join(names)} {key}" for key in keys.host_keys],
        lambda line: bool({*names} & {*_hosts(line)}),
    )
    authorized = _replace(
        _lines(files, AUTHORIZED_KEYS),
        [f"{keys.root_key} root@{keys.node}"],
        lambda line: line.startswith(keys.root_key) or _belongs_to_root(line, {keys.node}),
    )
    return {
        host_keys_path(keys.node): _text(f"{keys.node} {key}" for key in keys.host_keys),
        KNOWN_HOSTS: _text(known),
        AUTHORIZED_KEYS: _text(authorized),
    }


def remove_keys(files: Mapping[str, bytes], nodes: Collection[str]) -> dict[str, bytes]:
    """Return the new contents of the shared SSH files, with the keys of these nodes removed.

    files: maps the path of each existing file to its current content.
    """
    known = [line for line in _lines(files, KNOWN_HOSTS) if not {*nodes} & {*_hosts(line)}]
    authorized = [line for line in _lines(files, AUTHORIZED_KEYS) if not _belongs_to_root(line, nodes)]
    return {KNOWN_HOSTS: _text(known), AUTHORIZED_KEYS: _text(authorized)}


def share_keys(client: Client, keys: NodeKeys, dry_run: bool = False) -> bool:
    """Write the keys of this node to the tree. Return False if they are already there.

    Raises the same errors as a write to the tree.
    """
    return _change(client, (host_keys_path(keys.node),), lambda files: add_keys(files, keys), (), dry_run)


def forget_removed_nodes(client: Client, dry_run: bool = False) -> list[str]:
    """Delete the SSH keys of all nodes that are no longer in the cluster, and return their names.

    Raises the same errors as a write to the tree.
    """
    listed = {node["name"] for node in client.status()["nodes"]}
    try:
        others = {entry["path"].rpartition("/")[2] for entry in client.ls(NODES_FOLDER)["entries"]} - listed
    except NotFound:
        return []
    found = client.files([RENAMING, *map(host_keys_path, sorted(others))])["files"]
    if any(file["path"] == RENAMING for file in found):  # one of its two names is not listed
        return []
    removed = [file["path"].split("/")[1] for file in found]
    if removed:
        _change(client, (), lambda files: remove_keys(files, removed), tuple(map(host_keys_path, removed)), dry_run)
    return removed


def forget_node(client: Client, node: str) -> None:
    """Delete a removed node's keys from the shared SSH files, even if its `ssh_known_hosts` file is missing."""
    _change(client, (), lambda files: remove_keys(files, [node]), (), False)


def _change(
    client: Client,
    paths: tuple[str, ...],
    edit: Callable[[Mapping[str, bytes]], dict[str, bytes]],
    deleted: tuple[str, ...],
    dry_run: bool,
) -> bool:
    """Edit the shared SSH files and the files in `paths`, and remove the files in `deleted`, in one transaction.

    Return True if anything has changed.
    """
    for _ in range(_TRIES):
        answer = client.files([KNOWN_HOSTS, AUTHORIZED_KEYS, *paths])
        before = {file["path"]: file["data"] for file in answer["files"]}
        after = {path: data for path, data in edit(before).items() if data != before.get(path, b"")}
        if dry_run or not (after or deleted):
            return bool(after or deleted)
        revisions = {file["path"]: file["revision"] for file in answer["files"]} | dict.fromkeys(answer["missing"], 0)
        folders = sorted({path.rpartition("/")[0] for path in after})
        steps = [{"op": "mkdir", "path": folder, "parents": True} for folder in folders]
        steps += [{"op": "put", "path": path, "data": data} for path, data in after.items()]
        try:
            client.transaction([*steps, *({"op": "rm", "path": path} for path in deleted)], revisions)
        except Conflict:  # another node changed them at the same time
            continue
        return True
    raise Conflict("other nodes keep changing the SSH keys", "run the command again")


def _replace(lines: list[str], new: list[str], is_old: Callable[[str], bool]) -> list[str]:
    """Remove the lines that match `is_old`, and append `new`. If the matching lines equal `new`, change nothing."""
    old = [line for line in lines if is_old(line)]
    return lines if old == new else [line for line in lines if not is_old(line)] + new


def _lines(files: Mapping[str, bytes], path: str) -> list[str]:
    return files.get(path, b"").decode("utf-8", "surrogateescape").splitlines()


def _text(lines: Iterable[str]) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode("utf-8", "surrogateescape")


def _hosts(line: str) -> list[str]:
    """Return the names and addresses in a line of a known_hosts file."""
    return (line.split() or [""])[0].split(",")


def _belongs_to_root(line: str, nodes: Collection[str]) -> bool:
    """Return True if the comment of an authorized key names the root user of one of these nodes."""
    return any(line.split()[-1:] == [f"root@{node}"] for node in nodes)
