"""Lets a cluster continue without its arbiter."""

from __future__ import annotations

from collections.abc import Callable

from clusterd.admin.arbiter import setup_steps
from clusterd.admin.shared.report import Changes, Outcome, Recorder, Report
from clusterd.client import Client


class ArbiterRemoval(Changes):
    """The result of removing an arbiter. removed: False in a dry run, or if there was none."""

    removed: bool


def remove_arbiter(
    client: Client, *, confirm: Callable[[str], None], dry_run: bool, report: Report
) -> Outcome[ArbiterRemoval]:
    """Remove the arbiter from the cluster.

    confirm: asks the user a question, and raises an error to cancel.
    """
    client.connect().check_change({})
    steps, device = Recorder(report), client.qdevice()["qdevice"]
    result: ArbiterRemoval = {"removed": False, "dry_run": dry_run, "changed": steps.steps}
    if device is None:
        return Outcome(result, "already removed; nothing was changed")
    if dry_run:
        return Outcome(result, f"{device['host']} would be removed")
    confirm(f"Remove the arbiter {device['host']}? (yes/no)")
    setup_steps.remove(client, steps)
    return Outcome(result | {"removed": True}, f"Done. {device['host']} no longer votes for this cluster.")
