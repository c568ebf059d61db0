"""`recover`: resumes operation after nodes or their files were lost.

An operator confirms the recovery by typing the cluster's name. A script passes the revision that --dry-run prints.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from clusterd.admin.cluster import recover as workflow
from clusterd.cli.declare import command
from clusterd.cli.hints import adapt_commands
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import REVISION
from clusterd.client import Failed, UsageError
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.control.responses.recovery import Recovery


@command
@click.option("--dry-run", is_flag=True, help="show the situation and the plan without changing anything")
@click.option("--yes", metavar="REVISION", type=REVISION, help="do not ask for confirmation; --dry-run prints REVISION")
def recover(ui: Terminal, dry_run: bool, yes: int | None) -> int:
    """Resume operation after nodes or their files were lost.

    Run this on the node whose files you want to keep. The command shows the remaining nodes and asks for confirmation.
    It then lowers the expected votes, makes this node's files authoritative and removes the missing nodes. The missing
    nodes must be powered off and stay off until they are reinstalled. If the command is interrupted, run it again to
    continue.

    If the files have two conflicting histories, this node's history is kept and the other is quarantined. If this
    node's store (its local database) is damaged, everything readable is kept, and the command says what may be missing.
    If clusterd cannot start because another file is damaged, the command repairs that file and starts clusterd.
    """
    result, summary, status = workflow.recover(
        ui.client, ui.stopped_node, _Operator(ui, yes), dry_run=dry_run, report=ui
    )
    ui.print_answer(result, lambda: adapt_commands(ui, summary) if "damaged" in result else summary)
    return status


class _Operator:
    """Implements recovery.Operator by printing and prompting on this terminal. yes: the value of --yes."""

    def __init__(self, ui: Terminal, yes: int | None) -> None:
        self._ui = ui
        self._yes = yes

    def note(self, text: str) -> None:
        self._ui.print_note(text)

    def confirm_plan(self, plan: Recovery) -> int:
        """Ask for the cluster's name, and return the confirmed revision. Raises Failed and UsageError."""
        if self._yes is not None:
            return self._yes
        if self._ui.json or not (sys.stdin and sys.stdin.isatty()):
            raise UsageError(
                "cannot ask for confirmation without a terminal", f"to confirm, add --yes {plan['revision']}"
            )
        sys.stderr.write(f"To confirm, type the name of the cluster ({printable(plan['cluster'])}): ")
        sys.stderr.flush()
        if sys.stdin.readline().strip() != plan["cluster"]:
            raise Failed("not confirmed", "nothing was changed", plan["node_id"])
        return plan["revision"]

    def confirm_loss(self) -> None:
        confirm(
            "Continue without this state? (yes/no)",
            self._yes == workflow.CONFIRMED,
            f"--yes {workflow.CONFIRMED}",
        )
