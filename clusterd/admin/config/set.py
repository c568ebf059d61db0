"""Changes one key of corosync.conf. Raises the errors of `apply_change`."""

from __future__ import annotations

from functools import partial

from clusterd.admin.shared.config_change import ChangeReport, apply_change
from clusterd.client import Client
from clusterd.config import amend
from clusterd.jobs.config_edit import Reconfigured


def set_key(client: Client, key: str, value: str | None, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Set a key such as `totem.token`, or remove it if `value` is None."""
    done = f"{key} was removed" if value is None else f"{key} was set to {value}"
    already = "already unset" if value is None else "already set"
    return apply_change(client, partial(amend.set_key, path=key, text=value), dry_run, report, done, already)
