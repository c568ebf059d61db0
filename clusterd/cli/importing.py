"""`import`: moves this host's cluster from corosync and pmxcfs to clusterd, or back."""

from __future__ import annotations

import click

from clusterd.cli import options, steps
from clusterd.cli.declare import command
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.client import ClientError
from clusterd.text import printable

_NEXT_STEPS = """
  clusterctl status           show the state of the cluster
  journalctl -u clusterd      show the log, which is not written to corosync's logfile
  clusterctl import --undo    go back to corosync, on all nodes"""


@command
@click.option("--undo", is_flag=True, help="move the cluster back to corosync")
@click.option("--without", metavar="NODE", multiple=True, help="continue although NODE is switched off")
@options.yes
@options.dry_run
def import_(ui: Terminal, undo: bool, without: tuple[str, ...], yes: bool, dry_run: bool) -> None:
    """Move a running corosync or Proxmox VE cluster to clusterd.

    Run this on all nodes. Each node checks its host and waits until all nodes are ready. Then all nodes switch over
    together. Resources and guests keep running, but nothing manages them until the switch is complete. Names, ids,
    addresses, votes and the files in /etc/pve stay the same.

    The command shows how it converts corosync.conf, and lists all problems that it finds. --dry-run makes the same
    checks, and should also run on all nodes at the same time. If the command is interrupted, run it again on all nodes
    to continue, or with --undo on all nodes to go back.
    """
    from clusterd.admin.importing import drive, workflow
    from clusterd.state.node_paths import node_paths

    paths, target = node_paths(None, None, ui.socket()), drive.COROSYNC if undo else drive.CLUSTERD
    try:
        result, summary = workflow.change_stack(paths, target, without, _Operator(ui, yes), dry_run=dry_run, report=ui)
    except ClientError as error:
        if "findings" in error.details and not ui.json:  # one line each, before the summary
            for problem in error.details.pop("problems"):
                print_error(problem)
        raise
    text = printable(summary)
    ui.print_answer(result, lambda: f"\n{text}{'' if undo else _NEXT_STEPS}" if result["changed"] else text)


class _Operator:
    """Implements workflow.Operator by printing and prompting on this terminal."""

    def __init__(self, ui: Terminal, confirmed: bool) -> None:
        self._ui = ui
        self.is_present = steps.is_interactive()
        self.confirmed = confirmed

    def note(self, *lines: str) -> None:
        self._ui.print_note("\n".join(map(printable, lines)))

    def confirm(self, question: str, *, in_person: bool = False) -> None:
        steps.confirm(f"{question} (yes/no)", self.confirmed and not in_person)
