"""`recover`: resumes operation after nodes or their files were lost.

An operator confirms the recovery by typing the cluster's name. A script passes the revision that --dry-run prints.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from clusterd.cli.declare import command
from clusterd.cli.hints import adapt_commands
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import REVISION
from clusterd.client import Failed, NoDaemon, UsageError
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.admin.stopped_node import StoppedNode
    from clusterd.control.responses.recovery import Recovery
    from clusterd.state.damage import Damage

CONFIRMED = 0
"""The value of --yes that confirms a loss in damaged files. Without a daemon there is no revision."""


@command
@click.option("--dry-run", is_flag=True, help="show the situation and the plan without changing anything")
@click.option("--yes", metavar="REVISION", type=REVISION, help="do not ask for confirmation; --dry-run prints REVISION")
def recover(ui: Terminal, dry_run: bool, yes: int | None) -> int:
    """Resume operation after nodes or their files were lost.

    Run this on the node whose files you want to keep. It shows the remaining nodes
    and asks for confirmation. It then lowers the expected votes, makes this node's
    files authoritative and removes the missing nodes. The missing nodes must be
    switched off and stay off until they are reinstalled. If the command is
    interrupted, run it again to continue. If two histories conflict, this node's is
    kept and the other is quarantined. If this node's store is damaged, all that is
    readable in it is kept, and the command says what may be missing. If clusterd
    cannot start because another file is damaged, the command repairs it and starts
    clusterd.
    """
    from clusterd.admin import recovery
    from clusterd.cli.cluster.recovery_text import describe_result, describe_situation

    try:
        with ui.client() as client:
            client.quorum()
    except NoDaemon:
        node = ui.stopped_node()
        if node is None or not (found := node.find_damage()):
            raise
        _repair(ui, node, found, dry_run, yes == CONFIRMED)
        return 0
    with ui.client() as client:
        plan = recovery.plan_recovery(client)
        situation = "\n".join(describe_situation(plan, dry_run))
        if dry_run or not plan["needed"]:
            ui.print_answer(plan, lambda: situation)
            return 0
        ui.print_note(situation)
        recovery.check_possible(plan)
        result = recovery.recover_cluster(client, plan, _ask(ui, plan) if yes is None else yes)
    ui.print_answer(result, lambda: "\n".join(describe_result(result)))
    return 1 if result["remaining"] else 0


def _ask(ui: Terminal, plan: Recovery) -> int:
    """Ask for the cluster's name, and return the confirmed revision. Raises Failed and UsageError."""
    if ui.json or not (sys.stdin and sys.stdin.isatty()):
        raise UsageError("cannot ask for confirmation without a terminal", f"to confirm, add --yes {plan['revision']}")
    sys.stderr.write(f"To confirm, type the name of the cluster ({printable(plan['cluster'])}): ")
    sys.stderr.flush()
    if sys.stdin.readline().strip() != plan["cluster"]:
        raise Failed("not confirmed", "nothing was changed", plan["node_id"])
    return plan["revision"]


def _repair(ui: Terminal, node: StoppedNode, found: list[Damage], dry_run: bool, confirmed: bool) -> None:
    """Repair the damaged files and start the daemon. Ask for confirmation first if the repair loses data."""
    from clusterd.admin.stopped_node import check_repairable

    has_loss, lines = any(one.loss for one in found), [_describe(one) for one in found]
    if not dry_run:
        check_repairable(found)
        if has_loss:
            ui.print_note("\n".join(lines))
            confirm("Continue without this state? (yes/no)", confirmed, f"--yes {CONFIRMED}")
        missing = "Some state may be missing, as listed above." if has_loss else "Nothing is missing."
        lines = [f"{missing} Check the cluster: clusterctl status"]
    elif all(one.content is not None for one in found):
        lines.append("To repair this and start clusterd, run: clusterctl recover" + f" --yes {CONFIRMED}" * has_loss)
    result = node.repair(found, dry_run=dry_run, report=ui)
    ui.print_answer(result, lambda: adapt_commands(ui, "\n".join(lines)))


def _describe(one: Damage) -> str:
    if one.content is None:
        return printable(f"{one.text}: {one.hint()}")
    if one.loss:
        return f"{printable(one.text)}.\n  May be missing: {one.loss}."
    return printable(f"{one.text}. It can be {f'restored from {one.source}' if one.source else 'replaced'}.")
