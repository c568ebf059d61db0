"""Creates a cluster on this host: its files, its daemon and its certificates.

corosync.conf is written last and atomically. Until then, no cluster exists, and a new attempt starts from the
beginning. Afterwards the cluster exists, and each remaining step can be repeated.
"""

from __future__ import annotations

import contextlib
import os

from clusterd.admin.cluster import create_config, join_belongings
from clusterd.admin.cluster.create_config import NewCluster
from clusterd.admin.processes import service
from clusterd.admin.processes.service import Started
from clusterd.admin.shared.report import ReportStep
from clusterd.admin.shared.this_node import (
    WRITABLE_TIMEOUT,
    check_no_corosync_cluster,
    cluster_config,
    standalone_config,
    wait_until_writable,
)
from clusterd.auth import audit, password, totp
from clusterd.client import Client, Conflict, Failed, NotFound
from clusterd.config import authkey
from clusterd.config.schema import ClusterConfig
from clusterd.jobs import certificate_renewal, renewal
from clusterd.paths import ADMIN_SALT, JOIN_PASSWORD, WEB_FOLDER
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first, plural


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
        text = create_config.create_config(new, public, version)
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


def _report_leftovers(paths: NodePaths, node: str, report: ReportStep) -> None:
    """Report guests of other nodes whose configurations this host has kept from a former cluster."""
    if others := join_belongings.read_belongings(paths, {node}).others:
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
