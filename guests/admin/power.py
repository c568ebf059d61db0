"""Starts and stops guests, and lifts the hold on guests restored from a backup (clusterd/config/held_guests.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Literal, TypedDict

from clusterd.client import ClientError, Conflict, Failed
from clusterd.text import join_first
from guests.admin.session import Session
from guests.cluster import boot_order, tree
from guests.config.machine import parse_machine

_OUTCOMES = {
    "start": ("running", "is running"),
    "shutdown": ("stopped", "is off"),
    "stop": ("stopped", "is off"),
    "reset": ("running", "was reset"),
}


class Switched(TypedDict):
    """A guest after a change of its power state. state: `running` or `stopped`."""

    id: int
    node: str
    state: str
    changed: bool


class Released(TypedDict):
    """The guests that were released, those of them that were started, and those that stay held."""

    released: list[int]
    started: list[int]
    held: list[int]
    dry_run: bool


async def switch(
    session: Session, vmid: int, operation: Literal["start", "shutdown", "stop", "reset"], **arguments: Any
) -> Switched:
    """Start, shut down, stop or reset a guest. `arguments` are passed on to the operation."""
    guest, (state, outcome) = await session.read_guest(vmid), _OUTCOMES[operation]
    changed = (await session.ask_owner(guest, operation, **arguments))["changed"]
    session.report(f"VM {vmid} {outcome} on {guest.node}{'' if changed else '; nothing was changed'}")
    return {"id": vmid, "node": guest.node, "state": state, "changed": changed}


async def reboot(session: Session, vmid: int, timeout: int | None, start: str) -> Switched:
    """Shut a running guest down and start it again, which applies its pending changes.

    timeout: seconds to wait for the shutdown.
    start:   the command line for starting the guest. It is suggested if the guest is not running.
    """
    parse_machine(vmid, (await session.read_guest(vmid)).text)  # an invalid file would leave it off
    if not (await switch(session, vmid, "shutdown", timeout=timeout, force=False))["changed"]:
        raise Conflict(f"VM {vmid} is not running", f"run `{start}`")
    return await switch(session, vmid, "start")


async def release(session: Session, confirm: Callable[[], Awaitable[None]], start: str, *, dry_run: bool) -> Released:
    """Lift the hold on the guests restored from a backup, and start those that would start after a boot.

    A protected guest is started if it was running before, and any other guest if `onboot` is set. A guest
    whose node is not in the cluster stays on hold. Raises Failed if a guest does not start.

    confirm: a callback that raises ClientError unless the user confirms that the original cluster is off.
    start:   the command line for starting a single guest. It is suggested in the error's hint.
    """
    await session.catch_up()
    cluster, report = session.cluster, session.report
    held, nodes = await tree.read_held(cluster), {node["name"] for node in (await cluster.nodes())["nodes"]}
    owners = {vmid: node for vmid, node in (await tree.read_owners(cluster)).items() if vmid in held}
    if absent := sorted(vmid for vmid, node in owners.items() if node not in nodes):
        text = f"these guests stay on hold, because their nodes are not in the cluster: {join_first(absent)}"
        report.warn(f"{text}; add their nodes or move their files, then run the command again")
    guests = await tree.read_guests(cluster, {vmid: node for vmid, node in owners.items() if node in nodes})
    starting = boot_order.choose_guests(guests, await tree.read_ha_guests(cluster))
    released, started = [guest.vmid for guest in guests], [guest.vmid for guest in starting]
    outcome = f"released: {join_first(released)}; of these, started: {join_first(started) or 'none'}"
    if not guests:
        report("there is no guest to release; nothing was changed")
    elif dry_run:
        report(f"would be {outcome}")
    else:
        await session.join_group()  # a user without permission should not be asked
        await confirm()
        for vmid in sorted({*released} - {*started}):
            await tree.release(cluster, vmid)
        if failed := await _start_in_order(session, starting):
            raise Failed(f"not started: {join_first(failed)}", f"fix the cause, then run `{start}`")
        report(outcome)
    return {"released": released, "started": started, "held": absent, "dry_run": dry_run}


async def _start_in_order(session: Session, guests: list[tree.Guest]) -> list[int]:
    """Start the guests with their start-up delays, and return those that failed."""
    failed = []
    for guest in guests:
        session.check_aborted()
        try:
            await session.ask(guest.node, "start", vmid=guest.vmid)
            await asyncio.sleep(boot_order.startup_of(guest.text).up if guest != guests[-1] else 0)
        except ClientError as error:
            session.report.warn(f"VM {guest.vmid} did not start: {error.message}")
            failed.append(guest.vmid)
    return failed
