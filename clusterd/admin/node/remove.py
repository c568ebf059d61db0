"""Removes a node from the cluster. The node's keys become invalid once all nodes have agreed on the new nodelist."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.admin.access import authority_clients
from clusterd.admin.node import node_guests
from clusterd.admin.node.remove_exposure import find_exposures
from clusterd.admin.shared.node_lookup import find_node
from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import Client, ClientError, ConfigRefused, Conflict, Failed, NoQuorum, NotFound, UsageError
from clusterd.config import amend
from clusterd.jobs import arbiter_key, certificate_renewal, ssh_keys
from clusterd.jobs.config_edit import (
    change_config,
    change_votes,
    check_node_change,
    configured_votes,
    device_without_votes,
)
from clusterd.paths import BACKUP_JOBS, JOIN_TOKENS, REPLICATION_JOBS, node_folder
from clusterd.text import join_first

if TYPE_CHECKING:
    from clusterd.control.responses import status as responses

JOB_FILES = (BACKUP_JOBS, REPLICATION_JOBS, "ha/resources.cfg", "ha/groups.cfg", "ha/rules.cfg")
"""Files in the tree in which other programs refer to nodes by name."""


@dataclass(frozen=True, slots=True)
class Leftovers:
    """The data in the tree that belongs to a node.

    guests: ids of the guests configured on the node.
    jobs:   path of a file in JOB_FILES -> the names of its entries that refer to the node.
    files:  paths of the files in the node's directory.
    """

    guests: tuple[int, ...]
    jobs: Mapping[str, tuple[str, ...]]
    files: tuple[str, ...]


def find_leftovers(client: Client, name: str) -> Leftovers:
    """Return the data that would remain in the tree after a node's removal."""
    ids = json.loads(client.special(".vmlist")["text"]).get("ids", {})
    guests = tuple(sorted(int(number) for number, guest in ids.items() if guest["node"] == name))
    files = client.files(list(JOB_FILES))["files"]
    naming = {file["path"]: _find_entries(file["data"].decode(errors="replace"), name) for file in files}
    jobs = {path: tuple(filter(None, names)) for path, names in naming.items() if names}
    own: tuple[str, ...] = ()
    with contextlib.suppress(NotFound):
        entries = client.ls(node_folder(name), recursive=True)["entries"]
        own = tuple(entry["path"] for entry in entries if entry["type"] != "dir")
    return Leftovers(guests, jobs, own)


def _find_entries(text: str, node: str) -> list[str]:
    """Return the names of the sections in a job file that mention a node.

    A section starts with a header `KIND: NAME`. For a section without such a header, the name is "".
    """
    parts = [part for part in re.split(r"\n(?=\S)", text) if node in part.replace(",", " ").split()]
    return [found[1] if (found := re.match(r"\w+: *(\S+)", part)) else "" for part in parts]


def remove_node(
    client: Client,
    wanted: str,
    *,
    even_online: bool = False,
    force: bool = False,
    confirm: Callable[[str], None],
    dry_run: bool = False,
    report: Report | None = None,
) -> dict[str, Any]:
    """Remove a node from the cluster, and replace all keys that it knows.

    The result lists the data that the node leaves behind, and the secrets and settings that need a review.
    Its field `unaware` names the nodes that are offline, and therefore have not learned of the removal.

    wanted:  the node's name, id or address. If there is no such node, the result's field `changed` is empty.
    force:   remove the node even if guests are configured on it.
    confirm: called with a question after all checks. It must raise a ClientError unless the answer is yes.
    Raises Denied, UsageError, NoQuorum or Conflict. Errors from `remove_from_nodelist` are passed on.
    """
    client.connect().check_change({})
    recorder = Recorder(report)
    try:
        node = find_node(client, wanted)
        name, left = node["name"], _check_removal(client, node, even_online, force)
        for sentence in authority_clients.find_affected(client, name):
            recorder.warn(sentence)
        if not node["online"] and (running := node_guests.describe_running(client, node)):
            recorder.warn(running)
        if not dry_run:
            confirm(f"Remove {name} (id {node['id']}) from the cluster?")
            remove_from_nodelist(client, node, recorder)
            _replace_secrets(client, name, recorder)
    except NotFound:  # possibly removed by another command just now
        return _describe_unknown(client, wanted, dry_run)
    review = find_exposures(client, name)  # afterwards, when the node can no longer add anything
    unaware = [one["name"] for one in client.nodes()["nodes"] if not one["online"] and one["id"] != node["id"]]
    if unaware:
        recorder.warn(_describe_unaware(unaware, name, dry_run))
    return {
        "node": {"id": node["id"], "name": name},
        "dry_run": dry_run,
        "was_online": node["online"],
        "guests": list(left.guests),
        "jobs": list(left.jobs),
        "job_names": {path: list(names) for path, names in left.jobs.items()},
        "files": node_folder(name),
        "left": list(left.files),
        "review": [one._asdict() for one in review],
        "unaware": unaware,
        "changed": [f"{name} was removed from the cluster"],
        "steps": recorder.steps,
        "warnings": recorder.warnings,
    }


def _describe_unaware(unaware: list[str], removed: str, dry_run: bool) -> str:
    """Return the warning about the nodes that still trust a removed node."""
    state = "would not learn" if dry_run else "have not learned"
    return (
        f"offline nodes {state} of the removal: {', '.join(unaware)}. Until they rejoin the cluster, they still trust "
        f"{removed}, which can shut them down. Keep {removed} switched off until then"
    )


def _describe_unknown(client: Client, wanted: str, dry_run: bool) -> dict[str, Any]:
    """Return the result of `remove_node` for a node that is not in the cluster.

    Raises Conflict if this host is not in a cluster. Raises NoQuorum without quorum, because the nodelist may be stale.
    """
    status = client.status()
    if status["cluster"]["standalone"]:
        raise Conflict("this host is not in a cluster", "run this command on a member of the cluster")
    if not status["quorum"]["quorate"]:
        raise NoQuorum(f"this node may not know all nodes: {status['quorum']['reason']}")
    result = {"node": {"id": None, "name": wanted}, "dry_run": dry_run, "was_online": False, "files": None}
    lists = ("guests", "jobs", "left", "review", "unaware", "changed", "steps", "warnings")
    return {**result, "job_names": {}, **{name: [] for name in lists}}


def _check_removal(client: Client, node: responses.Node, even_online: bool, force: bool) -> Leftovers:
    """Check that the node can be removed now, and return the data that it would leave behind."""
    name = node["name"]
    if node["local"]:
        raise UsageError(f"{name} is this node, which cannot remove itself", "run clusterctl leave")
    quorum = client.quorum()
    if not quorum["quorate"]:
        hint = "nothing was changed; if the missing nodes are permanently lost, run clusterctl recover"
        raise NoQuorum(f"the cluster cannot be changed from here: {quorum['reason']}", hint)
    if node["online"] and not even_online:
        raise Conflict(f"{name} is online", f"switch it off first, or run clusterctl node remove {name} --leave")
    left = find_leftovers(client, name)
    check_guests(name, left, force)
    if configured_votes(client, node["id"]) <= 1:  # otherwise its votes are reduced first, one at a time
        check_node_change(client, partial(amend.remove_node, node=node["id"]))
    return left


def _replace_secrets(client: Client, name: str, report: Report) -> None:
    """Revoke the tokens and replace the keys that a removed node knows. If one step fails, the others still run."""

    @contextlib.contextmanager
    def step() -> Iterator[None]:
        try:
            yield
        except ClientError as error:  # the removal itself is complete
            report.warn(f"not all keys that {name} had could be replaced; clusterd will retry: {error.message}")

    with step(), contextlib.suppress(NotFound):  # deleting works even in a full tree
        client.remove(JOIN_TOKENS, recursive=True)
    with step():
        ssh_keys.forget_node(client, name)
        ssh_keys.forget_removed_nodes(client)
    with step():
        for reason in certificate_renewal.renew_certificates(client, replace=True):
            report(f"created {reason}")
    with step():
        if made := arbiter_key.renew_key(client, replace=True):
            report(f"created {made}")


def check_guests(name: str, left: Leftovers, force: bool) -> None:
    """Raise Conflict if the node has guests, unless `force` is True.

    Removing the node would leave the guests' configuration files without a node.
    """
    if left.guests and not force:
        hint = "migrate them to other nodes first, or add --force to leave their files behind"
        raise Conflict(f"{name} has guests: {join_first(left.guests)}", hint)


def remove_from_nodelist(client: Client, node: responses.Node, report: Report) -> None:
    """Remove a node from the nodelist. Raises NoQuorum, ConfigRefused, Conflict and OutcomeUnknown."""
    ident, before = node["id"], configured_votes(client, node["id"])
    try:
        change_votes(client, ident, min(before, 1))
        with device_without_votes(client):
            change_config(client, partial(amend.remove_node, node=ident))
    except (ConfigRefused, Conflict, Failed):  # the node stays, so restore its votes
        with contextlib.suppress(ClientError):
            change_votes(client, ident, before)
        raise
    report(f"removed {node['name']}; its keys are no longer valid, and the cluster key is being replaced")
