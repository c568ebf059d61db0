"""`config set`: changes a key in corosync.conf."""

from __future__ import annotations

from functools import partial

import click

from clusterd.admin.shared import names
from clusterd.cli import options
from clusterd.cli.config.get import complete_key
from clusterd.cli.config.progress import confirmed_change, run_change
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value
from clusterd.client import UsageError


@offered_to_dialogs()
@command
@argument("key", "SECTION.KEY, such as totem.token", Value(names.config_key, complete_key))
@argument("value", "new value; totem.token is in milliseconds", required=False)
@click.option("--unset", is_flag=True, help="remove the key and use its default value")
@options.dry_run
@confirmed_change
def set_(ui: Terminal, key: str, value: str | None, unset: bool, dry_run: bool) -> None:
    """Change a key in corosync.conf."""
    from clusterd.admin.config.set import set_key

    if (value is None) != unset:
        raise UsageError("specify either a value or --unset", "clusterctl config set --help")
    run_change(ui, partial(set_key, key=key, value=value, dry_run=dry_run))
