"""`guest migrate` and `drain`."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, SECONDS, Value, number, one_of
from guests.admin import migration
from guests.admin.drain import Drained, drain_node
from guests.admin.migration import DEFAULT_MAX_PAUSE, Transfer
from guests.admin.session import Session
from guests.admin.summaries import describe_remaining
from guests.cli.runner import guest_id, other_node, print_result, with_session
from guests.config.options import parse_network

_NETWORK = Value(parse_network)
_TYPE = one_of("secure", "insecure")


def _transfer_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the migration options to a command. The command's function receives them in its `transfer` argument."""

    @click.option("--network", metavar="CIDR", type=_NETWORK, help="copy over this network, such as 10.1.2.0/24")
    @click.option(
        "--type", "kind", metavar="TYPE", type=_TYPE, help="secure, or insecure to leave the memory unencrypted"
    )
    @click.option(
        "--max-pause",
        metavar="S",
        type=SECONDS,
        default=DEFAULT_MAX_PAUSE,
        help="pause the VM for at most S seconds; default: 2",
    )
    @click.option("--bwlimit", metavar="K", type=number(0, 1 << 40), help="copy at most K KiB per second; 0: no limit")
    @options.dry_run
    @wraps(function)
    def collect(
        ui: Terminal, network: str | None, kind: str | None, max_pause: float, bwlimit: int | None, **values: Any
    ) -> int:
        secure = None if kind is None else kind == "secure"
        return function(ui, transfer=Transfer(max_pause, network, secure, bwlimit), **values)

    return collect


@offered(migration.Migrated | migration.Unchanged, is_long=True)
@command
@guest_id
@other_node
@click.option("--online", is_flag=True, help="migrate the VM while it runs (live migration)")
@_transfer_options
@with_session
async def migrate(
    ui: Terminal, session: Session, vmid: int, node: str, online: bool, transfer: Transfer, dry_run: bool
) -> None:
    """Migrate a guest to another node.

    Its local disks are copied too. If anything fails, or you press Ctrl-C, the
    guest stays where it is. The defaults of the options are in datacenter.cfg.
    """
    print_result(ui, await migration.migrate(session, vmid, node, transfer, online=online, dry_run=dry_run))


@offered(Drained, is_long=True)
@command
@argument("node", "the node to empty", MEMBER)
@click.option("--to", metavar="NODE", type=MEMBER, help="migrate all guests to this node")
@_transfer_options
@with_session
async def drain(ui: Terminal, session: Session, node: str, to: str | None, transfer: Transfer, dry_run: bool) -> int:
    """Migrate all guests away from a node.

    By default, a guest goes to a node that has its replica, or else to the node
    with the most free memory. Exits with 1 if any guest could not be migrated.
    """
    result = await drain_node(session, node, to, transfer, dry_run=dry_run)
    if remaining := describe_remaining(result):
        ui.print_answer(result, lambda: None)
        ui.print_failure(remaining)
        return 1
    print_result(ui, result)
    return 0
