"""`guest migrate`, `drain` and `take`."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, SECONDS, Value, number, one_of
from clusterd.text import format_age
from guests.admin import move
from guests.admin.move import DEFAULT_MAX_PAUSE, Takeover, Transfer
from guests.admin.session import Session
from guests.admin.summaries import describe_remaining, describe_takeover
from guests.cli.runner import ask_user, guest_id, other_node, print_result, start_command, with_session
from guests.config.options import parse_network

_NETWORK, _TYPE = Value(parse_network), one_of("secure", "insecure")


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
        help="stop the guest for at most S seconds; default: 2",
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


@command
@guest_id
@other_node
@click.option("--online", is_flag=True, help="move the guest even if it is running")
@_transfer_options
@with_session
async def migrate(
    ui: Terminal, session: Session, vmid: int, node: str, online: bool, transfer: Transfer, dry_run: bool
) -> None:
    """Move a guest and its local disks to another node.

    The defaults are in datacenter.cfg. If anything fails, or you press Ctrl-C,
    the guest stays where it is.
    """
    print_result(ui, await move.migrate(session, vmid, node, transfer, online=online, dry_run=dry_run))


@command
@argument("node", "the node to empty", MEMBER)
@click.option("--to", metavar="NODE", type=MEMBER, help="move all of them to this node")
@_transfer_options
@with_session
async def drain(ui: Terminal, session: Session, node: str, to: str | None, transfer: Transfer, dry_run: bool) -> int:
    """Move all guests away from a node.

    By default, a guest goes to the node that has a copy of its disks, else to the
    one with the most free memory. Exits 1 if any guest stays.
    """
    result = await move.drain(session, node, to, transfer, dry_run=dry_run)
    if remaining := describe_remaining(result):
        if ui.json:
            ui.print_json(result)
        print_error(remaining)
        return 1
    print_result(ui, result)
    return 0


@command
@guest_id
@click.option("--from", "source", metavar="NODE", type=MEMBER, required=True, help="the node that is off")
@click.option("--to", metavar="NODE", type=MEMBER, help="default: the node with the newest copy, or this one")
@click.option("-y", "--yes", is_flag=True, help="confirm that the node is switched off")
@click.option("--use-copy", is_flag=True, help="confirm the loss of all changes since the copy")
@options.dry_run
@with_session
async def take(
    ui: Terminal, session: Session, vmid: int, source: str, to: str | None, yes: bool, use_copy: bool, dry_run: bool
) -> None:
    """Take a guest from a node that is off.

    A node that is only cut off still runs its guests. Make sure that it is off.
    """
    notes = []

    async def confirm(takeover: Takeover) -> None:
        if not takeover.fenced:
            await ask_user(session, f"Is {source} switched off?", yes)
        if takeover.copy_time:
            age = format_age(time.time() - takeover.copy_time)
            await ask_user(session, f"Use the copy that is {age} old?", use_copy, "--use-copy")
        notes.append(describe_takeover(takeover, start_command(ui, vmid)))

    result = await move.take(session, vmid, source, to or None, confirm, dry_run=dry_run)
    print_result(ui, result, *notes)
