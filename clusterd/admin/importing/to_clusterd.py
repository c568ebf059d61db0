"""Changes this host from corosync and pmxcfs to clusterd."""

from __future__ import annotations

import os
import socket
from dataclasses import replace
from pathlib import Path
from typing import Any

from cfs.limits import Limits
from cfs.tree.entries import StateImage
from clusterd import __version__
from clusterd.admin.backup import new_host
from clusterd.admin.importing import host_checks, old_config, old_device, pmxcfs_database, programs
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.host_steps import HostChangeover
from clusterd.admin.importing.pmxcfs_database import Version
from clusterd.admin.importing.programs import COROSYNC, LOCAL_MANAGER, PACEMAKER, PMXCFS
from clusterd.admin.processes import replaced_units, service
from clusterd.auth import audit
from clusterd.client import Client, Conflict, Failed, NoQuorum
from clusterd.config import authkey
from clusterd.jobs import certificate_renewal, renewal
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths
from transport.ids import NodeId

LEAST_DISK = 256 << 20
"""Free bytes that clusterd needs for its files, in addition to three times the size of pmxcfs's database."""


def check_host(paths: NodePaths, findings: Findings) -> None:
    """Run the import's checks that do not depend on the configuration, including a trial write of the store."""
    if (programs.is_running(PACEMAKER) or programs.is_running(PMXCFS)) and not replaced_units.is_wanted():
        text = f"{replaced_units.PROGRAM}, which Pacemaker and Proxmox VE need, is not installed on this host"
        findings.refuse(Conflict(text, f"run apt install {replaced_units.PROGRAM}"))
    host_checks.check_own_units(findings)
    for obstacle in service.find_obstacles(paths):
        findings.warn(obstacle)
    if reason := old_cluster.check_movable(paths):
        findings.refuse(Conflict(reason))
    for directory in (old_config.CONFIG.parent, paths.config.parent, Path(paths.socket).parent):
        host_checks.try_directory(findings, directory)
    database = pmxcfs_database.PATH
    size = database.stat().st_size if database.exists() else 0
    has_room = host_checks.try_directory(findings, paths.state, LEAST_DISK + 3 * size)
    if database.exists():
        with findings.attempt():
            image = _read_files(b"", findings)
            if has_room:
                with host_checks.scratch_directory(paths.state) as scratch:
                    new_host.write_store(replace(paths, state=scratch), image, 1)


class ToClusterd(HostChangeover):
    """The steps of an import."""

    target = "clusterd"
    _identity = b""  # this node's private key

    def has_files(self) -> bool:
        if service.running_pid(self.paths) is None:
            state = old_cluster.read_state(self.paths)
            return state is not None and state.revision > 0
        with Client(self.paths.socket, name="clusterctl") as client:
            return client.status()["store"]["revision"] > 0

    def has_stayed(self) -> bool:
        """Return True if a way back ended before this host gave up clusterd, and another node never began it.

        That node goes on with the same store, which needs this host's copy to become writable.
        """
        has_begun_undo = self._last is not None and self._last.target != self.target and not self._last.cleared
        return has_begun_undo and self.paths.config.exists() and self.is_late

    def describe(self) -> None:
        self._identity = self._identity or self._read_identity() or os.urandom(authkey.IDENTITY)
        self.lockstep.add_facts(
            identity=authkey.public_half(self._identity).hex(),
            host=socket.gethostname(),
            tree=pmxcfs_database.read_version(pmxcfs_database.PATH),
        )
        super().describe()

    def _read_identity(self) -> bytes | None:
        with self.paths.owner_rights():
            try:
                return authkey.read_identity(self.paths.identity) if self.paths.identity.exists() else None
            except authkey.KeyFileError as error:
                raise Failed(str(error), "fix the file or move it away") from None

    def commit_facts(self) -> None:
        if self._read_identity() is None:
            self.paths.write(self.paths.identity, self._identity)

    def check(self, findings: Findings) -> None:
        super().check(findings)
        if not self.interrupted:
            with findings.attempt():
                self._check_old_cluster()
        old_device.try_arbiter(self.paths, self.config, findings)

    def _check_old_cluster(self) -> None:
        if not programs.is_running(COROSYNC):
            raise Conflict("corosync is not running on this host", "start it first")
        quorate, members = old_config.read_members(self.config)
        nodes = self.config.transport.nodes
        if missing := [nodes[node].name for node in sorted(nodes.keys() - members)]:
            raise NoQuorum(f"not online: {', '.join(missing)}", "all nodes must take part; start them first")
        if not quorate:
            raise NoQuorum("the cluster is not quorate", "run corosync-quorumtool -s")

    def find_differences(self, findings: Findings) -> None:
        for node, version in sorted(self._collect("version").items()):
            if version != __version__:
                text = f"{self.config.name_of(node)} has clusterd {version}, this host has {__version__}"
                findings.refuse(Conflict(text, "install the same version on all nodes"))
        if others := self.find_other_configs():
            text = f"{old_config.CONFIG} differs between this host and {others}"
            findings.refuse(Conflict(text, "copy the file from one node to the others"))
        if not findings.problems:  # nodes without a name get that of their host, which two of them may share
            old_config.try_conversion(self.read_old_config(), self._collect("host"), named := Findings())
            for problem in named.problems:
                findings.refuse(Conflict(problem["text"], problem["fix"] or ""), problem["file"], problem["line"])

    def _collect(self, fact: str) -> dict[NodeId, Any]:
        """Return node id -> value of `fact`, for all nodes that have reported it, including this node."""
        facts = {node: one.facts for node, one in self.lockstep.reports.items()} | {self.config.me: self.lockstep.facts}
        return {node: found[fact] for node, found in facts.items() if found.get(fact) is not None}

    def prepare(self) -> None:
        paths, original = self.paths, old_config.CONFIG.read_bytes()
        text = old_config.convert(original, self._collect("identity"), self._collect("host"))
        if kept := old_cluster.quarantine_store(paths, "before this host's cluster was imported"):
            self.report(f"old files quarantined; to list them, run clusterctl fs discarded {kept}")
        if self.provides_files():
            image = _read_files(text, findings := Findings())
            if findings.problems:  # a program has written the file after the check
                raise Failed(findings.problems[0]["text"], f"go back, and then {findings.problems[0]['fix']}")
            with paths.owner_rights():
                new_host.write_store(paths, image, self.config.me)
            self.report(f"imported {len(image.entries)} files and directories of pmxcfs")
        old_config.keep_original()
        paths.write(paths.authkey, old_config.read_key(old_config.CONFIG))
        paths.write(paths.config, text, 0o640)
        self.report(f"wrote {paths.config} and the keys")

    def provides_files(self) -> bool:
        """Return True if this node has the newest pmxcfs files, which clusterd will then send to the other nodes."""
        if self.is_late:
            return False
        found = {node: Version(*tree) for node, tree in self._collect("tree").items()}
        return bool(found) and self.config.me == max(found, key=lambda node: (found[node], -node))

    def start_stack(self) -> None:
        self.free_ports()
        was_running = service.running_pid(self.paths) is not None
        if not was_running or not self._new.finished:  # an interrupted run may have started only the daemon
            started = service.start(self.paths)
            if not was_running:
                self.report(f"started clusterd, pid {started.pid}")
        programs.start_sockets(self.paths)

    def find_missing(self, quorate: bool) -> list[NodeId]:
        with Client(self.paths.socket, name="clusterctl") as client:
            status = client.status()
        if quorate and status["quorum"]["quorate"] and status["store"]["writable"]:
            self.report_quorum()
            return []
        missing = [node["id"] for node in status["nodes"] if not node["online"] and node["id"] in self.expected]
        return missing or ([self.config.me] if quorate else [])

    def start_managers(self) -> None:
        if self.config.device is not None and not self._new.finished:
            with Client(self.paths.socket, name="clusterctl") as client:
                self.report.warn(old_device.carry_over(client, self.config, self.report))
        if LOCAL_MANAGER.unit in self.managers:  # it reads the files in /etc/pve
            service.wait_for_companions(self.paths)
        super().start_managers()

    def finish(self) -> None:
        with Client(self.paths.socket, name="clusterctl") as client:
            name = client.status()["node"]["name"]
            renewal.make_node_directories(client, name)
            for reason in certificate_renewal.renew_certificates(client):
                self.report(f"created {reason}")
            if self.interrupted or self._last is None:
                audit.log(client, f"{name} was imported from corosync")
        service.wait_for_companions(self.paths)
        super().finish()


def _read_files(config: bytes, findings: Findings) -> StateImage:
    """Build the initial state of clusterd's store from pmxcfs's files and the new configuration. Raises Failed."""
    path, limits = pmxcfs_database.PATH, Limits()
    found, version = pmxcfs_database.read_entries(path, findings), pmxcfs_database.read_version(path)
    assert version is not None
    revision = max([version.version, *(entry.revision for entry in found)]) + 1
    size = sum(len(entry.data) for entry in found)
    if len(found) >= limits.entries or size + len(config) > limits.total_bytes:
        text = f"/etc/pve has {len(found)} entries with {size >> 20} MiB"
        text += f", but clusterd allows {limits.entries} with {limits.total_bytes >> 20} MiB"
        findings.refuse(Failed(text, "delete files that are no longer needed"))
    return StateImage(1, revision, entries=pmxcfs_database.replace_config(found, revision, config))
