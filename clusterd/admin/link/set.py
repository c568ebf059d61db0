"""Changes a link's priority, port or addresses. Raises the errors of `apply_change`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from clusterd.admin.link.addresses import interface_keys, resolve_addresses
from clusterd.admin.shared.config_change import ChangeReport, apply_change, edit_link
from clusterd.client import Client, UsageError
from clusterd.jobs.config_edit import Reconfigured
from clusterd.text import join_first


def set_link(
    client: Client,
    link: int,
    addresses: Sequence[tuple[str, str]],
    *,
    priority: int | None = None,
    port: int | None = None,
    dry_run: bool,
    report: ChangeReport,
) -> Reconfigured:
    """Change a link's priority, port or addresses.

    addresses: a (node, new address) pair for each address to change.
    """
    found, keys = resolve_addresses(client, addresses), interface_keys(priority, port)
    if not found and not keys:
        raise UsageError("nothing to change: specify addresses, --priority or --port", "clusterctl link set --help")
    values = [f"{name} {value}" for name, value in (("priority", priority), ("port", port)) if value is not None]
    done = f"link {link} was changed: {join_first([*values, *map('='.join, addresses)])}"
    return apply_change(client, partial(edit_link, link=link, addresses=found, keys=keys), dry_run, report, done)
