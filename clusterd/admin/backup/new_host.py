"""Restores a cluster from a backup on a host that is not in a cluster. The host becomes the cluster's only node.

The host takes the place of one of the old nodes. It gets new keys, and its store starts a new history. Any surviving
nodes of the old cluster therefore cannot interfere, but they can join the restored cluster. The restored cluster has no
arbiter, does not use the original cluster's keys, and does not start its guests (restored_tree.py).

All files are written before the daemon starts, and the configuration is written last. An interrupted or failed restore
is rolled back like an interrupted join (clusterd/admin/shared/resume.py).
"""

from __future__ import annotations

import errno
import os
import shlex
import shutil
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from cfs.io import generations
from cfs.log.disk_requests import ReplaceStore
from cfs.log.records import EpochKind, EpochRecord, Lineage, LogPosition, VoterSet
from cfs.tree.entries import StateImage
from clusterd.admin.backup import host_settings, restored_tree
from clusterd.admin.backup.archive import Backup
from clusterd.admin.cluster import create_steps
from clusterd.admin.cluster.create_config import NewCluster
from clusterd.admin.cluster.join_steps import find_address_near
from clusterd.admin.processes import service
from clusterd.admin.processes.service import Started
from clusterd.admin.shared import addresses, guard, this_node
from clusterd.admin.shared.names import LinkAddress
from clusterd.admin.shared.report import ReportStep
from clusterd.client import Conflict, Denied, Failed
from clusterd.config import amend, authkey, device_section
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.config.version import increment_version
from clusterd.host import disk_probe, resolver
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from quorum.device.types import DEFAULT_PORT
from transport.errors import BadArgument
from transport.ids import NO_RING, NodeId, RingId

_SPARE_BYTES = 16 << 20  # for the log and the database's journal


@dataclass(frozen=True, slots=True)
class NewHost:
    """The node that this host becomes when the backup is restored.

    links:   link -> this host's address.
    lost:    links of the old node for which this host has no address. They are removed.
    config:  the new corosync.conf, without the node's public key.
    omitted: the backup's settings that are left out of `config`, because they could grant rights on this host.
    """

    id: NodeId
    name: str
    links: Mapping[int, str]
    lost: tuple[int, ...]
    config: bytes
    omitted: tuple[str, ...]


def old_nodes(backup: Backup) -> dict[str, NodeId]:
    """Return the ids of the backup's nodes, by name. Raises Failed if the backup's configuration is invalid."""
    try:
        sections = ConfigDraft(backup.config).sections("nodelist", "node")
    except ConfigError as error:
        raise Failed(f"the backup's configuration is invalid: {error.lines[0]}") from None
    try:
        found = {amend.last_value(one, "name"): int(amend.last_value(one, "nodeid", "0")) for one in sections}
    except ValueError:
        raise Failed("the backup's configuration is invalid: a node's id is not a number") from None
    return {name or str(node): node for name, node in found.items()}


def plan_host(backup: Backup, name: str, given: Mapping[int, LinkAddress]) -> NewHost:
    """Plan how this host replaces the old node `name`, and return the resulting node.

    given: the link addresses from the command line. Every other link keeps the old node's address if this host has that
           address. Otherwise, the link uses this host's address in the same network.

    Raises UsageError if no address is found, and Failed if the configuration is invalid.
    """
    try:
        return _plan_host(backup, name, given)
    except (BadArgument, ConfigError, KeyError, ValueError) as error:
        raise Failed(f"the backup's configuration is invalid: {error!s:.200}", "nothing was changed") from None


def _plan_host(backup: Backup, name: str, given: Mapping[int, LinkAddress]) -> NewHost:
    draft, node = ConfigDraft(backup.config), old_nodes(backup)[name]
    old = {one: {link: at[0] for link, at in links.items()} for one, links in amend.node_addresses(draft).items()}
    found = {link: one.address for link, one in addresses.resolve_own_links(given, name).items()} if given else {}
    for link, address in old[node].items():
        if link not in found and resolver.is_local(address):
            found[link] = address
    for link in old[node]:
        others = [links[link] for links in old.values() if link in links]
        if link not in found and (near := find_address_near(others)) and near not in found.values():
            found[link] = near
    if not found:
        found[0] = addresses.default_address(this_node.host_name(), addresses.DEFAULT_IP_VERSION)
    for other in old:
        if other != node:
            amend.remove_node(draft, other)
    for key in ("expected_votes", "two_node"):
        amend.set_key(draft, f"quorum.{key}", None)
    device_section.remove_device(draft)
    amend.set_node(draft, node, "quorum_votes", "1")
    amend.clear_sleep(draft, node)
    lost = tuple(sorted(old[node].keys() - found.keys()))
    for link in lost:
        amend.remove_link(draft, link)
    for link, address in found.items():
        draft.set(amend.node_section(draft, node), f"ring{link}_addr", address)
    text, omitted = host_settings.without_host_settings(draft)
    return NewHost(node, name, dict(sorted(found.items())), lost, increment_version(text), omitted)


class OldArbiter(NamedTuple):
    """The arbiter that the original cluster used, according to the backup.

    command:        the command that sets up this arbiter again.
    signed_by_hand: True if the arbiter's administrator must sign certificates manually, instead of issuing a token.
    heuristics:     True if the original cluster had heuristics. The command does not restore them.
    """

    host: str
    command: str
    signed_by_hand: bool
    heuristics: bool


def old_arbiter(backup: Backup) -> OldArbiter | None:
    """Return the arbiter of the backed-up cluster, or None if it had none."""
    draft = ConfigDraft(backup.config)
    keys = device_section.arbiter_keys(draft)
    if not keys.get("host"):
        return None
    account = restored_tree.arbiter_account(backup)
    by_hand = account is not None and account.signed_by_hand
    words = ["clusterctl", "arbiter", "setup", keys["host"], *["--corosync"] * by_hand]
    if keys.get("port", str(DEFAULT_PORT)) != str(DEFAULT_PORT):
        words += ["--port", keys["port"]]
    if keys.get("algorithm") == "lms":
        words += ["--algorithm", "lms"]
    if keys.get("tie_breaker") == "highest":  # a node id would name a node that is not there
        words += ["--tie-breaker", "highest"]
    return OldArbiter(keys["host"], shlex.join(words), by_hand, bool(draft.sections("quorum", "device", "heuristics")))


def check_restore(paths: NodePaths, backup: Backup, host: NewHost) -> StateImage:
    """Check that `restore_host` can succeed, without changing anything. Return the tree that it would write.

    Raises a ClientError if a requirement is not met.
    """
    this_node.check_no_corosync_cluster(paths)
    config, image = _configuration(host, bytes(range(authkey.IDENTITY))), restored_tree.build_tree(backup)
    if service.running_pid(paths) is None:  # a running daemon has the ports itself
        _check_ports(config, host)
    size = 2 * sum(len(entry.data) for entry in image.entries.values()) + _SPARE_BYTES
    for folder, needed in ((paths.config.parent, len(config.text)), (paths.state, size)):
        existing = next(one for one in (folder, *folder.parents) if os.path.exists(one))  # noqa: PTH110  never raises
        if not existing.is_dir() or not os.access(existing, os.W_OK | os.X_OK):
            raise Denied(f"cannot write {folder}", f"nothing was changed; make {existing} a writable directory")
        if (free := shutil.disk_usage(existing).free) < needed:
            text = f"{existing} has {free >> 20} MiB free, but the restore needs {(needed >> 20) + 1} MiB"
            raise Failed(text, "nothing was changed; free some space")
        disk_probe.time_writes(existing, 1)
    return image


def _configuration(host: NewHost, identity: bytes) -> ClusterConfig:
    """Return the restored configuration for this node. Raises Failed if it would be invalid.

    identity: the node's private key. The matching public key is added to the configuration.
    """
    draft = ConfigDraft(host.config)
    amend.set_node(draft, host.id, "identity", authkey.public_half(identity).hex())
    try:
        return load_config(draft.text, NodeSelector(id=host.id))
    except ConfigError as error:
        raise Failed(f"the restored configuration would be invalid: {error.lines[0]}", "nothing was changed") from None


def _check_ports(config: ClusterConfig, host: NewHost) -> None:
    """Raise Conflict if another program is using the UDP port of a link."""
    for link, address in host.links.items():
        port = config.transport.links[link].port
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            try:
                probe.bind((address, port))
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    hint = f"nothing was changed; find it with ss -lunp 'sport = :{port}', and stop it"
                    raise Conflict(f"another program is using UDP port {port} of {address}", hint) from None


def restore_host(paths: NodePaths, swap: FileSwap, backup: Backup, host: NewHost, report: ReportStep) -> Started:
    """Replace this host's files with those of the backup, and start the cluster.

    If a step fails, all changes are rolled back and the step's error is raised.

    swap: the FileSwap that replaces this host's files. This process must already have locked them.
    """
    image, identity = check_restore(paths, backup, host), os.urandom(authkey.IDENTITY)
    was_running = service.running_pid(paths) is not None

    def roll_back() -> None:
        if swap.pending or was_running:
            service.stop(paths)
            if swap.restore() and was_running:
                service.start(paths)
            service.release_unused_mount_point(paths)

    done = guard.clean_up_if_killed(roll_back)
    try:
        service.stop(paths)
        swap.move_old_files()
        with paths.owner_rights():
            write_store(paths, image, host.id)
        paths.write(paths.authkey, os.urandom(authkey.NEW_KEY))
        paths.write(paths.identity, identity)
        paths.write(paths.config, _configuration(host, identity).text, 0o640)
        report(f"wrote {len(image.entries)} files and directories, the configuration and new keys")
        started = create_steps.create_cluster(paths, NewCluster(backup.cluster, host.name, {}, host.id), report)
    except BaseException:
        roll_back()
        done()
        report("everything was rolled back")
        raise
    if kept := swap.keep_new_files(f"before the cluster {backup.cluster} was restored"):
        report(f"old files quarantined; to list them, run clusterctl fs discarded {kept}")
    done()
    return started


def write_store(paths: NodePaths, image: StateImage, me: NodeId) -> None:
    """Write a new store whose only member is this node, and which shares no history with the old cluster.

    The restored tree gets log index 1. Index 0 would wrongly imply that the log alone can rebuild the store.
    """
    ring = RingId(1, me, int.from_bytes(os.urandom(4), "big"))
    epoch = EpochRecord(
        ring_id=ring, parent=NO_RING, first_index=0, voter_set=1, kind=EpochKind.MAJORITY, era=0, holders=(me,)
    )
    position = LogPosition(image.index, ring, os.urandom(32))
    root = paths.state / "store"
    root.mkdir(mode=0o700, exist_ok=True)
    request = ReplaceStore(
        receipt=0,
        image=image,
        position=position,
        lineage=Lineage((epoch,), VoterSet(1, {me: 1})),
        records=(),
        commit_index=image.index,
        quarantine=False,
        reason="",
        revisions=(0, 0),
        entries=0,
    )
    generations.build(root, 1, request, None, None).close()
    generations.activate(root, 1)
