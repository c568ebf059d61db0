"""Moves this host's cluster from corosync and pmxcfs to clusterd, or back. All nodes run this workflow at once."""

from __future__ import annotations

import socket
from collections.abc import Collection
from typing import NotRequired, Protocol

from clusterd.admin.arbiter import allow
from clusterd.admin.importing import drive, progress
from clusterd.admin.importing.channel import Channel
from clusterd.admin.importing.findings import Conversion, Findings, describe
from clusterd.admin.importing.host_steps import HostChangeover
from clusterd.admin.importing.lockstep import Stack
from clusterd.admin.processes import storages
from clusterd.admin.shared import resume
from clusterd.admin.shared.report import Changes, Outcome, Recorder, Report
from clusterd.state.node_paths import NodePaths

_WAIT, _WAIT_FOR_PERSON = 3.0, 30.0
"""Seconds for which a dry run waits for the dry runs on the other nodes."""


class Operator(Protocol):
    """The administrator who runs the import.

    is_present: True if a person can start the other nodes' commands and compare a fingerprint.
    confirmed:  True if the import was confirmed in advance.
    """

    is_present: bool
    confirmed: bool

    def note(self, *lines: str) -> None:
        """Show lines that describe a configuration change, or what this node is waiting for."""

    def confirm(self, question: str, *, in_person: bool = False) -> None:
        """Ask the operator a question, and raise ClientError unless the answer is yes.

        in_person: ask even if the import was confirmed in advance (`confirmed`).
        """


class StackChange(Changes):
    """The result of an import or its undo. unchecked: in a dry run, the nodes that did not answer."""

    cluster: str
    stack: Stack
    conversions: list[Conversion]
    unchecked: NotRequired[list[str]]


def change_stack(
    paths: NodePaths, target: Stack, without: Collection[str], operator: Operator, *, dry_run: bool, report: Report
) -> Outcome[StackChange]:
    """Check this host, wait for the other nodes, and switch the cluster stack together with them.

    without: the names of nodes that are switched off.
    If a check fails, raises a ClientError that lists all problems in `findings`. Errors from `drive.run` are passed on.
    """
    paths.check_permission()
    recorder, findings = Recorder(report), Findings()
    with findings.attempt():
        if not dry_run:
            resume.lock_host_files(paths)
    prepared = drive.prepare(paths, target, without, findings, recorder, operator.is_present and not operator.confirmed)
    for conversion in findings.conversions:
        operator.note("{file}:{line}: {message}".format_map(conversion))
    unchecked = _rehearse(*prepared, findings, operator) if prepared and dry_run else []
    for warning in findings.warnings:
        recorder.warn(describe(warning))
    findings.raise_problems(socket.gethostname())
    assert prepared is not None
    changeover, channel = prepared
    cluster, names = changeover.config.cluster_name, [node.name for node in changeover.config.transport.nodes.values()]
    result = StackChange(cluster=cluster, stack=target, dry_run=dry_run, conversions=findings.conversions, changed=[])
    plan = f"{cluster} ({', '.join(names)}) can move to {target}"
    if dry_run:
        result |= {"warnings": recorder.warnings, "steps": [], "unchecked": unchecked}
        if changeover.is_cleared():
            plan = f"this host already uses {target}" + ", but its change is incomplete" * changeover.interrupted
        elif unchecked:
            plan += f", as far as this host can tell: no dry run answered on {', '.join(unchecked)}"
        return Outcome(result, f"{plan}; nothing was changed")
    if not changeover.is_cleared() and not changeover.interrupted:
        operator.confirm(f"{plan}. Resources and guests keep running, but nothing manages them meanwhile. Continue?")
    if not changeover.lockstep.has_key:
        _agree_on_key(changeover, channel, operator)
    try:
        drive.run(changeover, channel, lambda waiting: operator.note(*describe_waiting(target, waiting)))
    except BaseException:
        if changeover.begun:
            recorder.warn(progress.describe_incomplete(target))
        raise
    if target == drive.CLUSTERD and recorder.steps:
        storages.allow_configured(paths, recorder, recorder.warn)
        allow.allow_configured(paths, recorder, recorder.warn)
    result |= {"changed": recorder.steps, "warnings": recorder.warnings, "steps": recorder.steps}
    if not recorder.steps:
        return Outcome(result, f"cluster {cluster} already uses {target}; nothing was changed")
    return Outcome(result, f"Cluster {cluster} now uses {target}.")


def _rehearse(changeover: HostChangeover, channel: Channel, findings: Findings, operator: Operator) -> list[str]:
    """Compare this node with the others, and return the names of those that did not answer."""
    if changeover.is_cleared():
        return []
    if not operator.is_present or findings.problems or len(changeover.expected) <= 1:
        return drive.rehearse(changeover, channel, findings, _WAIT)
    text = f"To compare this host with the others, run the same command there within {_WAIT_FOR_PERSON:.0f} s"
    operator.note(f"{text}; Ctrl-C skips that.")
    return drive.rehearse(changeover, channel, findings, _WAIT_FOR_PERSON)


def _agree_on_key(changeover: HostChangeover, channel: Channel, operator: Operator) -> None:
    def announce(names: list[str]) -> None:
        again = "if it shows a fingerprint already, answer no and start it again"
        operator.note(f"waiting for {', '.join(names)}: run `clusterctl import` there; {again}")

    def compare(fingerprint: str) -> None:
        question = "If another node shows a different fingerprint, answer no on all nodes.\n"
        question += "Are all 32 digits the same on every node?"
        operator.confirm(f"The fingerprint of the new key is\n\n    {fingerprint}\n\n{question}", in_person=True)

    drive.agree_on_key(changeover, channel, announce, compare)


def describe_waiting(target: Stack, waiting: drive.Waiting) -> list[str]:
    """Return lines that explain why this node is waiting, and what the administrator can do about it."""
    if waiting.opposed:
        text = f"{', '.join(waiting.opposed)}: the command there is switching in the opposite direction"
        text += "; run the same command on all nodes"
    elif waiting.other_key:
        text = f"{', '.join(waiting.other_key)}: corosync's key differs from that of this host"
        text += "; press Ctrl-C, copy one node's key to the others, and run the command again on all nodes"
    elif waiting.quorum:
        text = "waiting until the cluster is quorate"
    elif waiting.absent:
        text = f"waiting for {', '.join(waiting.absent)}: run `{progress.COMMANDS[target]}` there"
    else:
        text = f"waiting for {', '.join(waiting.nodes) or 'Pacemaker to find all resources'}"
    if not waiting.silent:
        return [text]
    command = progress.COMMANDS["corosync"] + "".join(f" --without {name}" for name in waiting.silent)
    return [text, f"If it cannot be started: switch it off, press Ctrl-C, and run `{command}` on all other nodes."]
