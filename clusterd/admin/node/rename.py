"""Renames a node together with its files."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection, Iterator
from functools import partial
from typing import TYPE_CHECKING

from clusterd.admin.shared.config_change import ChangeReport, apply_change, describe_unchanged
from clusterd.admin.shared.node_lookup import find_node
from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import Client, ClientError, ConfigRefused, Conflict, Failed, NotFound, UsageError
from clusterd.config import amend
from clusterd.jobs import certificate_renewal
from clusterd.jobs.config_edit import Reconfigured
from clusterd.paths import (
    AFFINITY_RULES,
    PRIVATE_FOLDER,
    RENAMING,
    REPLICATION_JOBS,
    STORAGES,
    certificate_path,
    key_path,
    node_folder,
)

if TYPE_CHECKING:
    from clusterd.control.responses.files import Entry
    from clusterd.control.responses.status import Node


def rename_node(client: Client, wanted: str, new: str, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Change a node's name in the configuration, then move its files. Calling it again resumes an interrupted rename.

    wanted: the node's name, id or address.
    Raises Conflict if another node has the new name, or `nodes/NEW` contains files. Also raises the errors of
    `apply_change`.
    """
    names = {node["name"]: node["id"] for node in client.nodes()["nodes"]}
    if new not in names:
        node = find_node(client, wanted)
        old = node["name"]
        if other := next((name for name in names if name.lower() == new.lower() and name != old), None):
            raise Conflict(f"the name {new} differs from that of the node {other} only in case", "choose another name")
        _check_no_files(client, old, new)
        with contextlib.nullcontext() if dry_run else _hint_after_ctrl_c(old, new):
            result = _change_name(client, node, new, dry_run, report)
    elif interrupted := _find_interrupted(client, wanted, new, names):
        old = interrupted
        result = describe_unchanged(client, dry_run) | {"changed": [f"{old} was renamed to {new}"]}
    else:
        edit = partial(amend.set_node, node=names[new], key="name", text=new)
        already = f"{new} is already the name of a node, and no other node is called {wanted}"
        return {**apply_change(client, edit, dry_run, report, f"{wanted} was renamed to {new}", already), "steps": []}
    recorder = Recorder(report)
    if dry_run:
        recorder(f"{node_folder(old)} would be moved to {node_folder(new)}")
    else:
        with _hint_after_ctrl_c(old, new):
            _replace_mentions(client, old, new, recorder)
            _move_files(client, old, new, recorder)
            client.remove(RENAMING)
        for certificate in certificate_renewal.renew_certificates(client):
            recorder(f"created {certificate}")
        report.note(f"\nTo rename the host as well, run this on it: hostnamectl set-hostname {new}")
    return {**result, "steps": recorder.steps}


@contextlib.contextmanager
def _hint_after_ctrl_c(old: str, new: str) -> Iterator[None]:
    """On Ctrl-C, add a note on how to complete the rename. Until then, the node may have none of its guests."""
    try:
        yield
    except KeyboardInterrupt as stop:
        stop.add_note(f"to complete the rename and move the files, run `clusterctl node rename {old} {new}` again")
        raise


def _change_name(client: Client, node: Node, new: str, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Record the old and the new name in the tree, then change the name in the configuration."""
    edit = partial(amend.set_node, node=node["id"], key="name", text=new)
    if not dry_run:
        # Use a transaction, because the store can move whole directories only after its first transaction.
        record = {"op": "put", "path": RENAMING, "data": f"{node['name']}\n{new}\n".encode()}
        client.transaction([{"op": "mkdir", "path": PRIVATE_FOLDER, "parents": True}, record])
    try:
        return apply_change(client, edit, dry_run, report, f"{node['name']} was renamed to {new}")
    except (ConfigRefused, Conflict, Failed, UsageError):  # the name is unchanged
        if not dry_run:
            with contextlib.suppress(ClientError):
                client.remove(RENAMING)
        raise


def _find_interrupted(client: Client, wanted: str, new: str, names: Collection[str]) -> str | None:
    """Return a node's old name if it has been renamed but its files have not been moved yet.

    Return None if the rename is already complete.

    names: the current names of all nodes.
    Raises Conflict if `new` is the name of another node.
    """
    with contextlib.suppress(NotFound, ValueError):
        was, now = client.cat(RENAMING)["data"].decode().split()
        if now == new and was not in names and (wanted == was or find_node(client, wanted)["name"] == new):
            return was
    try:
        renamed = find_node(client, wanted)["name"] == new
    except NotFound:
        renamed = not _exists(client, node_folder(wanted))  # otherwise, these files belong to another node
    if renamed:
        return None
    raise Conflict(f"a node named {new} already exists", "nothing was changed")


def _check_no_files(client: Client, old: str, new: str) -> None:
    """Raise Conflict if the new directory contains files, for example those of a removed node."""
    if files := _list_files(client, new):
        hint = f"move or remove the files in {node_folder(new)}, then rename {old}"
        raise Conflict(f"{node_folder(new)} is not empty: {files[0]}", hint)


def _list_files(client: Client, node: str) -> list[str]:
    """Return the files in a node's directory, excluding its certificate and key, which are recreated."""
    own = (certificate_path(node), key_path(node))
    return [one["path"] for one in _list_entries(client, node) if one["type"] != "dir" and one["path"] not in own]


def _list_entries(client: Client, node: str) -> list[Entry]:
    """Return all entries below a node's directory, sorted by path; empty if the directory does not exist."""
    try:
        return client.ls(node_folder(node), recursive=True)["entries"]
    except NotFound:
        return []


def _replace_mentions(client: Client, old: str, new: str, report: Report) -> None:
    """Replace the node's name in storages, replication jobs and the placement rules of guests."""
    keys = {STORAGES: rb"nodes", REPLICATION_JOBS: rb"source|target"}
    with contextlib.suppress(NotFound):
        keys |= {one["path"]: rb"nodes:" for one in client.ls(AFFINITY_RULES)["entries"] if one["type"] == "file"}
    name = re.compile(rb"(?<![^\s,])%b(?![^\s,])" % re.escape(old.encode()))
    for path, key in keys.items():
        for file in client.files([path], linearizable=True)["files"]:
            lines = re.compile(rb"^([ \t]*(?:%b))([ \t].*)" % key, re.MULTILINE)
            data = lines.sub(lambda line: line[1] + name.sub(new.encode(), line[2]), file["data"])
            if data != file["data"]:
                client.transaction([{"op": "put", "path": path, "data": data, "revision": file["revision"]}])
                report(f"replaced the name in {path}")


def _move_files(client: Client, old: str, new: str, report: Report) -> None:
    """Move the node's directory, including its guests, in one change."""
    if not _exists(client, node_folder(old)):
        return
    if _exists(client, node_folder(new)):  # created in the meantime by a certificate renewal or by hand
        _check_no_files(client, old, new)
        obsolete = [entry["path"] for entry in reversed(_list_entries(client, new))]
        # The store refuses this transaction if another entry has been added since.
        client.transaction([{"op": "rm", "path": path} for path in (*obsolete, node_folder(new))])
    client.move(node_folder(old), node_folder(new))
    report(f"moved the files from {node_folder(old)} to {node_folder(new)}")


def _exists(client: Client, path: str) -> bool:
    try:
        client.stat(path)
    except NotFound:
        return False
    return True
