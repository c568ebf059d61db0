"""Removes a link from all nodes. Raises the errors of `apply_change`."""

from __future__ import annotations

from functools import partial

from clusterd.admin.shared.config_change import ChangeReport, apply_change
from clusterd.client import Client
from clusterd.config import amend
from clusterd.jobs.config_edit import Reconfigured


def remove_link(client: Client, link: int, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Remove a link from all nodes."""
    edit = partial(amend.remove_link, link=link)
    return apply_change(client, edit, dry_run, report, f"link {link} was removed", f"link {link} is already removed")
