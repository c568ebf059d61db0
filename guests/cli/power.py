"""`guest start`, `shutdown`, `stop`, `reset` and `release`."""

from __future__ import annotations

from functools import partial

import click

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECONDS
from guests.admin import power
from guests.admin.session import Session
from guests.cli.runner import ask_user, guest_id, print_result, start_command, with_session


@command
@guest_id
@with_session
async def start(ui: Terminal, session: Session, vmid: int) -> None:
    """Start a guest."""
    print_result(ui, await power.switch(session, vmid, "start"))


@command
@guest_id
@click.option("--timeout", metavar="S", type=SECONDS, help="give up after S seconds; default: its `down`, or 180")
@click.option("--force", is_flag=True, help="after that time, stop it")
@with_session
async def shutdown(ui: Terminal, session: Session, vmid: int, timeout: float | None, force: bool) -> None:
    """Press a guest's power button; wait until it is off."""
    print_result(ui, await power.switch(session, vmid, "shutdown", timeout=timeout, force=force))


@command
@guest_id
@with_session
async def stop(ui: Terminal, session: Session, vmid: int) -> None:
    """Switch a guest off, like pulling the plug."""
    print_result(ui, await power.switch(session, vmid, "stop"))


@command
@guest_id
@with_session
async def reset(ui: Terminal, session: Session, vmid: int) -> None:
    """Press a guest's reset button."""
    print_result(ui, await power.switch(session, vmid, "reset"))


@command
@click.option("-y", "--yes", is_flag=True, help="confirm that the original cluster is off")
@options.dry_run
@with_session
async def release(ui: Terminal, session: Session, yes: bool, dry_run: bool) -> None:
    """After a restore, let the guests run again.

    Restored guests are held, because the original cluster may still run them. This
    releases all of them, and starts those that would start after a boot.
    `guest start` releases a single one.
    """
    question = "If the original cluster still runs these guests, their disks are destroyed. Is it off?"
    confirm = partial(ask_user, session, question, yes)
    print_result(ui, await power.release(session, confirm, start_command(ui, "ID"), dry_run=dry_run))
