"""Removes another node from the cluster, or makes this host leave it and become standalone.

All nodes agree on the new nodelist. From then on, the keys of the removed node are invalid. The progress of `leave` is
stored in the file `leaving` in the state directory until all steps are complete. Running an interrupted `leave` again
resumes it.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from clusterd.admin import audit, create, own_certificate
from clusterd.admin.config_edit import (
    change_config,
    change_votes,
    check_node_change,
    configured_votes,
    device_on_standby,
)
from clusterd.admin.importing import progress
from clusterd.admin.processes import service
from clusterd.admin.processes.service import ReportStep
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
    UsageError,
)
from clusterd.config import amend, authkey
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig
from clusterd.config.version import increment_version
from clusterd.host.waiting import Deadline
from clusterd.jobs import arbiter_key, certificate_renewal, ssh_keys
from clusterd.paths import JOIN_PASSWORD, JOIN_TOKENS, JOINING_FOLDER, LEAVING_FOLDER, OLD_JOIN_FAILURES, WEB_FOLDER
from clusterd.state import last_config, old_cluster
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first
from quorum.device.credentials import PATH as DEVICE_CREDENTIALS
from transport.core import SilentLog
from transport.errors import WireError
from transport.io import spare_files

if TYPE_CHECKING:
    from clusterd.control.responses import status as responses

JOB_FILES = ("jobs.cfg", "replication.cfg", "ha/resources.cfg", "ha/groups.cfg", "ha/rules.cfg")
"""Files in the tree in which other programs refer to nodes by name."""
ALONE_HINT = "add --alone to leave without the others, then run clusterctl delnode on another node"
"""The hint for a node that cannot leave because it has no quorum."""
_LEAVING = "leaving"
_REMOVAL_TIMEOUT = 10.0
"""Seconds to wait for this node's daemon to report that the node has been removed."""


@dataclass(frozen=True, slots=True)
class Leftovers:
    """The data in the tree that belongs to a node.

    guests: ids of the guests configured on the node.
    jobs:   the path of each of the JOB_FILES that refers to the node -> the names of its entries that do.
    files:  paths of the files in the node's directory.
    """

    guests: tuple[int, ...]
    jobs: Mapping[str, tuple[str, ...]]
    files: tuple[str, ...]

    def describe_jobs(self) -> str:
        """Return the files and their entries, such as `replication.cfg (100-0, 101-0)`."""
        return ", ".join(f"{path} ({join_first(names)})" if names else path for path, names in self.jobs.items())


def find_node(client: Client, wanted: str) -> responses.Node:
    """Return the node with this name, id or address. Raises NotFound, or UsageError if several nodes match."""
    nodes = client.nodes()["nodes"]
    found = [node for node in nodes if wanted in (node["name"], str(node["id"]), *node["addresses"])]
    if not found:
        names = ", ".join(node["name"] for node in nodes)
        raise NotFound(f"there is no node {wanted}; the nodes are {names}")
    if len(found) > 1:  # a node's name may be another node's id
        names = " or ".join(f"{node['name']} (id {node['id']})" for node in found)
        raise UsageError(f"{wanted} is ambiguous: it can mean {names}", "use the node's address")
    return found[0]


def find_leftovers(client: Client, name: str) -> Leftovers:
    """Return the data that would remain in the tree after a node's removal."""
    ids = json.loads(client.special(".vmlist")["text"]).get("ids", {})
    guests = tuple(sorted(int(number) for number, guest in ids.items() if guest["node"] == name))
    files = client.files(list(JOB_FILES))["files"]
    naming = {file["path"]: _find_entries(file["data"].decode(errors="replace"), name) for file in files}
    jobs = {path: tuple(filter(None, names)) for path, names in naming.items() if names}
    own: tuple[str, ...] = ()
    with contextlib.suppress(NotFound):
        entries = client.ls(f"nodes/{name}", recursive=True)["entries"]
        own = tuple(entry["path"] for entry in entries if entry["type"] != "dir")
    return Leftovers(guests, jobs, own)


def _find_entries(text: str, node: str) -> list[str]:
    """Return the name of each section `KIND: NAME` that refers to a node; "" for a part without such a name."""
    parts = [part for part in re.split(r"\n(?=\S)", text) if node in part.replace(",", " ").split()]
    return [found[1] if (found := re.match(r"\w+: *(\S+)", part)) else "" for part in parts]


def remove_node(
    client: Client,
    wanted: str,
    *,
    leave: bool,
    force: bool,
    confirm: Callable[[responses.Node], bool],
    report: ReportStep,
    warn: ReportStep,
) -> tuple[responses.Node, Leftovers]:
    """Remove a node, and replace all certificates whose private keys the node has. Return the node and its remaining
    data.

    leave:   remove the node even if it is online.
    force:   remove the node even if guests are configured on it.
    confirm: called after all checks; if it returns False, nothing is changed.
    report:  called with a sentence for each completed step.
    warn:    called with a sentence for each secret that could not be replaced.
    Raises UsageError, NotFound, NoQuorum, Conflict, and the errors of the removal itself.
    """
    node = find_node(client, wanted)
    name = node["name"]
    if node["local"]:
        raise UsageError(f"{name} is this node, which cannot remove itself", "run clusterctl leave")
    quorum = client.quorum()
    if not quorum["quorate"]:
        hint = "nothing was changed; if the missing nodes are lost for good, run clusterctl recover"
        raise NoQuorum(f"the cluster cannot be changed from here: {quorum['reason']}", hint)
    if node["online"] and not leave:
        raise Conflict(f"{name} is online", f"switch it off first, or run clusterctl delnode {name} --leave")
    left = find_leftovers(client, name)
    check_guests(name, left, force)
    if configured_votes(client, node["id"]) <= 1:  # otherwise its votes are reduced first, one at a time
        check_node_change(client, partial(amend.remove_node, node=node["id"]))
    if confirm(node):
        remove_from_nodelist(client, node, report)
        _replace_secrets(client, name, report, warn)
    return node, left


def _replace_secrets(client: Client, name: str, report: ReportStep, warn: ReportStep) -> None:
    """Revoke what a removed node knows. A step that fails does not hold up the others."""

    @contextlib.contextmanager
    def step() -> Iterator[None]:
        try:
            yield
        except ClientError as error:  # the removal itself is complete
            warn(f"not all keys that {name} had could be replaced; clusterd will retry: {error.message}")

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
    """Raise Conflict if guests are configured on the node, unless `force` is True. Their files would be left without a
    node."""
    if left.guests and not force:
        hint = "move them to other nodes first, or add --force to leave their files behind"
        raise Conflict(f"{name} has guests: {join_first(left.guests)}", hint)


def remove_from_nodelist(client: Client, node: responses.Node, report: ReportStep) -> None:
    """Remove a node from the nodelist. Raises NoQuorum, ConfigRefused, Conflict and OutcomeUnknown."""
    ident, before = node["id"], configured_votes(client, node["id"])
    try:
        change_votes(client, ident, min(before, 1))
        with device_on_standby(client):
            change_config(client, partial(amend.remove_node, node=ident))
    except (ConfigRefused, Conflict, Failed):  # the node stays, so restore its votes
        with contextlib.suppress(ClientError):
            change_votes(client, ident, before)
        raise
    report(f"removed {node['name']}; its keys are no longer valid, and the cluster key is being replaced")


@dataclass(slots=True)
class LeaveProgress:
    """The stored progress of `leave` on this host.

    cluster: name of the cluster that this host is leaving.
    node:    public half of this host's node key, as hex digits.
    agreed:  True once the other nodes have agreed, or if their agreement is not required.
    """

    place: NodePaths
    cluster: str
    node: str
    agreed: bool = False

    @classmethod
    def load(cls, place: NodePaths, found: ClusterConfig) -> LeaveProgress | None:
        """Return the progress of an interrupted `leave`, or None. Raises OSError.

        found: the current configuration. The progress of leaving a different cluster is ignored.
        """
        with place.owner_rights():
            path = place.state / _LEAVING
            raw = spare_files.read_intact(path, spare_files.is_json) or spare_files.read_file(path)
        if raw is None:
            return None
        try:
            fields = json.loads(raw)
            leaving = cls(place, str(fields["cluster"]), str(fields["node"]), bool(fields["agreed"]))
        except (ValueError, TypeError, KeyError):
            leaving = cls(place, found.cluster_name, _key(found))
        return leaving if found.standalone or leaving.node == _key(found) else None

    def save(self) -> None:
        fields = {"cluster": self.cluster, "node": self.node, "agreed": self.agreed}
        with self.place.owner_rights():
            spare_files.write_both(self.place.state / _LEAVING, json.dumps(fields).encode())

    def delete(self) -> None:
        with self.place.owner_rights():
            spare_files.remove_both(self.place.state / _LEAVING)


def _key(config: ClusterConfig) -> str:
    return config.transport.nodes[config.me].identity.hex()


def find_membership(place: NodePaths) -> ClusterConfig | None:
    """Return the configuration of the cluster that this host is in or is still leaving, or None.

    If corosync.conf was deleted to separate the host manually, the daemon's last configuration is used.
    """
    found = create.read_own_config(place)
    if found is None:
        with contextlib.suppress(WireError, ConfigError), place.owner_rights():
            found = last_config.read(place.state, SilentLog())
    return None if found is None or (found.standalone and LeaveProgress.load(place, found) is None) else found


def leave_cluster(place: NodePaths, alone: bool, report: ReportStep) -> str:
    """Make this host standalone, and return the name of the cluster it was in.

    The host keeps its files, but its cluster keys are deleted.

    alone: leave without involving the other nodes, which must remove this node later.
    Raises Conflict if the host is not in a cluster, and NoQuorum if the other nodes cannot agree.
    """
    found = find_membership(place)
    if found is None:
        raise Conflict("this host is not in a cluster")
    name, before = found.name_of(found.me), LeaveProgress.load(place, found)
    leaving = before or LeaveProgress(place, found.cluster_name, _key(found))
    if not found.standalone:
        if len(found.transport.nodes) > 1 and not alone and not leaving.agreed:
            _agree(leaving, name, before is not None, report)
        leaving.agreed = True
        leaving.save()
        service.stop(place)
        if not place.config.exists():
            place.make_directories()
            place.write(place.config, found.text, 0o640)
        _stand_alone(place, found.me)
        report("deleted the cluster's keys and removed all other nodes from corosync.conf")
    service.start(place)
    with Client(place.socket, name="clusterctl") as client:
        create.wait_until_writable(client, create.WRITABLE_TIMEOUT)
        _forget_secrets(client)
        own_certificate.remove_others(client, name)
        service.wait_for_companions(place)
        certificate_renewal.renew_certificates(client, replace=True)
        ssh_keys.forget_removed_nodes(client)
        audit.log(client, f"{name} left the cluster {leaving.cluster}")
    leaving.delete()
    report("the files of this host are writable again")
    return leaving.cluster


def finish_leaving(place: NodePaths, report: ReportStep) -> None:
    """Complete an interrupted `leave` of a standalone host, before it creates or joins a cluster."""
    found = create.standalone_config(place)
    if found is not None and LeaveProgress.load(place, found) is not None:
        leave_cluster(place, False, report)


def _agree(leaving: LeaveProgress, name: str, again: bool, report: ReportStep) -> None:
    """Ask the other nodes to remove this one, unless they have already done so.

    again: True if an earlier call may have succeeded.
    """
    place = leaving.place
    try:
        if again:
            service.start(place)
        with Client(place.socket, name="clusterctl") as client:
            if _removed(client, _REMOVAL_TIMEOUT if again else 0.0):
                return
            me = next(node for node in client.nodes()["nodes"] if node["local"])
            leaving.save()
            _store_author(client, name, me["id"])
            try:
                remove_from_nodelist(client, me, report)
            except (ConfigRefused, Conflict, Failed):  # nothing was changed
                with contextlib.suppress(ClientError):
                    client.remove(f"{LEAVING_FOLDER}/{name}")
                leaving.delete()
                raise
            _wait_until_removed(client)
    except NoDaemon as error:
        text = "this node's daemon does not respond, so it cannot ask the other nodes to remove this node"
        raise NoDaemon(text, "run clusterctl start, or add --alone and remove this node on another member") from error
    except OutcomeUnknown:
        if again:
            raise
        _agree(leaving, name, True, report)  # the daemon exited; once restarted, it learns whether it was removed
    except NoQuorum as error:
        leaving.delete()
        raise NoQuorum(f"the cluster cannot be changed from here: {error.message}", ALONE_HINT) from None


def _removed(client: Client, patience: float) -> bool:
    """Return True if this node has been removed.

    patience: seconds to wait for a daemon that has just started, because it must first contact the other nodes.
    """
    deadline = Deadline(patience)
    while True:
        status = client.status()
        if status["cluster"].get("removed"):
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
            if client.status()["cluster"].get("removed"):
                return
        except ClientError:
            return
        deadline.sleep()
    raise Failed("the other nodes have not agreed; nothing was changed on this host", "run clusterctl status")


def _forget_secrets(client: Client) -> None:
    """Delete the former cluster's passwords and tokens, because its other users know them.

    Its key for the arbiter is deleted too. A new cluster with the same name could otherwise replace that key.
    """
    secrets = JOIN_PASSWORD, JOIN_TOKENS, WEB_FOLDER, DEVICE_CREDENTIALS
    for path in (*secrets, OLD_JOIN_FAILURES, JOINING_FOLDER, LEAVING_FOLDER):
        with contextlib.suppress(NotFound):
            client.remove(path, recursive=True)


def _stand_alone(place: NodePaths, node: int) -> None:
    """Create new keys, and a nodelist that contains only this host.

    The configuration is written last. After an interruption, the next call still finds a cluster to leave.
    """
    place.write(place.authkey, os.urandom(authkey.NEW_KEY))
    identity = os.urandom(authkey.IDENTITY)
    old_cluster.remove_state_files(place)
    with place.owner_rights():
        spare_files.remove_both(place.state / progress.NAME)  # an import cannot be undone by a host alone
        text = place.config.read_bytes()
    draft = ConfigDraft(text, str(place.config))
    amend.make_standalone(draft, node)
    amend.set_node(draft, node, "identity", authkey.public_half(identity).hex())
    place.write(place.identity, identity)
    place.write(place.config, increment_version(draft.text), 0o640)
