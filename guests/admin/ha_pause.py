"""Suspends the fencing and the automatic restart of guests in the whole cluster, and resumes them."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import TypedDict

from clusterd.client import ClientError, Conflict, Failed
from clusterd.paths import MAINTENANCE_WINDOW
from clusterd.text import format_duration, label_list
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.config.ha_pause import OTHER_FENCING, HaPause
from guests.core.timing import MARGIN


class PauseState(TypedDict):
    """The cluster's maintenance window.

    until:       the Unix time at which it ends by itself; None if it is off.
    unconfirmed: the nodes with protected guests whose guards have not confirmed the change.
    """

    paused: bool
    until: int | None
    changed: bool
    unconfirmed: list[str]


async def pause_ha(session: Session, seconds: int) -> PauseState:
    """Open a maintenance window that ends `seconds` from now, or replace the open one. Wait until the guards follow.

    Raises Failed if the guard of an online node still fences. The window stays open then.
    """
    cluster, report, pause = session.cluster, session.report, HaPause(seconds, int(time.time()))
    await session.join_group()
    await tree.catch_up(cluster)
    report.warn(OTHER_FENCING)
    if not await read_reports(cluster) and not await tree.read_ha_guests(cluster):  # no service would ever close it
        report("no node runs clusterd-guests, so there is no HA to pause")
        return {"paused": False, "until": None, "changed": False, "unconfirmed": []}
    await _write_pause(session, pause.text, f"HA was paused for {format_duration(seconds)}")
    report(f"HA is paused for {format_duration(seconds)}: no guest is restarted automatically")
    if ha_guests := await tree.read_ha_guests(cluster):
        longest = seconds + max(one.grace_period for one in ha_guests.values()) + MARGIN
        report.warn(f"if a node fails during the pause, its guests could be down for {format_duration(longest)}")
    failures = await _update_fencers(session, "is paused")
    online = {node["name"] for node in (await cluster.nodes())["nodes"] if node["online"]}
    if fencing := [f"{name}: {reason}" for name, reason in failures.items() if name in online]:
        text = f"HA is paused, but some guests would still be fenced ({'; '.join(fencing)})"
        raise Failed(text, "run the command again when that is resolved, or run `clusterctl ha resume`")
    for node in (one for one in (await cluster.nodes())["nodes"] if one["name"] in failures):
        guests = label_list("VM", sorted(vmid for vmid, one in ha_guests.items() if one.node == node["id"]))
        report.warn(
            f"{node['name']} is offline: it may still fence {guests}, and there is no failover during the pause"
        )
    return {"paused": True, "until": pause.since + seconds, "changed": True, "unconfirmed": list(failures)}


async def resume_ha(session: Session) -> PauseState:
    """Close the maintenance window, and wait until the guards are armed again."""
    await session.join_group()
    changed = await _write_pause(session, "", "HA was resumed")
    session.report("HA is active again" if changed else "HA was not paused; nothing was changed")
    failures = await _update_fencers(session, "is armed")
    for name, reason in failures.items():
        session.report.warn(
            f"{name} has not confirmed that its fencer is armed ({reason}): "
            "its guests cannot fail over until it confirms, or until the planned end of the pause"
        )
    return {"paused": False, "until": None, "changed": changed, "unconfirmed": list(failures)}


async def _write_pause(session: Session, text: str, event: str) -> bool:
    """Replace the window's file, or delete it if `text` is empty. Return False if there was nothing to delete."""
    cluster = session.cluster
    while True:
        await tree.catch_up(cluster)
        file, change = await tree.read_file(cluster, MAINTENANCE_WINDOW), tree.Change()
        if not text and not file.revision:
            return False
        change.write(MAINTENANCE_WINDOW, file._replace(text="\n"), text)  # the same text is a new window too
        with suppress(Conflict):
            await change.commit(cluster)
            break
    with suppress(ClientError):
        await cluster.write_log(event, tag="clusterd-guests")
    return True


async def _update_fencers(session: Session, outcome: str) -> dict[str, str]:
    """Wait for the guards of all nodes that run protected guests. Return the reason for each node that has failed."""
    guarding = {one.node for one in (await tree.read_ha_guests(session.cluster)).values()}
    names = [node["name"] for node in (await session.cluster.nodes())["nodes"] if node["id"] in guarding]

    async def update(name: str) -> str:
        try:
            pending = (await session.ask(name, "update-guard", restart=False))["pending"]
        except ClientError as error:
            return error.message
        if pending:
            return f"it is busy with {label_list('VM', pending)}"
        session.report(f"the fencer on {name} {outcome}")
        return ""

    reasons = await asyncio.gather(*map(update, names))
    return {name: reason for name, reason in zip(names, reasons, strict=True) if reason}
