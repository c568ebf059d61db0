"""`guest start`, `shutdown`, `stop`, `reset` and `release`."""

from __future__ import annotations

from functools import partial

import click

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.offer import Confirmation, offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECONDS
from guests.admin import power
from guests.admin.session import Session
from guests.cli.runner import ask_user, guest_id, print_result, start_command, with_session

_IS_OFF = Confirmation("original_is_off", "confirm that the original cluster is powered off")


@offered(power.Switched)
@command
@guest_id
@with_session
async def start(ui: Terminal, session: Session, vmid: int) -> None:
    """Start a guest."""
    print_result(ui, await power.switch(session, vmid, "start"))


@offered(power.Switched, is_long=True)
@command
@guest_id
@click.option(
    "--timeout", metavar="S", type=SECONDS, help="give up after S seconds; default: `down` in startup, or 180"
)
@click.option("--force", is_flag=True, help="power the guest off after the timeout")
@with_session
async def shutdown(ui: Terminal, session: Session, vmid: int, timeout: float | None, force: bool) -> None:
    """Shut a guest down cleanly, and wait until it is off."""
    print_result(ui, await power.switch(session, vmid, "shutdown", timeout=timeout, force=force))


@offered(power.Switched)
@command
@guest_id
@with_session
async def stop(ui: Terminal, session: Session, vmid: int) -> None:
    """Power a guest off at once, without a shutdown."""
    print_result(ui, await power.switch(session, vmid, "stop"))


@offered(power.Switched)
@command
@guest_id
@with_session
async def reset(ui: Terminal, session: Session, vmid: int) -> None:
    """Reset a VM, as its reset button would."""
    print_result(ui, await power.switch(session, vmid, "reset"))


@offered(
    power.Released,
    is_long=True,
    confirmation=_IS_OFF,
)
@command
@click.option("-y", "--yes", is_flag=True, help="confirm that the original cluster is off")
@options.dry_run
@with_session
async def release(ui: Terminal, session: Session, yes: bool, dry_run: bool) -> None:
    """Let guests start again after a cluster restore.

    After `clusterctl restore`, all guests are on hold, because the original cluster
    may still be running them. This command releases all guests, and starts those
    that would start at boot. `guest start` releases a single guest.
    """
    question = "A guest that runs in both clusters corrupts its disks. Is the original cluster powered off?"
    confirm = partial(ask_user, session, question, yes)
    print_result(ui, await power.release(session, confirm, start_command(ui, "ID"), dry_run=dry_run))
