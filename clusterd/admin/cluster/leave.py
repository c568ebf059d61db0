"""Makes this host leave its cluster and become standalone.

The other nodes remove it first (node/remove.py). The progress is stored in the file `leaving` in the state directory
until all steps are complete. Running an interrupted `leave` again resumes it.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from clusterd.admin.access import authority_clients, certificate
from clusterd.admin.cluster.join_belongings import read_belongings
from clusterd.admin.importing import progress
from clusterd.admin.node import remove
from clusterd.admin.processes import service
from clusterd.admin.shared import resume, this_node
from clusterd.admin.shared.report import Changes, Recorder, Report
from clusterd.auth import audit
from clusterd.client import (
    Client,
    ClientError,
    ConfigRefused,
    Conflict,
    Failed,
    LimitExceeded,
    NoDaemon,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
)
from clusterd.config import amend, authkey
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig
from clusterd.config.version import increment_version
from clusterd.host import disk_probe
from clusterd.host.waiting import Deadline
from clusterd.jobs import certificate_renewal, ssh_keys
from clusterd.paths import (
    JOIN_PASSWORD,
    JOIN_TOKENS,
    JOINING_FOLDER,
    LEAVING_FOLDER,
    OLD_JOIN_FAILURES,
    WEB_FOLDER,
    closing_paths,
)
from clusterd.state import last_config, old_cluster
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first, suggest_waking
from quorum.device.credentials import PATH as DEVICE_CREDENTIALS
from transport.core import SilentLog
from transport.errors import WireError
from transport.io import spare_files

_ALONE_HINT = "add --alone to leave without the others, then run clusterctl node remove on another node"
"""The hint for a node that cannot leave because it has no quorum."""
_CANNOT_ASK = "this node's daemon is not responding, so it cannot ask the other nodes to remove this node"
_LEAVING = "leaving"
_REMOVAL_TIMEOUT = 10.0
"""Seconds to wait for this node's daemon to report that the node has been removed."""


@dataclass(slots=True)
class LeaveProgress:
    """The stored progress of `leave` on this host.

    cluster: the name of the cluster that this host is leaving.
    node:    this node's public key, as hex digits.
    agreed:  True once the other nodes have agreed to the removal, or if their agreement is not required.
    """

    paths: NodePaths
    cluster: str
    node: str
    agreed: bool = False

    @classmethod
    def load(cls, paths: NodePaths, found: ClusterConfig) -> LeaveProgress | None:
        """Return the stored progress of an interrupted `leave`, or None. Raises OSError.

        found: this host's current configuration. Stored progress that belongs to a different cluster is ignored.
        """
        with paths.owner_rights():
            path = paths.state / _LEAVING
            raw = spare_files.read_intact(path, spare_files.is_json) or spare_files.read_file(path)
        if raw is None:
            return None
        try:
            fields = json.loads(raw)
            leaving = cls(paths, str(fields["cluster"]), str(fields["node"]), bool(fields["agreed"]))
        except (ValueError, TypeError, KeyError):
            leaving = cls(paths, found.cluster_name, _key(found))
        return leaving if found.standalone or leaving.node == _key(found) else None

    def save(self) -> None:
        fields = {"cluster": self.cluster, "node": self.node, "agreed": self.agreed}
        with self.paths.owner_rights():
            spare_files.write_both(self.paths.state / _LEAVING, json.dumps(fields).encode())

    def delete(self) -> None:
        with self.paths.owner_rights():
            spare_files.remove_both(self.paths.state / _LEAVING)


def _key(config: ClusterConfig) -> str:
    return config.transport.nodes[config.me].identity.hex()


def find_membership(paths: NodePaths) -> ClusterConfig | None:
    """Return the configuration of the cluster that this host is in or is still leaving, or None.

    If corosync.conf was deleted to separate the host manually, the daemon's last configuration is used.
    """
    found = this_node.read_own_config(paths)
    if found is None:
        with contextlib.suppress(WireError, ConfigError), paths.owner_rights():
            found = last_config.read(paths.state, SilentLog())
    return None if found is None or (found.standalone and LeaveProgress.load(paths, found) is None) else found


class Left(Changes):
    """The result of leaving a cluster. cluster: its name, or None if this host has no configuration."""

    cluster: str | None


class Departure(NamedTuple):
    """The result of `leave_cluster`, with the names of this node and of the nodes that stay in the cluster."""

    result: Left
    name: str = ""
    others: tuple[str, ...] = ()


def leave_cluster(
    paths: NodePaths, *, alone: bool, force: bool, confirm: Callable[[str], None], dry_run: bool, report: Report
) -> Departure:
    """Remove this host from its cluster and make it standalone. It keeps its files, but its cluster keys are deleted.

    alone:   leave without involving the other nodes, which must remove this node later.
    force:   leave even if guests are configured on this node.
    confirm: called with a question after all checks. It must raise a ClientError unless the answer is yes.
    Raises Conflict if this node has guests.
    Raises NoQuorum if the other nodes cannot agree to the removal.
    May also raise Denied or NoDaemon.
    """
    paths.check_permission()
    if paths.state.is_dir():
        disk_probe.time_writes(paths.state, 1)
    if not dry_run:
        resume.lock_host_files(paths)
    found = find_membership(paths)
    if found is None:
        return Departure(_describe_standalone(paths, dry_run))
    begun, recorder = LeaveProgress.load(paths, found), Recorder(report)
    name, cluster = found.name_of(found.me), begun.cluster if begun else found.cluster_name
    if not (begun and begun.agreed):
        _check_may_leave(paths, found, force, alone or begun is not None, recorder)
    result: Left = {"cluster": cluster, "dry_run": dry_run, "warnings": recorder.warnings, "changed": []}
    if dry_run:
        return Departure({**result, "changed": [f"{name} would leave cluster {cluster}"]}, name)
    confirm(f"Remove {name} from cluster {cluster}?")
    _become_standalone(paths, alone, recorder)
    others = tuple(node.name for node in found.transport.nodes.values() if node.id != found.me)
    return Departure({**result, "changed": [f"{name} left cluster {cluster}"], "steps": recorder.steps}, name, others)


def _describe_standalone(paths: NodePaths, dry_run: bool) -> Left:
    """Return the result of `leave` for a host that is not in a cluster.

    Raises Conflict if a daemon is running although the configuration file does not exist.
    """
    standalone = this_node.standalone_config(paths)
    if standalone is None and service.running_pid(paths) is not None:
        text = f"{paths.config} does not exist, but a daemon is running"
        raise Conflict(text, "specify the daemon's files with --config and --state")
    cluster = None if standalone is None else standalone.cluster_name
    return {"cluster": cluster, "dry_run": dry_run, "changed": [], "steps": [], "warnings": []}


def _check_may_leave(paths: NodePaths, config: ClusterConfig, force: bool, alone: bool, report: Report) -> None:
    """Check that this node can leave now. Warn about clients that will need the cluster's new CA afterwards.

    alone: if True, neither a running daemon nor quorum is required. This applies when leaving without the other nodes'
           consent, and when resuming an interrupted leave that they may already have approved.
    """
    name = config.name_of(config.me)
    try:
        with Client(paths.socket, name="clusterctl") as client:
            status = client.status()
            if not status["cluster"]["removed"]:  # a removed node may always leave
                if not status["quorum"]["quorate"] and not alone:
                    raise NoQuorum(
                        f"the cluster cannot be changed from here: {status['quorum']['reason']}", _ALONE_HINT
                    )
                waking = "" if alone else suggest_waking(status["nodes"])
                if waking and not any(node["votes"] for node in status["nodes"] if not node["local"]):
                    raise Conflict(f"{name} is the last node with a vote, so it cannot leave", waking)
                if len(config.transport.nodes) > 1:  # the only node leaves no guest behind
                    _check_guests(client, name, force, alone)
                elif not (force or alone) and (protected := read_belongings(paths, [name]).protected):
                    commands = join_first([f"`clusterctl ha remove {number}`" for number in protected])
                    raise Conflict("leaving would kill this node's HA guests", f"run {commands}")
            if not alone and len(config.transport.nodes) > 1 and client.quorum()["quorate"]:
                for sentence in authority_clients.find_affected(client, name):
                    report.warn(sentence)
    except NoDaemon as error:
        if not alone:
            start = "clusterctl stop && clusterctl start" if error.reason == "silent" else "clusterctl start"
            hint = f"run `{start}`; or add --alone, then run `clusterctl node remove` on another node"
            raise NoDaemon(_CANNOT_ASK, hint) from error


def _check_guests(client: Client, name: str, force: bool, alone: bool) -> None:
    """Raise Conflict if this node has guests. If `alone` is True, skip the check when the tree is unreadable.

    The tree can be unreadable without quorum, because the node cannot know whether its last writes were committed.
    """
    try:
        remove.check_guests(name, remove.find_leftovers(client, name), force)
    except Failed:
        if not alone:
            raise


def _become_standalone(paths: NodePaths, alone: bool, report: Report) -> None:
    """Run the remaining steps of `leave_cluster`. Raises Conflict if this host is not in a cluster."""
    found = find_membership(paths)
    if found is None:
        raise Conflict("this host is not in a cluster")
    name, before = found.name_of(found.me), LeaveProgress.load(paths, found)
    leaving = before or LeaveProgress(paths, found.cluster_name, _key(found))
    if not found.standalone:
        if len(found.transport.nodes) > 1 and not alone and not leaving.agreed:
            _agree(leaving, name, before is not None, report)
        leaving.agreed = True
        leaving.save()
        service.stop(paths)
        if not paths.config.exists():
            paths.make_directories()
        paths.write(paths.config, found.text, 0o640)  # it may be outdated, and the next step deletes the last one
        _stand_alone(paths, found.me)
        report("deleted the cluster's keys and removed all other nodes from corosync.conf")
    service.start(paths)
    with Client(paths.socket, name="clusterctl") as client:
        this_node.wait_until_writable(client, this_node.WRITABLE_TIMEOUT)
        _forget_secrets(client)
        certificate.remove_others(client, name)
        service.wait_for_companions(paths)
        certificate_renewal.renew_certificates(client, replace=True)
        ssh_keys.forget_removed_nodes(client)
        audit.log(client, f"{name} left the cluster {leaving.cluster}")
    leaving.delete()
    report("the files of this host are writable again")


def finish_leaving(paths: NodePaths, report: Report) -> None:
    """Complete an interrupted `leave` of a standalone host, before it creates or joins a cluster."""
    found = this_node.standalone_config(paths)
    if found is not None and LeaveProgress.load(paths, found) is not None:
        _become_standalone(paths, False, report)


def _agree(leaving: LeaveProgress, name: str, again: bool, report: Report) -> None:
    """Ask the other nodes to remove this node, unless they have already done so.

    again: True if this is a retry, and the earlier request may have succeeded.
    """
    paths = leaving.paths
    try:
        if again:
            service.start(paths)
        with Client(paths.socket, name="clusterctl") as client:
            if _removed(client, _REMOVAL_TIMEOUT if again else 0.0):
                return
            me = next(node for node in client.nodes()["nodes"] if node["local"])
            leaving.save()
            _store_author(client, name, me["id"])
            try:
                remove.remove_from_nodelist(client, me, report)
            except (ConfigRefused, Conflict, Failed):  # nothing was changed
                with contextlib.suppress(ClientError):
                    client.remove(f"{LEAVING_FOLDER}/{name}")
                leaving.delete()
                raise
            _wait_until_removed(client)
    except NoDaemon as error:
        hint = "run clusterctl start, or add --alone and remove this node on another member"
        raise NoDaemon(_CANNOT_ASK, hint) from error
    except OutcomeUnknown:
        if again:
            raise
        _agree(leaving, name, True, report)  # the daemon exited; once restarted, it learns whether it was removed
    except NoQuorum as error:
        leaving.delete()
        raise NoQuorum(f"the cluster cannot be changed from here: {error.message}", _ALONE_HINT) from None


def _removed(client: Client, timeout: float) -> bool:
    """Return True if this node has been removed.

    timeout: seconds to wait for a daemon that has just started, because it must first contact the other nodes.
    """
    deadline = Deadline(timeout)
    while True:
        status = client.status()
        if status["cluster"]["removed"]:
            return True
        if status["quorum"]["quorate"] or not deadline.sleep(0.05):
            return False


def _store_author(client: Client, name: str, node: int) -> None:
    """Store the name of the user who is removing this node.

    The other nodes write the name to the cluster log (clusterd/server/admission/admission.py).
    """
    author = {"node": node, "by": audit.describe_user()}
    with contextlib.suppress(LimitExceeded):  # a full tree must not prevent leaving
        client.mkdir(LEAVING_FOLDER, parents=True)
        client.put(f"{LEAVING_FOLDER}/{name}", json.dumps(author).encode() + b"\n")


def _wait_until_removed(client: Client) -> None:
    """Wait until the daemon exits or reports the removal. Raises Failed if neither happens in time."""
    deadline = Deadline(_REMOVAL_TIMEOUT)
    while deadline.left:
        try:
            if client.status()["cluster"]["removed"]:
                return
        except ClientError:
            return
        deadline.sleep()
    raise Failed("the other nodes have not agreed; nothing was changed on this host", "run clusterctl status")


def _forget_secrets(client: Client) -> None:
    """Delete the former cluster's passwords and tokens from this host, because that cluster's users know them.

    The key with which that cluster authenticates to its arbiter is deleted too. Otherwise, a new cluster of the same
    name could use the key to replace the former cluster's key on the arbiter.
    The host's sleep or maintenance ends too, or it would accept no guest.
    """
    secrets = JOIN_PASSWORD, JOIN_TOKENS, WEB_FOLDER, DEVICE_CREDENTIALS
    closing = closing_paths(client.status()["node"]["name"])
    for path in (*secrets, *closing, OLD_JOIN_FAILURES, JOINING_FOLDER, LEAVING_FOLDER):
        with contextlib.suppress(NotFound):
            client.remove(path, recursive=True)


def _stand_alone(paths: NodePaths, node: int) -> None:
    """Create new keys, and a nodelist that contains only this host.

    The configuration is written last. If this step is interrupted, the host therefore still appears to be in the
    cluster, and `leave` can be run again.
    """
    paths.write(paths.authkey, os.urandom(authkey.NEW_KEY))
    identity = os.urandom(authkey.IDENTITY)
    old_cluster.remove_state_files(paths)
    with paths.owner_rights():
        spare_files.remove_both(paths.state / progress.NAME)  # an import cannot be undone by a host alone
        text = paths.config.read_bytes()
    draft = ConfigDraft(text, str(paths.config))
    amend.make_standalone(draft, node)
    amend.set_node(draft, node, "identity", authkey.public_half(identity).hex())
    paths.write(paths.identity, identity)
    paths.write(paths.config, increment_version(draft.text), 0o640)
