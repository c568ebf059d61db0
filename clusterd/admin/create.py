"""Creates a cluster on this host: its files, its daemon and its certificates.

corosync.conf is written last and atomically. Until then, no cluster exists, and a new attempt starts from the
beginning. Afterwards the cluster exists, and each remaining step can be repeated.
"""

from __future__ import annotations

import contextlib
import os
import re

from clusterd.admin import belongings, names, new_config
from clusterd.admin.importing import old_config, programs
from clusterd.admin.new_config import NewCluster
from clusterd.admin.processes import service
from clusterd.admin.processes.service import Started
from clusterd.admin.report import ReportStep
from clusterd.auth import audit, password, totp
from clusterd.client import Client, Conflict, Failed, NoQuorum, NotFound, UsageError
from clusterd.config import authkey
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig
from clusterd.host.waiting import Deadline
from clusterd.jobs import certificate_renewal, renewal
from clusterd.paths import ADMIN_SALT, JOIN_PASSWORD, WEB_FOLDER
from clusterd.state import old_cluster
from clusterd.state.config_files import read_config
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first, plural, printable

WRITABLE_TIMEOUT = 15.0
"""Seconds within which the only node of a new cluster must accept writes."""


def read_own_config(paths: NodePaths) -> ClusterConfig | None:
    """Return this host's configuration as its daemon reads it, or None if there is none.

    Raises Conflict if the configuration is invalid.
    """
    try:
        if not paths.config.exists():
            return None
        return read_config(paths.config, paths.state, None, rights=paths.owner_rights())
    except ConfigError as error:
        text = f"this host's configuration is invalid: {error.lines[0]}"
        raise Conflict(text, "fix the file or move it away") from None


def host_name() -> str:
    """Return this host's name up to the first dot, which is also its node name."""
    return os.uname().nodename.partition(".")[0]


def new_node_name() -> str:
    """Return the name that this host gets as a new node. Raises UsageError if no node may have it."""
    name = host_name()
    try:
        return names.node_name(name)
    except ValueError as error:
        better = re.sub("[^A-Za-z0-9]+", "-", name)[: names.MAX_NODE_NAME].strip("-") or "node1"
        hint = f"rename it first, for example with `hostnamectl set-hostname {better}`, and also in /etc/hosts"
        raise UsageError(f"this host is named {printable(name)}, but {error}", hint) from None


def node_names(paths: NodePaths) -> set[str]:
    """Return this host's name and its node name. The host's own files may be stored under either one.

    Raises Conflict if the configuration is invalid.
    """
    found = read_own_config(paths)
    return {host_name()} if found is None else {host_name(), found.name_of(found.me)}


def create_cluster(paths: NodePaths, new: NewCluster, report: ReportStep) -> Started:
    """Create the cluster, or finish creating it if an earlier attempt was interrupted.

    report: called for each step that had to be carried out. Steps that were already complete are not reported.
    Raises Conflict if this host is already in another cluster. May also raise Denied, Failed or OSError.
    """
    found, alone = find_same_cluster(paths, new.cluster), standalone_config(paths)
    was_running = found is not None and service.running_pid(paths) is not None
    if found is None:
        check_no_corosync_cluster(paths)
        paths.make_directories()
        if alone is not None:
            service.stop(paths)
        elif kept := old_cluster.quarantine_store(paths, f"before the cluster {new.cluster} was created"):
            report(f"old files quarantined; to list them, run clusterctl fs discarded {kept}")
        _create_keys(paths)
        with paths.owner_rights():
            public = authkey.public_half(authkey.read_identity(paths.identity))
        version = 1 if alone is None else alone.config_version + 1
        text = new_config.create_config(new, public, version)
        paths.write(paths.config, text, 0o640)
        report(f"wrote {paths.config}, the cluster key and this node's private key")
    started = service.start(paths)
    if not was_running:
        log = "" if started.systemd else f", log: {paths.state}/clusterd.log"
        report(f"started clusterd, pid {started.pid}{log}")
    with Client(paths.socket, name="clusterctl") as client:
        wait_until_writable(client, WRITABLE_TIMEOUT)
        service.wait_for_companions(paths)
        if not was_running:
            report("the cluster is quorate and writable")
        if alone is not None:
            report("the cluster now contains this host's files")
            _report_leftovers(paths, new.node, report)
        renewal.make_node_directories(client, new.node)
        for reason in certificate_renewal.renew_certificates(client, replace=alone is not None):
            report(f"created {reason}")
        if new.password and set_password(client, new.password):
            report("set the password for adding nodes")
        if found is None:
            audit.log(client, f"cluster {new.cluster} created on {new.node}")
    return started


def check_no_corosync_cluster(paths: NodePaths) -> None:
    """Raise Conflict if this host is in a running corosync cluster, or runs Pacemaker on corosync.

    Starting clusterd would take over corosync's ports or stop corosync. Debian's package starts corosync as a single
    node on loopback by default, which does not count as a cluster.
    """
    if not paths.is_default or not programs.is_running(programs.COROSYNC):
        return
    hint = "run `clusterctl import` to move its cluster, or stop it first: systemctl stop"
    if programs.is_running(programs.PACEMAKER):
        raise Conflict("Pacemaker is running on corosync on this host", f"{hint} pacemaker corosync")
    if not old_config.is_package_default():
        raise Conflict("this host is in a running cluster of corosync", f"{hint} corosync")


def _report_leftovers(paths: NodePaths, node: str, report: ReportStep) -> None:
    """Report guests of other nodes whose configurations this host has kept from a former cluster."""
    if others := belongings.read_belongings(paths, {node}).others:
        text = f"these include guests from a former cluster: {join_first(others)}"
        report(f"{text}; to remove a node's files, run clusterctl fs rm -r nodes/NODE")


def set_password(client: Client, new: str) -> bool:
    """Set the password for adding nodes. Return False if that password was already set.

    An existing second factor (TOTP) is kept. The new ADMIN_SALT keeps the sessions that this ends from becoming valid
    again if the password is removed.
    """
    present, revision = b"", 0
    with contextlib.suppress(NotFound):
        found = client.cat(JOIN_PASSWORD)
        present, revision = found["data"], found["revision"]
        if password.was_checked(present) and password.matches(new, totp.password_part(present)):
            return False
    data = totp.keep_factor(present, password.password_file(new))
    client.transaction(
        [
            {"op": "mkdir", "path": WEB_FOLDER, "parents": True},
            {"op": "put", "path": JOIN_PASSWORD, "data": data, "revision": revision},
            {"op": "put", "path": ADMIN_SALT, "data": os.urandom(16).hex().encode()},
        ]
    )
    return True


def find_same_cluster(paths: NodePaths, name: str) -> ClusterConfig | None:
    """Return the configuration if this host is in the cluster with this name, or None if it is not in a cluster.

    Raises Conflict if the host is in another cluster.
    """
    found = cluster_config(paths)
    if found is None or found.cluster_name == name:
        return found
    count = len(found.transport.nodes)
    text = f"this host is already in a cluster: {found.cluster_name}, with {plural(count, 'node')}"
    raise Conflict(text, "run clusterctl leave first")


def standalone_config(paths: NodePaths) -> ClusterConfig | None:
    """Return this host's configuration if the host is standalone, otherwise None.

    A cluster created on a standalone host keeps the host's files and node id.
    """
    found = read_own_config(paths)
    return found if found is not None and found.standalone else None


def cluster_config(paths: NodePaths) -> ClusterConfig | None:
    """Return this host's configuration, or None if the host is not in a cluster.

    Raises Conflict if the configuration is invalid.
    """
    found = read_own_config(paths)
    return None if found is None or found.standalone else found


def _create_keys(paths: NodePaths) -> None:
    """Create the cluster key and this node's private key. Raises Failed if an existing key file is invalid.

    Existing files are kept, because an administrator may have put them there.
    """
    made = (
        (paths.authkey, authkey.read_authkey, authkey.NEW_KEY),
        (paths.identity, authkey.read_identity, authkey.IDENTITY),
    )
    with paths.owner_rights():
        for path, read, size in made:
            if not path.exists():
                paths.write(path, os.urandom(size))
            try:
                read(path)
            except authkey.KeyFileError as error:
                raise Failed(str(error), "fix the file or move it away") from None


def wait_until_writable(client: Client, seconds: float) -> None:
    """Wait until this node accepts writes. Raises NoQuorum with the reason if this takes too long."""
    deadline = Deadline(seconds)
    while not (status := client.status())["store"]["writable"]:
        if not deadline.sleep():
            raise NoQuorum(f"the cluster is still read-only: {status['store']['reason'] or 'not quorate'}")
