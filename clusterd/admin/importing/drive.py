"""Prepares this host's changeover between corosync and clusterd, and runs it together with the other nodes.

All checks are in `prepare` and `Changeover.compare`, which a dry run also uses. A real run changes nothing until all
nodes have passed both.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Collection
from dataclasses import dataclass

from clusterd.admin.importing import channel, host_checks, old_config, progress, to_clusterd, to_corosync
from clusterd.admin.importing.channel import Channel
from clusterd.admin.importing.findings import Findings, describe
from clusterd.admin.importing.host_steps import HostChangeover
from clusterd.admin.importing.key_agreement import KeyAgreement
from clusterd.admin.importing.lockstep import NO_KEY, RUN, Lockstep, Stack
from clusterd.admin.shared import this_node
from clusterd.admin.shared.report import Report
from clusterd.client import Conflict, Failed, OutcomeUnknown, Timeout, UsageError
from clusterd.config import authkey
from clusterd.config.schema import ClusterConfig
from clusterd.host.waiting import Deadline, wait_until
from clusterd.state.node_paths import NodePaths
from transport.ids import NodeId
from transport.io.files import write_durably

CLUSTERD: Stack = "clusterd"
COROSYNC: Stack = "corosync"
_POLL = 0.05
"""Seconds between two looks at the state that this node is waiting for."""
_REPORT_DELAY = 3.0
"""Seconds to wait at one stage before the user is told why."""
_DEADLINE = 900.0
"""Seconds to wait at one stage. Pacemaker and the resource managers may take minutes to stop."""
_TOGETHER = "nothing was changed; run the command on all nodes at the same time"
_QUOTED = 300
"""Characters of a problem that a dry run sends to the other nodes."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """The names of the nodes that this node is waiting for, grouped by reason.

    absent:    nodes on which the command is not running, or only as a dry run.
    opposed:   nodes that are switching to the other stack.
    other_key: nodes whose reports are signed with a different key.
    silent:    nodes that may have failed after this host began to switch.
    quorum:    True if all nodes are present, but the cluster is not quorate yet.
    """

    nodes: tuple[str, ...]
    absent: tuple[str, ...]
    opposed: tuple[str, ...]
    other_key: tuple[str, ...]
    silent: tuple[str, ...]
    quorum: bool


def prepare(
    paths: NodePaths,
    target: Stack,
    without: Collection[str],
    findings: Findings,
    reporter: Report,
    can_ask: bool = False,
) -> tuple[HostChangeover, Channel] | None:
    """Check that this host meets all requirements of the changeover, without changing anything.

    Return the changeover and the channel to the other nodes, or None if a problem prevents creating them. All problems
    are added to `findings`.

    without: the names of nodes that are switched off.
    can_ask: True if an operator is present to compare a fingerprint. A missing cluster key is then not a problem,
             because `agree_on_key` creates one later.
    Raises Conflict if there is no cluster to switch. Raises UsageError if `without` names this node or an unknown one.
    """
    present, last = _read_state(paths, target)
    cleared = last is not None and last.target == target and last.cleared
    source = old_config.CONFIG if present is None else old_config.ORIGINAL
    if not source.exists():
        hint = "copy it from another node" if present else "to create a cluster, run clusterctl create NAME"
        raise Conflict(f"corosync's configuration is missing: {source} does not exist", hint)
    config, secret = present, None
    if present is None:
        config = old_config.try_conversion(source.read_bytes(), {}, findings)
        if target == COROSYNC:  # the conversions are those of the import
            findings.conversions, findings.warnings = [], []
    is_new = target == CLUSTERD and present is None and (last is None or last.finished)
    with findings.attempt():
        if is_new and (can_ask or (config is not None and len(config.votes) == 1)) and old_config.needs_new_key(source):
            secret = NO_KEY
            findings.warn(f"the cluster has no key, so the import will create {old_config.AUTHKEY} on all nodes")
        else:
            secret = old_config.read_key(source)
    if not cleared:
        host_checks.check_programs(findings)
        (to_clusterd if target == CLUSTERD else to_corosync).check_host(paths, findings)
    if config is None:
        return None
    absent = _find_absent(config, without)
    if absent and target == CLUSTERD and not cleared:
        raise Conflict("all nodes must take part in the import", "start the missing ones, or go back with --undo")
    addresses = channel.find_addresses(config)
    own = addresses.pop(config.me)
    peers = {node: list(found.values()) for node, found in addresses.items() if node not in absent}
    lockstep = Lockstep(config.me, peers, secret or NO_KEY, target, os.urandom(RUN // 2).hex())
    kind = to_clusterd.ToClusterd if target == CLUSTERD else to_corosync.ToCorosync
    with findings.attempt():
        changeover = kind(paths, lockstep, config, own, absent, reporter)
        if not cleared:
            changeover.check(findings)
        changeover.describe()
        reports = Channel(config, peers)
        return None if secret is None else (changeover, reports)
    return None


def _read_state(paths: NodePaths, target: Stack) -> tuple[ClusterConfig | None, progress.Progress | None]:
    """Return clusterd's configuration and the stored progress of the last changeover. Either may be None.

    Raises Conflict if this host cannot switch to the target stack.
    """
    progress.check_not_undone(paths)
    last, present = progress.read(paths), this_node.cluster_config(paths)
    if present is not None and (last is None or (last.finished and last.target == COROSYNC)):
        text = f"this host is in the cluster {present.cluster_name}, but was not imported"
        raise Conflict(text, "nothing was changed; remove this node before its cluster goes back to corosync")
    with paths.owner_rights():
        # After this host's first report, the other nodes may have begun. They need this one to go back.
        has_reported = paths.identity.exists() and not paths.config.exists()
    if last is None and target == COROSYNC and not has_reported:
        raise Conflict("this host's cluster was not imported", "nothing was changed")
    return present, last


def _find_absent(config: ClusterConfig, without: Collection[str]) -> set[NodeId]:
    names = {node.name: node.id for node in config.transport.nodes.values()}
    if unknown := sorted(set(without) - names.keys()):
        raise UsageError(f"there is no node {unknown[0]}; the nodes are {', '.join(names)}")
    if config.name_of(config.me) in without:
        raise UsageError(f"{config.name_of(config.me)} is this node")
    return {names[name] for name in without}


def rehearse(changeover: HostChangeover, reports: Channel, findings: Findings, seconds: float) -> list[str]:
    """Compare this node with the others in a dry run. Return the names of the nodes that did not take part.

    A dry run never reports a stage as completed, so it cannot cause another node to begin the changeover. Problems are
    added to `findings`.

    seconds: how long to wait for the other nodes. Ctrl-C ends the wait.
    """
    lockstep = changeover.lockstep
    lockstep.add_facts(
        dry_run=True, problem="".join(describe(one, with_fix=False) for one in findings.problems[:1])[:_QUOTED]
    )
    others = changeover.expected - {lockstep.me}
    with reports.exchange_reports(lockstep), contextlib.suppress(KeyboardInterrupt):
        wait_until(lambda: not others - lockstep.reports.keys() - reports.other_key, seconds, _POLL)
    name = changeover.config.name_of
    for node in sorted(reports.other_key - lockstep.reports.keys()):
        differs = Conflict(f"{name(node)} has a different key from this host", "copy one node's key to the others")
        findings.refuse(differs if lockstep.has_key else _refuse_new_key(changeover, node))
    for node, report in sorted(lockstep.reports.items()):
        if report.facts.get("problem"):
            findings.refuse(Failed(f"on {name(node)}: {report.facts['problem']}", "see the command's output there"))
    lockstep.reports = {node: one for node, one in lockstep.reports.items() if one.target == lockstep.target}
    changeover.find_differences(findings)
    return [name(node) for node in sorted(others - lockstep.reports.keys())]


def agree_on_key(
    changeover: HostChangeover, reports: Channel, announce: Callable[[list[str]], None], compare: Callable[[str], None]
) -> None:
    """Agree with the other nodes on a new key for a cluster that has none. Raises ClientError and OSError.

    announce: receives the names of the nodes that have not answered after a few seconds.
    compare:  receives the fingerprint, and raises ClientError unless the operator confirms that all nodes show it.
    """
    lockstep, name = changeover.lockstep, changeover.config.name_of
    others, known = changeover.expected - {lockstep.me}, None
    silence, deadline = Deadline(_REPORT_DELAY), Deadline(_DEADLINE)
    agreement = KeyAgreement(lockstep.me, others, os.urandom(authkey.IDENTITY), os.urandom(authkey.NEW_KEY))
    with reports.exchange_reports(lockstep, agreement):
        while missing := agreement.missing():
            if with_key := reports.other_key.intersection(missing):
                raise _refuse_new_key(changeover, min(with_key))
            names = [name(node) for node in missing]
            if not deadline.left:
                raise Timeout(f"gave up after waiting {_DEADLINE / 60:.0f} minutes for {', '.join(names)}", _TOGETHER)
            if missing != known and not silence.left:
                announce(names)
                known = missing
            deadline.sleep(_POLL)
        key, fingerprint = agreement.result()
        if others:
            compare(fingerprint)
    write_durably(old_config.AUTHKEY, key)
    lockstep.set_secret(key)
    changeover.report(f"created {old_config.AUTHKEY}")


def _refuse_new_key(changeover: HostChangeover, node: NodeId) -> Conflict:
    """Return the error to raise if another node has a cluster key but this host does not."""
    address = next(iter(changeover.config.transport.nodes[node].addresses.values()))
    copy = old_config.describe_copy(old_config.AUTHKEY, f"[{address}]" if ":" in address else address)
    text = f"{changeover.config.name_of(node)} has {old_config.AUTHKEY}, but this host does not"
    return Conflict(text, f"{copy}; or end the command there, delete that file, and run the command on all nodes")


def run(changeover: HostChangeover, reports: Channel, announce: Callable[[Waiting], None]) -> None:
    """Run the changeover to completion. Raises ClientError and OSError.

    announce: called when a stage takes more than a few seconds, and whenever the reason for waiting changes.
    """
    lockstep, name = changeover.lockstep, changeover.config.name_of
    stage, known = lockstep.stage, None
    silence, deadline = Deadline(_REPORT_DELAY), Deadline(_DEADLINE)
    assert lockstep.has_key
    changeover.commit_facts()
    with reports.exchange_reports(lockstep):
        for missing in changeover.run():
            deadline.sleep(_POLL)
            if lockstep.stage != stage:
                stage, known = lockstep.stage, None
                silence, deadline = Deadline(_REPORT_DELAY), Deadline(_DEADLINE)
            running = {node for node, report in lockstep.reports.items() if not report.facts.get("dry_run")}
            running -= reports.find_silent(_REPORT_DELAY)
            absent = tuple(name(node) for node in missing if node != lockstep.me and node not in running)
            waiting = Waiting(
                tuple(map(name, missing)),
                absent,
                tuple(name(node) for node in lockstep.opposed() if node in running),
                tuple(name(node) for node in missing if node in reports.other_key and node not in running),
                absent if absent and changeover.begun else (),
                missing == [lockstep.me],
            )
            if waiting != known and not silence.left:
                announce(waiting)
                known = waiting
            if not deadline.left:
                awaited = "quorum" if waiting.quorum else ", ".join(waiting.nodes) or "Pacemaker"
                text = f"gave up after waiting {_DEADLINE / 60:.0f} minutes for {awaited}"
                if changeover.begun:
                    raise OutcomeUnknown(text, progress.describe_incomplete(lockstep.target))
                raise Timeout(text, _TOGETHER)
