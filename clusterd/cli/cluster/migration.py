"""`import`: moves this host's cluster from corosync and pmxcfs to clusterd, or back."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

from clusterd.cli.cluster.host import checked_paths
from clusterd.cli.context import CommandContext
from clusterd.cli.output import print_error, printable
from clusterd.cli.steps import Steps, confirm, is_interactive
from clusterd.client import ClientError

if TYPE_CHECKING:
    from clusterd.admin.importing.channel import Channel
    from clusterd.admin.importing.drive import Waiting
    from clusterd.admin.importing.findings import Findings
    from clusterd.admin.importing.host_steps import HostChangeover
    from clusterd.admin.importing.lockstep import Stack

_WAIT, _WAIT_AT_TERMINAL = 3.0, 30.0
"""Seconds for which a dry run waits for that on the other nodes."""


def run(context: CommandContext) -> int:
    try:
        return _run(context)
    except ClientError as error:
        if "findings" in error.details and not context.json:  # one line each, before the summary
            for problem in error.details.pop("problems"):
                print_error(problem)
        raise


def _run(context: CommandContext) -> int:
    from clusterd.admin import storages
    from clusterd.admin.importing import drive, progress
    from clusterd.admin.importing.findings import Findings
    from clusterd.admin.undo import resume

    place, steps, findings = checked_paths(context), Steps(context), Findings()
    target, dry_run = drive.COROSYNC if context["undo"] else drive.CLUSTERD, bool(context["dry-run"])
    with findings.attempt():
        _lock = None if dry_run else resume.lock_host_files(place)  # held until this process exits
    prepared = drive.prepare(
        place, target, context["without"] or (), findings, steps, is_interactive() and not context["yes"]
    )
    for conversion in findings.conversions:
        context.print_note(printable(str(conversion)))
    unchecked = _rehearse(context, *prepared, findings) if prepared and dry_run else []
    for warning in findings.warnings:
        steps.warn(str(warning))
    findings.raise_problems(socket.gethostname())
    assert prepared is not None
    changeover, reports = prepared
    cluster, names = changeover.config.cluster_name, [node.name for node in changeover.config.transport.nodes.values()]
    answer = {"cluster": cluster, "stack": target, "dry_run": dry_run, "conversions": findings.describe_conversions()}
    plan = f"{cluster} ({', '.join(names)}) can move to {target}"
    if dry_run:
        answer |= {"changed": [], "warnings": steps.warnings, "steps": [], "unchecked": unchecked}
        if changeover.is_cleared():
            plan = f"this host already uses {target}" + ", but its change is incomplete" * changeover.interrupted
        elif unchecked:
            plan += f", as far as this host can tell: no dry run answered on {', '.join(unchecked)}"
        context.print_answer(answer, lambda: printable(f"{plan}; nothing was changed"))
        return 0
    if not changeover.is_cleared() and not changeover.interrupted:
        text = "Resources and guests keep running, but nothing manages them meanwhile"
        confirm(f"{plan}. {text}. Continue? (yes/no)", context["yes"])
    if not changeover.lockstep.has_key:
        drive.agree_on_key(changeover, reports, lambda names: _announce_key(context, names), _compare)
    try:
        drive.run(changeover, reports, lambda waiting: _announce(context, target, waiting))
    except BaseException:
        if changeover.begun:
            steps.warn(progress.describe_incomplete(target))
        raise
    if target == drive.CLUSTERD and steps.done:
        storages.allow_configured(place, steps, steps.warn)
    answer |= {"changed": steps.done, "warnings": steps.warnings, "steps": steps.done}
    context.print_answer(answer, lambda: _closing_note(target, cluster, bool(steps.done)))
    return 0


def _rehearse(context: CommandContext, changeover: HostChangeover, reports: Channel, findings: Findings) -> list[str]:
    """Compare this node with the others, and return the names of those that did not answer."""
    from clusterd.admin.importing import drive

    if changeover.is_cleared():
        return []
    patient = is_interactive() and not findings.problems and len(changeover.expected) > 1
    if patient:
        text = f"To compare this host with the others, run the same there within {_WAIT_AT_TERMINAL:.0f} s"
        context.print_note(f"{text}; Ctrl-C skips that.")
    return drive.rehearse(changeover, reports, findings, _WAIT_AT_TERMINAL if patient else _WAIT)


def _announce_key(context: CommandContext, names: list[str]) -> None:
    again = "if it shows a fingerprint already, answer no and start it again"
    context.print_note(f"waiting for {', '.join(names)}: run `clusterctl import` there; {again}")


def _compare(fingerprint: str) -> None:
    question = "If another node shows a different one, answer no on all nodes.\n"
    question += "Are all 32 digits the same on every node? (yes/no)"
    confirm(f"The fingerprint of the new key is\n\n    {fingerprint}\n\n{question}", False)


def _announce(context: CommandContext, target: Stack, waiting: Waiting) -> None:
    from clusterd.admin.importing.progress import COMMANDS

    if waiting.opposed:
        text = f"{', '.join(waiting.opposed)}: the command there works in the other direction"
        text += "; run the same one on all nodes"
    elif waiting.other_key:
        text = f"{', '.join(waiting.other_key)}: corosync's key differs from that of this host"
        text += "; press Ctrl-C, copy one node's key to the others, and run the command again on all nodes"
    elif waiting.quorum:
        text = "waiting until the cluster is quorate"
    elif waiting.absent:
        text = f"waiting for {', '.join(waiting.absent)}: run `{COMMANDS[target]}` there"
    else:
        text = f"waiting for {', '.join(waiting.nodes) or 'Pacemaker to find all resources'}"
    if waiting.silent:
        without = "".join(f" --without {name}" for name in waiting.silent)
        text += f"\nIf it cannot be started: switch it off, press Ctrl-C, and run `{COMMANDS['corosync']}{without}`"
        text += " on all other nodes."
    context.print_note(text)


def _closing_note(target: Stack, cluster: str, changed: bool) -> str:
    if not changed:
        return f"cluster {cluster} already uses {target}; nothing was changed"
    lines = ["", f"Cluster {cluster} now uses {target}."]
    if target == "clusterd":
        lines += ["  clusterctl status           show the state of the cluster"]
        lines += ["  journalctl -u clusterd      show the log, which is not written to corosync's logfile"]
        lines += ["  clusterctl import --undo    go back to corosync, on all nodes"]
    return "\n".join(lines)
