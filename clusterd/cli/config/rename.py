"""`rename`: renames the cluster, or a node together with its files."""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.cli.config import configure
from clusterd.cli.context import CommandContext
from clusterd.cli.steps import Steps
from clusterd.client import Client, ClientError, ConfigRefused, Conflict, Failed, NotFound, UsageError
from clusterd.paths import RENAMING, certificate_path, key_path

if TYPE_CHECKING:
    from collections.abc import Collection

    from clusterd.control.responses.files import Entry
    from clusterd.control.responses.status import Node


def rename(context: CommandContext) -> int:
    if (context["cluster"] is None) == (context["node"] is None):
        raise UsageError("specify either --cluster NEW or --node OLD NEW", "clusterctl rename --help")
    if context["cluster"] is not None:
        if context["NEW"] is not None:
            raise UsageError(f"unexpected argument {context['NEW']!r}", "clusterctl rename --cluster NEW")
        return _rename_cluster(context)
    if context["NEW"] is None:
        raise UsageError("the new name is missing", "clusterctl rename --node OLD NEW")
    return _rename_node(context, context["node"], context["NEW"])


def _rename_cluster(context: CommandContext) -> int:
    from clusterd.admin import discovery
    from clusterd.config import amend

    new = context["cluster"]
    with context.client() as client:
        nodes = client.nodes()["nodes"]
        links = [address for node in nodes if node["local"] for address in node["addresses"]]
        same = discovery.warn_of_same_name(new, links, [address for node in nodes for address in node["addresses"]])
        Steps(context).warn(same)
        edit = partial(amend.set_totem, key="cluster_name", text=new)
        answer = configure.apply_change(context, client, edit, f"the cluster was renamed to {new}")
    if context.json:
        context.print_json({**answer, "warnings": [same] if same else []})
    return 0


def _rename_node(context: CommandContext, wanted: str, new: str) -> int:
    """Change the name in the configuration, then move the files. If interrupted, the command can be run again."""
    from clusterd.admin import leave
    from clusterd.config import amend
    from clusterd.jobs import certificate_renewal

    steps = Steps(context)
    answer: dict[str, Any] = {"dry_run": bool(context["dry-run"])}
    with context.client() as client:
        names = {node["name"]: node["id"] for node in client.nodes()["nodes"]}
        if new in names:
            old = _resume(client, wanted, new, names)
            if old is None:
                edit = partial(amend.set_node, node=names[new], key="name", text=new)
                done = f"{wanted} was renamed to {new}"
                already = f"{new} is already the name of a node, and no other node is called {wanted}"
                answer = configure.apply_change(context, client, edit, done, already)
                if context.json:
                    context.print_json({**answer, "steps": []})
                return 0
        else:
            node = leave.find_node(client, wanted)
            old = node["name"]
            _check_no_files(client, old, new)
            answer = _change_name(context, client, node, new)
        if context["dry-run"]:
            steps(f"nodes/{old} would be moved to nodes/{new}")
        else:
            _move_files(client, old, new, steps)
            client.remove(RENAMING)
            for certificate in certificate_renewal.renew_certificates(client):
                steps(f"created {certificate}")
            if not context.json:
                context.print(f"\nTo rename the host as well, run this on it: hostnamectl set-hostname {new}")
    if context.json:
        context.print_json({**answer, "steps": steps.done})
    return 0


def _change_name(context: CommandContext, client: Client, node: Node, new: str) -> dict[str, Any]:
    """Change the node's name in the configuration. Raises the errors of `configure.apply_change`."""
    from clusterd.config import amend

    edit = partial(amend.set_node, node=node["id"], key="name", text=new)
    if not context["dry-run"]:
        # Use a transaction, because the store can move whole directories only after its first transaction.
        record = {"op": "put", "path": RENAMING, "data": f"{node['name']}\n{new}\n".encode()}
        client.transaction([{"op": "mkdir", "path": "priv", "parents": True}, record])
    try:
        return configure.apply_change(context, client, edit, f"{node['name']} was renamed to {new}")
    except (ConfigRefused, Conflict, Failed, UsageError):  # the name is unchanged
        if not context["dry-run"]:
            with contextlib.suppress(ClientError):
                client.remove(RENAMING)
        raise


def _resume(client: Client, wanted: str, new: str, names: Collection[str]) -> str | None:
    """Return the old name of a node that has been renamed, but whose files have not been moved yet.

    names: the current names of all nodes.
    Return None if nothing is left to do. Raises Conflict if `new` is the name of another node.
    """
    from clusterd.admin import leave

    with contextlib.suppress(NotFound, ValueError):
        was, now = client.cat(RENAMING)["data"].decode().split()
        if now == new and was not in names and (wanted == was or leave.find_node(client, wanted)["name"] == new):
            return was
    try:
        renamed = leave.find_node(client, wanted)["name"] == new
    except NotFound:
        renamed = not _exists(client, f"nodes/{wanted}")  # otherwise, these files belong to another node
    if renamed:
        return None
    raise Conflict(f"a node named {new} already exists", "nothing was changed")


def _check_no_files(client: Client, old: str, new: str) -> None:
    """Raise Conflict if the new directory contains files, for example those of a removed node."""
    if files := _files(client, new):
        hint = f"move or remove the files in nodes/{new}, then rename {old}"
        raise Conflict(f"nodes/{new} is not empty: {files[0]}", hint)


def _files(client: Client, node: str) -> list[str]:
    """Return the files in a node's directory, except for its certificate, which is recreated."""
    own = (certificate_path(node), key_path(node))
    return [one["path"] for one in _entries(client, node) if one["type"] != "dir" and one["path"] not in own]


def _entries(client: Client, node: str) -> list[Entry]:
    """Return all entries below a node's directory, sorted by path; empty if the directory does not exist."""
    try:
        return client.ls(f"nodes/{node}", recursive=True)["entries"]
    except NotFound:
        return []


def _move_files(client: Client, old: str, new: str, steps: Steps) -> None:
    """Move the node's directory, including its guests, in one change."""

    if not _exists(client, f"nodes/{old}"):
        return
    if _exists(client, f"nodes/{new}"):  # created in the meantime by a certificate renewal or by hand
        _check_no_files(client, old, new)
        obsolete = [entry["path"] for entry in reversed(_entries(client, new))]
        # The store refuses this transaction if another entry has been added since.
        client.transaction([{"op": "rm", "path": path} for path in (*obsolete, f"nodes/{new}")])
    client.move(f"nodes/{old}", f"nodes/{new}")
    steps(f"moved the files from nodes/{old} to nodes/{new}")


def _exists(client: Client, path: str) -> bool:
    try:
        client.stat(path)
    except NotFound:
        return False
    return True
