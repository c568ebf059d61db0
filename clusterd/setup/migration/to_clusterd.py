"""Changes this host from corosync and pmxcfs to clusterd."""

from __future__ import annotations

import hashlib
import os
import shutil

from cfs.tree.entries import StateImage
from cfs.tree.tree import Tree
from clusterd import __version__
from clusterd.client import Client, Conflict, Failed, NoQuorum
from clusterd.config import authkey
from clusterd.config.version import with_version
from clusterd.setup import audit, certificate_renewal, create
from clusterd.setup.backup import new_host
from clusterd.setup.migration import old_config, pacemaker, pmxcfs_database, programs
from clusterd.setup.migration.host_steps import HostChangeover, check_programs
from clusterd.setup.migration.pmxcfs_database import Version
from clusterd.setup.migration.programs import COROSYNC, LOCAL_MANAGER, PACEMAKER, PMXCFS
from clusterd.setup.processes import replaced_units, service
from clusterd.state import old_cluster
from transport.ids import NodeId
from transport.io.files import write_durably

LEAST_DISK = 256 << 20
"""Free bytes that clusterd needs for its files, in addition to three times the size of pmxcfs's database."""


class ToClusterd(HostChangeover):
    """The steps of an import."""

    target = "clusterd"

    def has_files(self) -> bool:
        if service.running_pid(self.place) is None:
            state = old_cluster.read_state(self.place)
            return state is not None and state.revision > 0
        with Client(self.place.socket, name="clusterctl") as client:
            return client.status()["store"]["revision"] > 0

    def describe(self) -> None:
        place = self.place
        with place.owner_rights():
            if not place.identity.exists():
                place.write(place.identity, os.urandom(authkey.IDENTITY))
            identity = authkey.public_half(authkey.read_identity(place.identity)).hex()
        self.lockstep.add_facts(
            identity=identity,
            version=__version__,
            config=hashlib.sha256(with_version(self._read_old_config(), 0)).hexdigest(),
            tree=pmxcfs_database.read_version(pmxcfs_database.PATH),
        )

    def _read_old_config(self) -> bytes:
        """Return corosync's configuration. clusterd-compat overwrites its file as soon as clusterd runs."""
        if self.is_cleared():
            return old_config.ORIGINAL.read_bytes()
        current = create.cluster_config(self.place)
        if current is None:
            return old_config.CONFIG.read_bytes()
        return old_config.convert_back(current.text, old_config.ORIGINAL.read_bytes())  # as `stop_clusterd` will

    def check(self) -> None:
        if not self.interrupted:
            self._check_old_cluster()
        check_programs()
        if programs.is_running(PACEMAKER) and (version := pacemaker.read_version()) < pacemaker.OLDEST:
            raise Conflict(f"Pacemaker {version[0]}.{version[1]} is too old", "update it first")
        if (programs.is_running(PACEMAKER) or programs.is_running(PMXCFS)) and not replaced_units.is_wanted():
            text = f"{replaced_units.PROGRAM}, which Pacemaker and Proxmox VE need, is not installed on this host"
            raise Conflict(text, f"run apt install {replaced_units.PROGRAM}")
        database = pmxcfs_database.PATH
        size = database.stat().st_size if database.exists() else 0
        free = shutil.disk_usage(self.place.state.parent).free
        if free < LEAST_DISK + 3 * size:
            needed = (LEAST_DISK + 3 * size) >> 20
            raise Failed(f"{self.place.state.parent} has {free >> 20} MiB of free space, but {needed} MiB are needed")

    def _check_old_cluster(self) -> None:
        if not programs.is_running(COROSYNC):
            raise Conflict("corosync is not running on this host", "start it first")
        quorate, members = old_config.read_members()
        nodes = self.config.transport.nodes
        if missing := [nodes[node].name for node in sorted(nodes.keys() - members)]:
            raise NoQuorum(f"not online: {', '.join(missing)}", "all nodes must take part; start them first")
        if not quorate:
            raise NoQuorum("the cluster is not quorate", "run corosync-quorumtool -s")

    def compare(self) -> None:
        for node, report in sorted(self.lockstep.reports.items()):
            name = self.config.name_of(node)
            if report.facts["version"] != __version__:
                text = f"{name} has clusterd {report.facts['version']}, this host has {__version__}"
                raise Conflict(text, "nothing was changed; install the same version on all nodes")
            if report.facts["config"] != self.lockstep.facts["config"]:
                text = f"{old_config.CONFIG} differs between {name} and this host"
                raise Conflict(text, "nothing was changed; copy the file from one node to the others")
        super().compare()

    def prepare(self) -> None:
        place = self.place
        identities = {node: report.facts["identity"] for node, report in self.lockstep.reports.items()}
        identities[self.config.me] = self.lockstep.facts["identity"]
        original = old_config.CONFIG.read_bytes()
        text = old_config.convert(original, identities)
        if kept := old_cluster.quarantine_store(place, "before this host's cluster was imported"):
            self.report(f"old files quarantined; to list them, run clusterctl fs discarded {kept}")
        if self.provides_files():
            image = _read_files(text)
            with place.owner_rights():
                new_host.write_store(place, image, self.config.me)
            self.report(f"imported {len(image.entries)} files and directories of pmxcfs")
        write_durably(old_config.ORIGINAL, original, 0o644)
        place.write(place.authkey, authkey.read_authkey(old_config.AUTHKEY))
        place.write(place.config, text, 0o640)
        self.report(f"wrote {place.config} and the keys")

    def provides_files(self) -> bool:
        """Return True if this node has the newest files of pmxcfs. clusterd sends them to the other nodes."""
        if self.is_late:
            return False
        trees = {node: report.facts["tree"] for node, report in self.lockstep.reports.items()}
        trees[self.config.me] = self.lockstep.facts["tree"]
        found: dict[NodeId, Version] = {node: Version(*tree) for node, tree in trees.items() if tree is not None}
        return bool(found) and self.config.me == max(found, key=lambda node: (found[node], -node))

    def start_stack(self) -> None:
        self.free_ports()
        if service.running_pid(self.place) is None:
            self.report(f"started clusterd, pid {service.start(self.place).pid}")
        programs.start_sockets(self.place)

    def find_missing(self, quorate: bool) -> list[NodeId]:
        with Client(self.place.socket, name="clusterctl") as client:
            status = client.status()
        if quorate and status["quorum"]["quorate"] and status["store"]["writable"]:
            self.report_quorum()
            return []
        missing = [node["id"] for node in status["nodes"] if not node["online"] and node["id"] in self.expected]
        return missing or ([self.config.me] if quorate else [])

    def start_managers(self) -> None:
        if LOCAL_MANAGER.unit in self.managers:  # it reads the files in /etc/pve
            service.wait_for_companions(self.place)
        super().start_managers()

    def finish(self) -> None:
        name = self.config.name_of(self.config.me)
        with Client(self.place.socket, name="clusterctl") as client:
            create.make_node_directories(client, name)
            for reason in certificate_renewal.renew_certificates(client):
                self.report(f"created {reason}")
            if self.interrupted or self._last is None:
                audit.log(client, f"{name} was imported from corosync")
        service.wait_for_companions(self.place)
        super().finish()


def _read_files(config: bytes) -> StateImage:
    """Return the state of a store with the files of pmxcfs and the new configuration. Raises Failed."""
    path = pmxcfs_database.PATH
    version = pmxcfs_database.read_version(path)
    assert version is not None
    revision = version.version + 1
    entries = pmxcfs_database.replace_config(pmxcfs_database.read_entries(path), revision, config)
    try:
        Tree(revision, entries.values())
    except ValueError as error:
        raise Failed(f"the files of pmxcfs cannot be imported: {error}") from None
    return StateImage(1, revision, entries=entries)
