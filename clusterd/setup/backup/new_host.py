"""Restores a cluster from a backup on a host that is not in a cluster. The host becomes the cluster's only node.

The host takes the place of one of the old nodes. The ring's keys are new, and the store starts a history of its own.
Nodes of the old cluster that still exist therefore cannot interfere; they can join the restored cluster again.

The files are written before the daemon starts, the configuration last. Until all steps are complete, an interrupted or
failed restore is rolled back like an interrupted join (clusterd/setup/undo/).
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass

from cfs.io import generations
from cfs.limits import Limits
from cfs.log.disk_requests import ReplaceStore
from cfs.log.records import DataSet, EpochKind, EpochRecord, Lineage, LogPosition
from cfs.tree.digest import make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry, StateImage
from cfs.tree.tree import Tree
from clusterd.admission import rate_limit, tokens
from clusterd.admission.admission import JOINING_FOLDER, LEAVING_FOLDER
from clusterd.client import Failed
from clusterd.config import amend, authkey
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.schema import NodeSelector, load_config
from clusterd.config.version import increment_version
from clusterd.host import resolver
from clusterd.setup import addresses, create
from clusterd.setup.backup.archive import Backup
from clusterd.setup.join import find_address_near
from clusterd.setup.names import LinkAddress
from clusterd.setup.new_config import NewCluster
from clusterd.setup.processes import service
from clusterd.setup.processes.service import ReportStep, Started
from clusterd.setup.undo import guard
from clusterd.setup.undo.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from transport.errors import BadArgument
from transport.ids import NO_RING, NodeId, RingId

_OUTDATED = ("priv/lock", "priv/lease", tokens.FOLDER, rate_limit.OLD_FAILURES_PATH, JOINING_FOLDER, LEAVING_FOLDER)
"""Locks, tokens and records of nodes that were joining or leaving. They concern processes that no longer exist."""


@dataclass(frozen=True, slots=True)
class NewHost:
    """The node that this host will be.

    links:  link -> this host's address.
    lost:   links of the old node for which this host has no address. They are removed.
    config: the new corosync.conf, without the node's public key.
    """

    id: NodeId
    name: str
    links: Mapping[int, str]
    lost: tuple[int, ...]
    config: bytes


def old_nodes(backup: Backup) -> dict[str, NodeId]:
    """Return the nodes in the backup's configuration: name -> id. Raises Failed."""
    try:
        sections = ConfigDraft(backup.config).sections("nodelist", "node")
    except ConfigError as error:
        raise Failed(f"the backup's configuration is invalid: {error.lines[0]}") from None
    found = {amend.last_value(one, "name"): int(amend.last_value(one, "nodeid", "0")) for one in sections}
    return {name or str(node): node for name, node in found.items()}


def plan_host(backup: Backup, name: str, given: Mapping[int, LinkAddress]) -> NewHost:
    """Return the node that this host will be if it takes the place of the old node `name`.

    given: the addresses from the command line. For other links, this host keeps the old address if it has it, or uses
           its address in the same network.
    Raises UsageError if no address is found.
    """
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
        found[0] = addresses.default_address(create.host_name(), addresses.DEFAULT_IP_VERSION)
    for other in old:
        if other != node:
            amend.remove_node(draft, other)
    for key in ("expected_votes", "two_node"):
        amend.set_key(draft, f"quorum.{key}", None)
    for device in reversed(draft.sections("quorum", "device")):
        draft.remove(device)
    amend.set_node(draft, node, "quorum_votes", "1")
    lost = tuple(sorted(old[node].keys() - found.keys()))
    for link in lost:
        amend.remove_link(draft, link)
    for link, address in found.items():
        draft.set(amend.node_section(draft, node), f"ring{link}_addr", address)
    return NewHost(node, name, dict(sorted(found.items())), lost, increment_version(draft.text))


def restore_host(place: NodePaths, swap: FileSwap, backup: Backup, host: NewHost, report: ReportStep) -> Started:
    """Replace this host's files with those of the backup, and start the cluster.

    swap: this host's files, which this process must have locked.
    If a step fails, everything is rolled back, and its error is raised.
    """
    create.check_no_corosync_cluster(place)
    identity = os.urandom(authkey.IDENTITY)
    draft = ConfigDraft(host.config)
    amend.set_node(draft, host.id, "identity", authkey.public_half(identity).hex())
    try:
        load_config(draft.text, NodeSelector(id=host.id))
    except ConfigError as error:
        raise Failed(f"the restored configuration would be invalid: {error.lines[0]}", "nothing was changed") from None
    image = _tree(backup)
    was_running = service.running_pid(place) is not None

    def roll_back() -> None:
        if swap.pending or was_running:
            service.stop(place)
            if swap.restore() and was_running:
                service.start(place)

    done = guard.clean_up_if_killed(roll_back)
    try:
        service.stop(place)
        swap.move_old_files()
        with place.owner_rights():
            write_store(place, image, host.id)
        place.write(place.authkey, os.urandom(authkey.NEW_KEY))
        place.write(place.identity, identity)
        place.write(place.config, draft.text, 0o640)
        report(f"wrote {len(image.entries)} files and directories, the configuration and new keys")
        started = create.create_cluster(place, NewCluster(backup.cluster, host.name, {}, host.id), report)
    except BaseException:
        roll_back()
        done()
        report("everything was rolled back")
        raise
    if kept := swap.keep_new_files(f"before the cluster {backup.cluster} was restored"):
        report(f"old files quarantined; to list them, run clusterctl fs discarded {kept}")
    done()
    return started


def _tree(backup: Backup) -> StateImage:
    """Return the tree as it was, without outdated locks and tokens. Raises Failed if the files do not form a tree."""
    entries: dict[str, Entry] = {}
    for path, file in backup.files.items():
        if not any(f"{path}/".startswith(f"{outdated}/") for outdated in _OUTDATED):
            entries[path] = make_entry(
                path,
                DIRECTORY if file.directory else FILE,
                file.data,
                revision=file.revision,
                created=file.inode,
                mtime=file.mtime,
                writer=file.writer,
            )
    try:
        Tree(backup.revision, entries.values())
        limits = Limits(**backup.limits)
        limits.check()
    except (BadArgument, ValueError, TypeError) as error:
        raise Failed(f"the backup is damaged: {error}", "nothing was changed; use another backup") from None
    return StateImage(1, backup.revision, limits, entries)


def write_store(place: NodePaths, image: StateImage, me: NodeId) -> None:
    """Write a store with a history of its own, of which this node is the only holder.

    The tree is at log index 1, because a store that starts at index 0 could be rebuilt from its log alone.
    """
    ring = RingId(1, me, int.from_bytes(os.urandom(4), "big"))
    epoch = EpochRecord(
        ring_id=ring, parent=NO_RING, first_index=0, data_set=1, kind=EpochKind.MAJORITY, era=0, holders=(me,)
    )
    position = LogPosition(image.index, ring, os.urandom(32))
    root = place.state / "store"
    root.mkdir(mode=0o700, exist_ok=True)
    request = ReplaceStore(
        receipt=0,
        image=image,
        position=position,
        lineage=Lineage((epoch,), DataSet(1, {me: 1})),
        records=(),
        commit_index=image.index,
        quarantine=False,
        reason="",
        revisions=(0, 0),
        entries=0,
    )
    generations.build(root, 1, request, None, None).close()
    generations.activate(root, 1)
