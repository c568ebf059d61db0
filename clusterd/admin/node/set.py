"""Changes a node's address, site or votes. Raises the errors of `apply_change`."""

from __future__ import annotations

from functools import partial

from clusterd.admin.link.addresses import resolve
from clusterd.admin.shared.config_change import (
    ChangeReport,
    apply_change,
    describe_unchanged,
    edit_link,
    report_unchanged,
)
from clusterd.admin.shared.node_lookup import find_node
from clusterd.client import Client, Conflict
from clusterd.config import amend
from clusterd.config.amend import Edit
from clusterd.jobs import config_edit
from clusterd.jobs.config_edit import Reconfigured
from clusterd.text import plural


def set_address(
    client: Client, node: str, address: str, link: int, *, dry_run: bool, report: ChangeReport
) -> Reconfigured:
    """Change a node's address on a link.

    node: the node's name, id or current address.
    """
    found, ip = find_node(client, node), resolve(address)
    edit = partial(edit_link, link=link, addresses={found["id"]: ip}, keys={})
    return apply_change(client, edit, dry_run, report, f"{found['name']} uses {ip} on link {link}")


def set_site(client: Client, node: str, site: str, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Change a node's site, or remove it if `site` is empty."""
    found = find_node(client, node)
    done = f"{found['name']} is at site {site}" if site else f"{found['name']} has no site"
    return apply_change(client, partial(amend.set_site, node=found["id"], site=site), dry_run, report, done)


def set_votes(client: Client, node: str, votes: int, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Change a node's number of votes, one vote at a time.

    Return the result of the last step. A dry run returns the result of the first step.
    """
    found = find_node(client, node)
    if found["mode"] == "sleeping":  # a vote for a node that is off could cost the quorum
        raise Conflict(f"{found['name']} is asleep", f"run `clusterctl node wake {found['name']}` first")
    present, results = config_edit.configured_votes(client, found["id"]), list[Reconfigured]()

    def describe(count: int) -> str:
        return f"{found['name']} has {plural(count, 'vote')}"

    def apply(edit: Edit, count: int) -> None:
        results.append(apply_change(client, edit, dry_run, report, describe(count)))

    if votes == present:
        return report_unchanged(client, dry_run, report, describe(votes), "already set")
    config_edit.change_votes(client, found["id"], votes, apply, dry_run)
    if not results:  # a dry run whose first step concerns the quorum device
        report.note(f"The arbiter has no vote until {describe(votes)}.")
        return {**describe_unchanged(client, dry_run), "changed": [describe(votes)]}
    if dry_run and abs(votes - present) > 1:
        report.note(f"The next steps change one vote at a time, until {found['name']} has {votes}.")
    return results[-1]
