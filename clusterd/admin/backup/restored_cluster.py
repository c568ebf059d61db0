"""Starts a cluster of one node from a backup, on a host that is in no cluster. new_host.py writes the files."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import cast

from cfs.tree.entries import StateImage
from clusterd.admin.backup import access, new_host, restored_tree
from clusterd.admin.backup.access import Revived
from clusterd.admin.backup.archive import Backup
from clusterd.admin.backup.new_host import NewHost, OldArbiter
from clusterd.admin.backup.origin import Origin, Verification
from clusterd.admin.cluster import discovery, leave
from clusterd.admin.cluster.join_belongings import read_belongings
from clusterd.admin.cluster.membership import Member
from clusterd.admin.processes import service, storages
from clusterd.admin.shared import resume, this_node
from clusterd.admin.shared.names import LinkAddress
from clusterd.admin.shared.report import NextCommand, Recorder, Report
from clusterd.auth import audit
from clusterd.client import Client, Conflict, Failed, UsageError
from clusterd.host import proxmox
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first
from quorum.device.credentials import FORMER_PATH

_SHOWN = 30
_PROXMOX_STARTS = (
    "Proxmox VE ignores the hold; if the original may be running, first run: "
    "systemctl mask pve-guests pve-ha-lrm pve-ha-crm pvescheduler"
)


class RestoredCluster(Verification, total=False):
    """The result of a restore on a new host. Only a dry run has the `text` of corosync.conf; it has no `pid`."""

    cluster: str
    node: Member
    revived: list[Revived]
    private_files: list[str]
    omitted_settings: Sequence[str]
    arbiter: str | None
    held_guests: list[int]
    next: list[NextCommand]
    dry_run: bool
    text: str
    pid: int
    systemd: bool
    warnings: list[str]
    steps: list[str]


def check_no_cluster(paths: NodePaths) -> None:
    """Raise Conflict if this host is in a cluster, and Denied if the user may not change its files."""
    paths.check_permission()
    if (present := this_node.cluster_config(paths)) is not None:
        text = f"this host is in the cluster {present.cluster_name}, but clusterd is not running"
        raise Conflict(text, "run clusterctl start, or clusterctl leave to give up this host's cluster")


def choose_node(backup: Backup, name: str | None, ask: Callable[[str], str]) -> str:
    """Return the name of the node in the backup that this host replaces.

    This is `name`, if given. The default is the node with this host's name or, failing that, the backup's only node.

    ask: asks the user to choose if there is no default. It returns "" if no user can answer.

    Raises Failed if the backup's configuration is invalid or has no nodes.
    Raises UsageError if no node is chosen, or if the chosen node is not in the backup.
    """
    nodes, host = [*new_host.old_nodes(backup)], this_node.host_name()
    if not nodes:
        raise Failed("the backup's configuration has no nodes")
    listed = _join_some(nodes)
    name = name or (host if host in nodes else nodes[0] if len(nodes) == 1 else "")
    name = name or ask(f"This host is named {host}. Which node does it replace ({listed})?")
    if name not in nodes:
        text = f"{name} is not a node in the backup" if name else f"this host's name, {host}, is not in the backup"
        raise UsageError(text, f"add --as with one of {listed}")
    return name


def restore_cluster(
    paths: NodePaths,
    backup: Backup,
    origin: Origin,
    name: str,
    links: Mapping[int, LinkAddress],
    *,
    confirm: Callable[[RestoredCluster], None],
    dry_run: bool,
    report: Report,
) -> RestoredCluster:
    """Start the backed-up cluster with this host as its only node. Call `check_no_cluster` first.

    name:    the old node that this host replaces (see `choose_node`).
    links:   this host's addresses on the links where they differ from the old node's.
    confirm: called with the preliminary result, after all warnings and before any change. It raises an error to cancel.
    """
    steps, held = Recorder(report), restored_tree.find_guests(backup.files)
    host = new_host.plan_host(backup, name, dict(links))
    node: Member = {"id": host.id, "name": host.name, "addresses": [*host.links.values()]}
    result = cast("RestoredCluster", {"cluster": backup.cluster, "node": node, **origin.to_json()})
    revived, private = _find_access(new_host.check_restore(paths, backup, host))
    result |= {"revived": revived, "private_files": private, "omitted_settings": host.omitted}
    arbiter = new_host.old_arbiter(backup)
    result |= {"arbiter": arbiter.host if arbiter else None, "held_guests": held, "next": _next_steps(arbiter, held)}
    _warn(steps, host, discovery.warn_of_same_name(backup.cluster, set(host.links.values())))
    for warning in (*service.find_obstacles(paths), *_describe_limits(paths, arbiter, held)):
        steps.warn(warning)
    for one in revived:
        steps.warn(f"the backup revives the {access.describe(one)}")
    if private:
        listed = _join_some(private)
        steps.warn(
            "these private files, keys and permissions are restored, "
            f"even if they have been revoked since the backup: {listed}"
        )
    if dry_run:
        return result | {"dry_run": True, "text": host.config.decode(), "warnings": steps.warnings}
    confirm(result)
    swap = resume.lock_host_files(paths)  # held until this process exits
    leave.finish_leaving(paths, steps)
    started = new_host.restore_host(paths, swap, backup, host, steps)
    with Client(paths.socket, name="clusterctl") as client:
        audit.log(client, f"cluster {backup.cluster} restored on {host.name} from a backup of {format_date(backup)}")
    if origin.doubt:
        steps.warn(
            "no storage is allowed on this host, because the backup is not verified: see `clusterctl storage list`"
        )
    else:
        storages.allow_configured(paths, steps, steps.warn)
    return result | {"pid": started.pid, "systemd": started.systemd, "warnings": steps.warnings, "steps": steps.steps}


def format_date(backup: Backup) -> str:
    """Return the local date and time at which a backup was made."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(backup.time))


def _find_access(tree: StateImage) -> tuple[list[Revived], list[str]]:
    """Return the users and API tokens in a tree, and the paths of all other files that hold secrets or grant rights."""
    revived, others = [], []
    for path, entry in sorted(tree.entries.items()):
        if not (entry.is_directory or access.is_ordinary(path) or path == FORMER_PATH):
            found = access.find_revived({path: bytes(entry.data)})
            revived += found
            others += [] if found else [path]
    return revived, others


def _join_some(texts: Sequence[str]) -> str:
    more = f" and {len(texts) - _SHOWN} more (see --dry-run --json)" if len(texts) > _SHOWN else ""
    return ", ".join(text[:200] for text in texts[:_SHOWN]) + more


def _next_steps(arbiter: OldArbiter | None, held: list[int]) -> list[NextCommand]:
    """Return the commands that let the restored cluster take over from the original one.

    Each item contains the command, the host on which to run it, and its purpose.
    """
    rows = []
    if arbiter and not arbiter.signed_by_hand:
        rows.append((arbiter.host, "clusterd-qnetd invite", f"on {arbiter.host}, create a new token"))
    if arbiter:
        rows.append(("here", arbiter.command, "on this host, take over the arbiter"))
    if held:
        rows.append(
            ("here", "clusterctl guest release", "start the guests (for a single VM: clusterctl guest start ID)")
        )
    return [{"host": host, "command": command, "text": text} for host, command, text in rows]


def _describe_limits(paths: NodePaths, arbiter: OldArbiter | None, held: list[int]) -> Iterator[str]:
    """Yield warnings about how the restore affects the arbiter, the backup's guests and this host's guests."""
    if arbiter:
        yield f"the arbiter {arbiter.host} is left out, because the original cluster may still use it"
    if arbiter and arbiter.heuristics:
        yield "its heuristics are left out too; set them again after `clusterctl arbiter setup`"
    if held:
        yield (
            f"these guests are held (not started), because the original cluster may still run them: {join_first(held)}"
        )
    if held and proxmox.is_installed():
        yield _PROXMOX_STARTS
    if this_node.standalone_config(paths) and (own := [*read_belongings(paths, this_node.node_names(paths)).guests]):
        yield f"the files of this host's own guests are quarantined, which stops them: {join_first(own)}"


def _warn(steps: Report, host: NewHost, same_name: str | None) -> None:
    if same_name:
        steps.warn(f"{same_name}; the old cluster may still be running")
    if host.lost:
        links = ", ".join(map(str, host.lost))
        steps.warn(f"link {links} is removed: this host has no address for it; see clusterctl link add")
    if host.omitted:
        text = "these settings are left out, because they could name paths or grant permissions on this host"
        steps.warn(f"{text}: {_join_some(host.omitted)}; to set one again, use `clusterctl config set KEY VALUE`")
    if this_node.host_name() != host.name:
        steps.warn(f"this host is named {this_node.host_name()}; run hostnamectl set-hostname {shlex.quote(host.name)}")
