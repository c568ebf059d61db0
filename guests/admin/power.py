"""Starts and stops guests, and lifts the hold on guests restored from a backup (clusterd/config/held_guests.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Literal, NamedTuple

from typing_extensions import TypedDict

from clusterd.client import ClientError, Conflict, Failed
from clusterd.text import join_first
from guests.admin.session import Session
from guests.cluster import boot_order, passwords, tree
from guests.config.machine import parse_machine


class _Outcome(NamedTuple):
    """A guest's state after an operation, and the words that report it."""

    state: str
    words: str


_OUTCOMES = {
    "start": _Outcome("running", "is running"),
    "shutdown": _Outcome("stopped", "is off"),
    "stop": _Outcome("stopped", "is off"),
    "reset": _Outcome("running", "was reset"),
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
    guest = await session.read_guest(vmid)
    outcome = _OUTCOMES[operation]
    answer = await session.ask_owner(guest, operation, **arguments)

    remark = "" if answer["changed"] else "; nothing was changed"
    session.report(f"VM {vmid} {outcome.words} on {guest.node}{remark}")
    return {"id": vmid, "node": guest.node, "state": outcome.state, "changed": answer["changed"]}


async def reboot(session: Session, vmid: int, timeout: int | None, start: str) -> Switched:
    """Shut a running guest down and start it again, which applies its pending changes.

    timeout: seconds to wait for the shutdown.
    start:   the command line for starting the guest. It is suggested if the guest is not running.
    """
    # Refuse an invalid file before the shutdown, because the guest could not start again.
    guest = await session.read_guest(vmid)
    parse_machine(vmid, guest.text)
    await passwords.require_revealed(session.cluster, guest)

    shutdown = await switch(session, vmid, "shutdown", timeout=timeout, force=False)
    if not shutdown["changed"]:
        raise Conflict(f"VM {vmid} is not running", f"run `{start}`")
    return await switch(session, vmid, "start")


async def release(session: Session, confirm: Callable[[], Awaitable[None]], start: str, *, dry_run: bool) -> Released:
    """Lift the hold on the guests restored from a backup, and start those that would start after a boot.

    An HA guest is started if it was running before, and any other guest if `onboot` is set. A guest
    whose node is not in the cluster stays on hold. Raises Failed if a guest does not start.

    confirm: a callback that raises ClientError unless the user confirms that the original cluster is off.
    start:   the command line for starting a single guest. It is suggested in the error's hint.
    """
    await session.catch_up()
    cluster = session.cluster
    report = session.report
    held = await tree.read_held(cluster)
    nodes = {node["name"] for node in (await cluster.nodes())["nodes"]}
    all_owners = await tree.read_owners(cluster)
    owners = {vmid: node for vmid, node in all_owners.items() if vmid in held}

    still_held = sorted(vmid for vmid, node in owners.items() if node not in nodes)
    if still_held:
        text = f"these guests stay on hold, because their nodes are not in the cluster: {join_first(still_held)}"
        report.warn(f"{text}; add their nodes or move their files, then run the command again")

    guests = await tree.read_guests(cluster, {vmid: node for vmid, node in owners.items() if node in nodes})
    ha_guests = await tree.read_ha_guests(cluster)
    starting = boot_order.choose_guests(guests, ha_guests)
    released = [guest.vmid for guest in guests]
    started = [guest.vmid for guest in starting]

    outcome = f"released: {join_first(released)}; of these, started: {join_first(started) or 'none'}"
    if not guests:
        report("there is no guest to release; nothing was changed")
    elif dry_run:
        report(f"would be {outcome}")
    else:
        await session.join_group()  # a user without permission should not be asked
        await confirm()

        # The other guests are released by their start.
        for vmid in sorted({*released} - {*started}):
            await tree.release(cluster, vmid)
        failed = await _start_in_order(session, starting)
        if failed:
            raise Failed(f"not started: {join_first(failed)}", f"fix the cause, then run `{start}`")
        report(outcome)
    return {"released": released, "started": started, "held": still_held, "dry_run": dry_run}


async def _start_in_order(session: Session, guests: list[tree.Guest]) -> list[int]:
    """Start the guests with their start-up delays, and return those that failed."""
    failed = []
    for guest in guests:
        session.check_aborted()
        try:
            await session.ask(guest.node, "start", vmid=guest.vmid)
            is_last = guest == guests[-1]
            delay = 0 if is_last else boot_order.startup_of(guest.text).up
            await asyncio.sleep(delay)
        except ClientError as error:
            session.report.warn(f"VM {guest.vmid} did not start: {error.message}")
            failed.append(guest.vmid)
    return failed
