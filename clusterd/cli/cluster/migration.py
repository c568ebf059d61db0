"""`import`: moves this host's cluster from corosync and pmxcfs to clusterd, or back."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.cli.cluster.host import checked_paths
from clusterd.cli.context import CommandContext
from clusterd.cli.steps import Steps, confirm

if TYPE_CHECKING:
    from clusterd.setup.migration.drive import Waiting
    from clusterd.setup.migration.lockstep import Stack

_COMMANDS = {"clusterd": "clusterctl import", "corosync": "clusterctl import --undo"}


def run(context: CommandContext) -> int:
    from clusterd.setup.migration import drive
    from clusterd.setup.processes import service
    from clusterd.setup.undo import resume

    place, steps = checked_paths(context), Steps(context)
    target = drive.CLUSTERD if not context["undo"] else drive.COROSYNC
    config = drive.read_cluster(place, target)
    _lock = None if context["dry-run"] else resume.lock_host_files(place)  # held until this process exits
    changeover, reports = drive.prepare(place, target, config, context["without"] or (), steps)
    answer = {"cluster": config.cluster_name, "stack": target, "dry_run": bool(context["dry-run"])}
    if not changeover.is_cleared():
        changeover.check()
        names = ", ".join(node.name for node in config.transport.nodes.values())
        plan = f"{config.cluster_name} ({names}) can move to {target}"
        if context["dry-run"]:
            answer |= {"changed": [], "warnings": steps.warnings, "steps": []}
            context.print_answer(answer, lambda: f"{plan}, as far as this host can tell; nothing was changed")
            return 0
        if not changeover.interrupted:
            text = "Resources and guests keep running, but nothing manages them meanwhile"
            confirm(f"{plan}. {text}. Continue? (yes/no)", context["yes"])
    if target == "clusterd" and not changeover.is_cleared():
        for obstacle in service.find_obstacles(place):
            steps.warn(obstacle)
    try:
        drive.run(changeover, reports, lambda waiting: _announce(context, target, waiting))
    except BaseException:
        if changeover.begun:
            to_go_back = _COMMANDS["corosync" if target == "clusterd" else "clusterd"]
            text = f"to continue, run `{_COMMANDS[target]}` on all nodes; to go back, run `{to_go_back}` on all nodes"
            steps.warn(f"the change is incomplete: {text}")
        raise
    answer |= {"changed": steps.done, "warnings": steps.warnings, "steps": steps.done}
    context.print_answer(answer, lambda: _closing_note(target, config.cluster_name, bool(steps.done)))
    return 0


def _announce(context: CommandContext, target: Stack, waiting: Waiting) -> None:
    if waiting.opposed:
        text = f"{', '.join(waiting.opposed)}: the command there works in the other direction"
        text += "; run the same one on all nodes"
    elif waiting.quorum:
        text = "waiting until the cluster is quorate"
    elif waiting.absent:
        text = f"waiting for {', '.join(waiting.absent)}: run `{_COMMANDS[target]}` there"
    else:
        text = f"waiting for {', '.join(waiting.nodes) or 'Pacemaker to find all resources'}"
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
