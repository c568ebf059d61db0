"""Changes this host from clusterd back to corosync and pmxcfs."""

from __future__ import annotations

import sqlite3

from cfs.io.database import DatabaseDamaged
from clusterd.admin.importing import host_checks, old_config, old_device, pmxcfs_database, programs
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.host_steps import HostChangeover
from clusterd.admin.importing.programs import COROSYNC, PMXCFS, QDEVICE
from clusterd.admin.processes import service
from clusterd.admin.shared import this_node
from clusterd.client import Client, Conflict, Failed, NoQuorum
from clusterd.config import amend, device_section
from clusterd.config.draft import ConfigDraft
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths
from transport.ids import NodeId

_ROW = 512
"""Bytes in pmxcfs's database for an entry without its content, at most."""


def check_host(paths: NodePaths, findings: Findings) -> None:
    """Check that this host can undo the import. Only checks that do not depend on the configuration are run here."""
    database = pmxcfs_database.PATH
    for program in (COROSYNC, PMXCFS) if database.exists() else (COROSYNC,):
        if not programs.is_installed(program):
            findings.refuse(Conflict(f"{program.process} is not installed on this host", f"install {program.unit}"))
    for directory in (old_config.CONFIG.parent, paths.config.parent, paths.state):
        host_checks.try_directory(findings, directory)
    if this_node.cluster_config(paths) is None:  # the files have been given to pmxcfs
        return
    with findings.attempt():
        pmxcfs_database.read_version(database)
    with findings.attempt():
        sizes = _read_sizes(paths, findings)
        if database.exists():
            pmxcfs_database.check_fit(sizes, findings)
            host_checks.try_directory(findings, database.parent, 2 * sum(sizes.values()) + _ROW * len(sizes))


def _read_sizes(paths: NodePaths, findings: Findings) -> dict[str, int]:
    """Return the size in bytes of each entry in clusterd's tree, by path.

    Raises Failed if this node's store cannot be read.
    """
    hint = "run clusterctl start, then follow clusterctl status"
    if service.running_pid(paths) is not None:
        with Client(paths.socket, name="clusterctl") as client:
            store = client.status()["store"]
            if (state := store["state"]) in ("damaged", "disk_error"):
                raise Failed(f"this node's store cannot be read: its state is {state}", "follow clusterctl status")
            try:
                return {entry["path"]: entry["size"] for entry in client.ls(recursive=True)["entries"]}
            except (Failed, NoQuorum) as error:  # until other nodes return, which they may never do
                if store["revision"]:
                    findings.warn(f"the size of each file is not checked: {error.message}")
                return {}
    try:
        tree = old_cluster.read_state(paths)
    except (DatabaseDamaged, sqlite3.Error, ValueError) as error:
        raise Failed(f"this node's store cannot be read: {error}", hint) from None
    return {entry.path: len(entry.data) for entry in tree.ls(recursive=True)} if tree else {}


class ToCorosync(HostChangeover):
    """The steps that undo an import."""

    target = "corosync"
    _device_started = False

    def has_files(self) -> bool:
        return pmxcfs_database.PATH.exists()

    def check(self, findings: Findings) -> None:
        super().check(findings)
        text = self.read_old_config()
        if programs.is_installed(COROSYNC):
            with findings.attempt():
                old_config.try_with_corosync(text)
        with findings.attempt():
            old_config.check_logfile(text)
        self._check_quorum(findings)
        if this_node.cluster_config(self.paths) is None:
            return
        original = old_config.ORIGINAL.read_bytes()
        self._check_nodes(original, findings)
        if text != original:
            findings.warn(
                f"{old_config.CONFIG} gets the changes since the import; {old_config.ORIGINAL} has the old text"
            )
        for name in old_config.list_new_commands(self.config.text, original):
            findings.warn(f"the heuristic {name} is omitted, because corosync-qdevice would run it as root")
        for name in old_config.list_new_paths(self.config.text, original):
            findings.warn(f"the new value of {name} is omitted, because corosync would open that file as root")
        for name in old_config.list_new_rights(self.config.text, original):
            hint = f"if you have set it yourself, add it to {old_config.CONFIG} afterwards"
            findings.warn(f"the new value of {name} is omitted, because it could give others root permissions", hint)
        if device_section.has_device(ConfigDraft(text)) and service.running_pid(self.paths) is not None:
            with findings.attempt(), Client(self.paths.socket, name="clusterctl") as client:
                old_device.check_way_back(client, self.config, text)

    def _check_nodes(self, original: bytes, findings: Findings) -> None:
        """Refuse the undo if nodes have joined since the import, and warn if nodes were removed.

        New nodes have neither corosync's key nor its configuration. Removed nodes still have the key.
        """
        names = {node: self.config.name_of(node) for node in self.config.transport.nodes}
        imported = ConfigDraft(old_config.convert(original, {}, names)).sections("nodelist", "node")
        ids = {amend.last_value(one, "nodeid") for one in imported}
        for node in sorted(self.expected):
            if str(node) not in ids:
                name = names[node]
                findings.refuse(Conflict(f"{name} has joined since the import", f"run clusterctl leave on {name}"))
        if removed := sorted(ids - {*map(str, names)}):
            text = f"corosync's old key becomes valid again, and removed nodes have it: node {', '.join(removed)}"
            findings.warn(text, "first run corosync-keygen on one node, and copy the new key to the others")

    def _check_quorum(self, findings: Findings) -> None:
        """Warn if corosync will wait for the nodes that are switched off."""
        options = self.config.quorum
        votes = sum(options.votes[node] for node in self.expected)
        absent = [self.config.name_of(node) for node in sorted(options.votes.keys() - self.expected)]
        if absent and (options.waits_for_all or 2 * (votes + options.votes_of_device) <= options.configured_expected):
            text = f"corosync will not be quorate without {', '.join(absent)}, and this command will wait for that"
            findings.warn(text, f"while it waits, run corosync-quorumtool -e {votes} in another terminal")

    def find_differences(self, findings: Findings) -> None:
        """Refuse to undo the import if the nodes' configurations differ.

        If a node has already begun to switch, this is only a warning, because clusterd can no longer synchronize the
        configurations.
        """
        if not (others := self.find_other_configs()):
            return
        text = f"the configuration differs between this host and {others}"
        facts = [self.lockstep.facts, *(report.facts for report in self.lockstep.reports.values())]
        if any(one.get("begun") for one in facts):
            hint = f"if corosync does not start, copy the newest {old_config.CONFIG} to all nodes, and run this again"
            findings.warn(text, hint)
        else:
            findings.refuse(Conflict(text, "run clusterctl start on all nodes, and wait until they are online"))

    def prepare(self) -> None:
        """Do nothing, because `stop_clusterd` has already written the files for corosync and pmxcfs."""

    def start_stack(self) -> None:
        self.free_ports()
        programs.allow_start(COROSYNC, PMXCFS, QDEVICE)
        if pmxcfs_database.PATH.exists():
            programs.start(PMXCFS)
        if not programs.is_running(COROSYNC):
            programs.start(COROSYNC)
            self.report("started corosync")

    def find_missing(self, quorate: bool) -> list[NodeId]:
        is_quorate, members = old_config.read_members(self.config)
        if members and not self._device_started and self._needs_device():  # quorum may depend on its vote
            old_device.start_again()
            self._device_started = True
        if quorate and is_quorate:
            self.report_quorum()
            return []
        return sorted(self.expected - members - {self.config.me}) or ([self.config.me] if quorate else [])

    def _needs_device(self) -> bool:
        return not self._new.finished and bool(device_section.arbiter_keys(ConfigDraft(old_config.CONFIG.read_bytes())))

    def finish(self) -> None:
        if self._needs_device():
            self.report.warn(old_device.confirm_vote(self.report))
        # Another import may begin with a lower config_version. With a new key, old files are recognized nevertheless.
        with self.paths.owner_rights():
            self.paths.identity.unlink(missing_ok=True)
        super().finish()
