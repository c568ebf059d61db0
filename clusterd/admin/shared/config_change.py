"""Changes the configuration of a running cluster, for the workflows in link/, node/ and config/.

Each change is reported as a diff and checked by all nodes before it becomes active. The caller waits for its outcome.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Protocol, cast

from clusterd.admin.shared.report import Report
from clusterd.client import Client, ConfigRefused, Conflict, Failed, NoQuorum, UsageError
from clusterd.config import amend
from clusterd.config.amend import Edit
from clusterd.config.change_plan import ConfigChange
from clusterd.config.defaults import CONFIG_FILE
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.jobs import config_edit
from clusterd.jobs.config_edit import Reconfigured
from clusterd.text import suggest_waking
from transport.errors import BadArgument

if TYPE_CHECKING:
    from clusterd.control.responses.cluster import Reloaded


class ChangeReport(Report, Protocol):
    """A Report that also receives the details of a configuration change."""

    def show_diff(self, lines: list[str]) -> None:
        """Report the lines of corosync.conf that are about to change."""

    def show_effect(self, preview: Reloaded) -> None:
        """Report which settings change at once, and which after a restart."""

    def note(self, sentence: str) -> None:
        """Report something that is neither a step nor a warning."""

    def waiting(self) -> AbstractContextManager[object]:
        """Return a context manager that is active while the workflow waits for the nodes to confirm the change."""


def apply_change(
    client: Client, edit: Edit, dry_run: bool, report: ChangeReport, done: str, already: str = "already set"
) -> Reconfigured:
    """Report, check and apply one configuration edit, and wait until all nodes have confirmed it.

    done:    the message to report once the change is complete.
    already: the message to report if the edit changes nothing.
    Raises UsageError if the change is invalid.
    Raises Conflict if offline nodes would be unable to reconnect after the change.
    Raises ConfigRefused, with all reasons, if the nodes refuse the change.
    Errors from `config_edit.run_change` are passed on.
    """
    try:
        change = config_edit.prepare_change(client, edit)
    except (BadArgument, ConfigError) as error:
        raise UsageError(str(error), "nothing was changed") from None
    return review_and_run(client, change, dry_run, report, done, already)


def review_and_run(
    client: Client, change: ConfigChange, dry_run: bool, report: ChangeReport, done: str, already: str
) -> Reconfigured:
    if change.is_empty:
        return report_unchanged(client, dry_run, report, done, already)
    diff = change.diff()
    report.show_diff(diff)
    try:
        preview = config_edit.preview_change(client, change)
    except ConfigRefused as error:
        error.details["diff"] = diff
        raise
    except NoQuorum as error:
        if steps := _describe_manual_move(client, change):
            error.add_note(steps)
        raise
    for warning in preview["warnings"]:
        report.warn(warning)
    _check_offline_nodes(client, change)
    report.show_effect(preview)
    result = cast("Reconfigured", {**preview, "diff": diff, "dry_run": dry_run, "confirmed": None})
    if dry_run:
        return result
    try:
        result |= config_edit.run_change(client, change, partial(_waiting, report))
    except Failed as error:
        if "confirmed" in error.details:  # rolled back
            error.details |= {"diff": diff, "dry_run": False}
        raise
    return _report_done(result, report, done)


@contextmanager
def _waiting(report: ChangeReport) -> Iterator[None]:
    """Show progress while waiting for the nodes to confirm a change. On Ctrl-C, add a note on how to roll it back."""
    try:
        with report.waiting():
            yield
    except KeyboardInterrupt as stop:
        stop.add_note(
            "the change remains active if all nodes confirm it; to roll it back, run `clusterctl config undo`"
        )
        raise


def _report_done(result: Reconfigured, report: Report, done: str) -> Reconfigured:
    reason = result["confirm_why"]
    report(done + (f" (without automatic rollback: {reason})" if reason else ", confirmed by all nodes"))
    return result


def report_unchanged(client: Client, dry_run: bool, report: ChangeReport, done: str, already: str) -> Reconfigured:
    """Return the result for a setting that already has the requested value.

    If the nodes have not yet confirmed the previous configuration change, wait for its outcome first.
    """
    result = describe_unchanged(client, dry_run)
    if result["confirm_s"] is not None and not dry_run:
        return _report_done(config_edit.wait_for_confirmation(client, result, partial(_waiting, report)), report, done)
    report(f"{already}; nothing was changed")
    return result


def describe_unchanged(client: Client, dry_run: bool) -> Reconfigured:
    """Return the result of a change that leaves the active configuration as it is."""
    cluster = client.status()["cluster"]
    trial = cluster["trial"]
    return {
        "config_version": cluster["config_version"],
        "changed": [],
        "needs_restart": [],
        "confirm_s": max(0.0, trial["until"] - time.time()) if trial else None,
        "confirm_why": None,
        "warnings": [],
        "diff": [],
        "dry_run": dry_run,
        "confirmed": None,
    }


def _describe_manual_move(client: Client, change: ConfigChange) -> str:
    """Return instructions for changing node addresses by hand, without quorum, or "" if `change` alters no address.

    Quorum may have been lost precisely because a node's address changed. Editing that node's corosync.conf still works:
    the members accept its packets from any address, and then adopt its newer configuration.
    """
    ids = change.find_moved_nodes()
    moved = [node["name"] for node in client.nodes()["nodes"] if node["id"] in ids]
    if not moved:
        return ""
    file = CONFIG_FILE if client.path == DEFAULT_SOCKET else "corosync.conf"
    whose, restart = (f"{moved[0]}'s", f"on {moved[0]}") if len(moved) == 1 else ("every node's", "on each of them")
    return (
        f"If the old address is already gone, make this change in {whose} {file}, set config_version to "
        f"{change.version + 1} there, and then, {restart}: clusterctl node restart. When it has quorum, on {moved[0]}: "
        "clusterctl config reload"
    )


def _check_offline_nodes(client: Client, change: ConfigChange) -> None:
    """Raise Conflict if an offline node could not reconnect to the other nodes after the change."""
    reachable, nodes = change.find_reachable_nodes(), client.nodes()["nodes"]
    if reachable.isdisjoint(node["id"] for node in nodes if node["online"]):
        lost = [node["name"] for node in nodes if not node["online"] and node["id"] not in reachable]
        if lost:
            text = f"offline nodes could not reconnect, because every address they know would change: {', '.join(lost)}"
            hint = "start or remove these nodes first, or edit corosync.conf and copy it to them"
            raise Conflict(text, suggest_waking(node for node in nodes if node["name"] in lost) or hint)


def edit_link(draft: ConfigDraft, link: int, addresses: Mapping[int, str], keys: Mapping[str, str]) -> None:
    amend.check_link(draft, link)
    for node, address in addresses.items():
        amend.set_address(draft, node, link, address)
    if keys:
        amend.set_interface(draft, link, keys)
