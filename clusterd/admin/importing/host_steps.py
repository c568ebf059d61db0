"""Implements the steps that an import and its undo share, mainly stopping and starting the resource managers."""

from __future__ import annotations

import contextlib
import socket
import time
from abc import abstractmethod
from collections.abc import Collection, Mapping
from dataclasses import replace

from clusterd import __version__
from clusterd.admin.importing import channel, old_config, pacemaker, pmxcfs_database, programs, progress
from clusterd.admin.importing.changeover import Changeover
from clusterd.admin.importing.findings import Findings, describe
from clusterd.admin.importing.lockstep import Lockstep
from clusterd.admin.importing.programs import CLUSTER_MANAGER, COROSYNC, LOCAL_MANAGER, PACEMAKER, PMXCFS, QDEVICE
from clusterd.admin.importing.progress import Progress
from clusterd.admin.processes import service
from clusterd.admin.shared import this_node
from clusterd.admin.shared.addresses import resolve_address
from clusterd.admin.shared.report import Report
from clusterd.client import Conflict, Failed
from clusterd.config.schema import ClusterConfig
from clusterd.host import resolver
from clusterd.state import last_config, old_cluster
from clusterd.state.node_paths import NodePaths
from transport.ids import LinkId, NodeId
from transport.io import spare_files

_MANAGERS = {one.unit: one for one in (PACEMAKER, LOCAL_MANAGER, CLUSTER_MANAGER)}


class HostChangeover(Changeover):
    """Switches this host between corosync and clusterd. Each subclass adds the steps for one direction.

    config:  the cluster's configuration. The addresses are the same in both stacks.
    own:     this host's IP address on each link.
    without: the nodes that are switched off and do not take part.
    report:  called for each completed step.
    """

    def __init__(
        self,
        paths: NodePaths,
        lockstep: Lockstep,
        config: ClusterConfig,
        own: Mapping[LinkId, str],
        without: Collection[NodeId],
        report: Report,
    ) -> None:
        super().__init__(lockstep)
        self.paths = paths
        self.config = config
        self.report = report
        self.expected = config.transport.nodes.keys() - set(without)
        self._own = own
        self._held = contextlib.ExitStack()
        self.gap: tuple[float, float] | None = None
        """When this host's old stack stopped, and when it was quorate again; None if this run has not changed it."""
        self._last = progress.read(paths)
        running = tuple(unit for unit, program in _MANAGERS.items() if programs.is_running(program))
        if self._last is None or (self._last.finished and self._last.target != self.target):
            kept = pacemaker.in_maintenance() if PACEMAKER.unit in running else True
            self._new = Progress(self.target, managers=running, maintenance=kept)
        elif self._last.finished:
            self._new = self._last
        else:
            managers = tuple(dict.fromkeys((*self._last.managers, *running)))
            self._new = replace(self._last, target=self.target, cleared=self.is_cleared(), managers=managers)
        lockstep.add_facts(
            maintenance=self._new.maintenance,
            serves=self.is_cleared() and self.has_files(),
            pacemaker=PACEMAKER.unit in self._new.managers,
        )

    @property
    def managers(self) -> tuple[str, ...]:
        """The units of the programs that manage resources on this host."""
        return self._new.managers

    @property
    def begun(self) -> bool:
        """True if this host's changeover has started but not finished."""
        last = progress.read(self.paths)
        return last is not None and not last.finished

    @property
    def interrupted(self) -> bool:
        """True if an earlier changeover of this host, in either direction, is not finished."""
        return self._last is not None and not self._last.finished

    @property
    def is_late(self) -> bool:
        """True if another node already serves the cluster's files on the new stack, so this host's are stale."""
        return any(report.facts["serves"] for report in self.lockstep.reports.values())

    @abstractmethod
    def has_files(self) -> bool:
        """Return True if the new stack has the cluster's files on this host."""

    def is_cleared(self) -> bool:
        return self._last is not None and self._last.target == self.target and self._last.cleared

    def read_old_config(self) -> bytes:
        """Return the corosync configuration that will be on disk after `stop_clusterd` has run.

        While clusterd is running, corosync's file cannot simply be read, because clusterd-compat overwrites it.
        """
        current = this_node.cluster_config(self.paths)
        if current is None:
            return old_config.CONFIG.read_bytes()
        original = old_config.ORIGINAL.read_bytes()
        if self.target == "clusterd" and self.is_cleared():
            return original
        return old_config.convert_back(current.text, original)

    def describe(self) -> None:
        digest = old_config.digest_of(self.read_old_config())
        self.lockstep.add_facts(version=__version__, config=digest, begun=self.interrupted or self.is_cleared())

    def commit_facts(self) -> None:
        """Save the values that `describe` generated, such as this node's key, before other nodes rely on them.

        A dry run skips this step.
        """

    def check(self, findings: Findings) -> None:
        """Run the checks that depend on the cluster's configuration, and add the results to `findings`."""
        text = self.read_old_config()
        self._check_addresses(text, findings)
        with findings.attempt():
            daemon = service.running_pid(self.paths)
            stacks = [*programs.find_processes(COROSYNC.process), *([daemon] if daemon else [])]
            channel.try_ports(self.config, self._own, stacks)
        if programs.is_running(PACEMAKER):
            with findings.attempt():
                self._check_node_attributes(text, findings)

    def _check_addresses(self, text: bytes, findings: Findings) -> None:
        config = self.config
        file = str(old_config.CONFIG) if this_node.cluster_config(self.paths) is None else None  # else it differs
        for node in config.transport.nodes.values():
            for name in node.addresses.values():
                if resolve_address(name, config.ip_version) is None:
                    error = Failed(f"{name}, an address of {node.name}, does not resolve", "add it to /etc/hosts")
                    findings.refuse(error, file, old_config.find_line(text, name) if file else None)
        missing = {link: ip for link, ip in self._own.items() if not resolver.is_local(ip)}
        for link, ip in missing.items():
            line = old_config.find_line(text, config.transport.nodes[config.me].addresses[link]) if file else None
            sentence, hint = f"this host does not have {ip}, its address on link {link}", "bring that interface up"
            if len(missing) == len(self._own):
                findings.refuse(Failed(sentence, hint), file, line)
            else:
                findings.warn(f"{sentence}; the link stays down", hint, file, line)

    def _check_node_attributes(self, text: bytes, findings: Findings) -> None:
        """Refuse to change the id of a node that has attributes in Pacemaker, because they would be lost."""
        ids = zip(self.config.transport.nodes, old_config.list_corosync_ids(text), strict=False)
        changing = {node: old if self.target == "clusterd" else node for node, old in ids if node != old}
        attributes = pacemaker.list_node_attributes() if changing else {}
        for node, present in changing.items():
            if names := ", ".join(attributes.get(str(present), ())):
                name = self.config.name_of(node)
                sentence = f"{name} gets another id, so Pacemaker would forget its attributes: {names}"
                hint = "in maintenance mode, delete them with crm_attribute; set them again after the change"
                findings.refuse(Conflict(sentence, hint))

    @abstractmethod
    def find_differences(self, findings: Findings) -> None:
        """Compare this node with the other nodes' reports, and add the differences to `findings`."""

    def find_other_configs(self) -> str:
        """Return the comma-separated names of the nodes whose corosync configuration differs from this host's."""
        own, reports = self.lockstep.facts["config"], sorted(self.lockstep.reports.items())
        return ", ".join(self.config.name_of(node) for node, one in reports if one.facts.get("config", own) != own)

    def compare(self) -> None:
        """Compare the nodes' reports, and determine whether Pacemaker was in maintenance mode before the changeover."""
        findings = Findings()
        self.find_differences(findings)
        findings.raise_problems(socket.gethostname())
        for warning in findings.warnings:
            self.report.warn(describe(warning))
        reports = self.lockstep.reports.values()
        kept = all(report.facts["maintenance"] for report in reports) and self._new.maintenance
        unmanaged = sum(not report.facts.get("pacemaker", True) for report in reports)
        self._new = replace(self._new, maintenance=kept, unmanaged=unmanaged)

    def begin(self) -> None:
        progress.write(self.paths, self._new)

    def release_resources(self) -> None:
        if programs.is_running(PACEMAKER):
            pacemaker.begin_maintenance()
            programs.stop(PACEMAKER)
            self.report("stopped Pacemaker in maintenance mode; its resources keep running")
        if programs.stop(LOCAL_MANAGER):
            self.report("stopped the local resource manager; guests keep running")

    def stop_managers(self) -> None:
        if programs.stop(CLUSTER_MANAGER):
            self.report("stopped the cluster resource manager")

    def stop_stacks(self) -> None:
        now = time.monotonic()
        self.gap = now, now
        self.stop_clusterd()
        if programs.stop(PMXCFS):
            self.report("stopped pmxcfs")
        for program in (QDEVICE, COROSYNC):
            if programs.stop(program):
                self.report(f"stopped {program.process}")
        programs.forbid_start(COROSYNC, PMXCFS, *([QDEVICE] if self.config.device else []))
        self._held = channel.hold_ports(self.config, self._own)  # so neither stack can start until `free_ports`

    def free_ports(self) -> None:
        self._held.close()

    def stop_clusterd(self) -> None:
        """Stop clusterd, and convert its configuration back for corosync.

        If clusterd's files are newer than those of pmxcfs, they are written to the pmxcfs database. clusterd's
        configuration is deleted last, so this step can be interrupted at any point and repeated.
        """
        paths = self.paths
        was_running = service.running_pid(paths) is not None
        programs.stop_sockets(paths)
        service.stop(paths, for_good=True)
        if was_running:
            self.report("stopped clusterd")
        current = this_node.cluster_config(paths)
        if current is not None:
            self._hand_back(current)
        with paths.owner_rights():
            if not paths.config.exists():  # `recover` would restore it from this copy, and start clusterd
                spare_files.remove_both(paths.state / last_config.NAME)

    def _hand_back(self, current: ClusterConfig) -> None:
        paths = self.paths
        config = old_config.convert_back(current.text, old_config.ORIGINAL.read_bytes())
        state = old_cluster.read_state(paths)
        old = pmxcfs_database.read_version(pmxcfs_database.PATH)
        if state is not None and old is not None and state.revision > old.version and not self.is_late:
            entries = pmxcfs_database.replace_config(state.ls(recursive=True), state.revision, config)
            pmxcfs_database.write_entries(pmxcfs_database.PATH, state.revision, entries.values())
            self.report(f"gave {len(entries)} files and directories to pmxcfs")
        old_config.write(config)
        with paths.owner_rights():
            paths.config.unlink()

    def report_quorum(self) -> None:
        """Report that the cluster is quorate again, if this run has changed the stack."""
        if self.gap is not None:
            self.gap = self.gap[0], time.monotonic()
            self.report(f"the cluster is quorate again after {self.gap[1] - self.gap[0]:.1f} s")

    def clear(self) -> None:
        self._new = replace(self._new, cleared=True)
        progress.write(self.paths, self._new)

    def start_managers(self) -> None:
        for unit in self._new.managers:
            if not programs.is_running(_MANAGERS[unit]):
                programs.start(_MANAGERS[unit])
                self.report(f"started {unit}")

    def resume_management(self) -> bool:
        if PACEMAKER.unit not in self._new.managers or self._new.finished:
            return True
        if not pacemaker.is_complete(len(self.expected) - self._new.unmanaged):
            return False
        if not self._new.maintenance and pacemaker.in_maintenance():
            pacemaker.end_maintenance()
            self.report("Pacemaker manages the resources again")
        return True

    def finish(self) -> None:
        if not self._new.finished:
            self._new = replace(self._new, finished=True)
            progress.write(self.paths, self._new)
