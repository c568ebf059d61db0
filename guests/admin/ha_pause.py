"""Pauses and resumes HA: the fencing and the automatic restart of guests in the whole cluster."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from typing_extensions import TypedDict

from clusterd.client import ClientError, Conflict, Failed
from clusterd.paths import HA_PAUSE
from clusterd.text import format_duration, label_list
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.config.ha_pause import OTHER_FENCING, HaPause
from guests.config.ha_settings import HaSettings
from guests.core.timing import MARGIN


class PauseState(TypedDict):
    """The state of the HA pause.

    until:       the Unix time at which the pause ends by itself; None if HA is not paused.
    unconfirmed: the nodes with HA guests whose fencers have not confirmed the change.
    """

    paused: bool
    until: int | None
    changed: bool
    unconfirmed: list[str]


async def pause_ha(session: Session, seconds: int) -> PauseState:
    """Pause HA until `seconds` from now, and wait until the fencers are paused. This replaces a current pause.

    Raises Failed if the fencer of an online node is still armed. HA stays paused in that case.
    """
    cluster = session.cluster
    report = session.report
    pause = HaPause(seconds, int(time.time()))
    await session.join_group()
    await tree.catch_up(cluster)
    report.warn(OTHER_FENCING)

    # Without clusterd-guests, nothing would ever end the pause.
    if not await read_reports(cluster) and not await tree.read_ha_guests(cluster):
        report("no node runs clusterd-guests, so there is no HA to pause")
        return {"paused": False, "until": None, "changed": False, "unconfirmed": []}

    await _write_pause(session, pause.text, f"HA was paused for {format_duration(seconds)}")
    report(f"HA is paused for {format_duration(seconds)}: no guest is restarted automatically")

    ha_guests = await tree.read_ha_guests(cluster)
    if ha_guests:
        longest_grace_period = max(settings.grace_period for settings in ha_guests.values())
        downtime = seconds + longest_grace_period + MARGIN
        report.warn(f"if a node fails during the pause, its guests could be down for {format_duration(downtime)}")

    failures = await _update_fencers(session, "is paused")
    await _require_online_nodes_paused(session, failures)
    await _warn_of_offline_nodes(session, failures, ha_guests)
    return {"paused": True, "until": pause.since + seconds, "changed": True, "unconfirmed": list(failures)}


async def _require_online_nodes_paused(session: Session, failures: dict[str, str]) -> None:
    """Raise Failed if an online node has not confirmed the pause. failures: the result of `_update_fencers`."""
    nodes = (await session.cluster.nodes())["nodes"]
    online = {node["name"] for node in nodes if node["online"]}
    still_armed = [f"{name}: {reason}" for name, reason in failures.items() if name in online]
    if still_armed:
        text = f"HA is paused, but some guests would still be fenced ({'; '.join(still_armed)})"
        raise Failed(text, "run the command again when that is resolved, or run `clusterctl ha resume`")


async def _warn_of_offline_nodes(session: Session, failures: dict[str, str], ha_guests: dict[int, HaSettings]) -> None:
    """Name the guests of each offline node that has not confirmed the pause."""
    nodes = (await session.cluster.nodes())["nodes"]
    for node in nodes:
        if node["name"] not in failures:
            continue
        vmids = sorted(vmid for vmid, settings in ha_guests.items() if settings.node == node["id"])
        guests = label_list("VM", vmids)
        session.report.warn(
            f"{node['name']} is offline: it may still fence {guests}, and there is no failover during the pause"
        )


async def resume_ha(session: Session) -> PauseState:
    """End the HA pause, and wait until the fencers are armed again."""
    await session.join_group()
    changed = await _write_pause(session, "", "HA was resumed")
    session.report("HA is active again" if changed else "HA was not paused; nothing was changed")

    failures = await _update_fencers(session, "is active")
    for name, reason in failures.items():
        session.report.warn(
            f"{name} has not confirmed that self-fencing is active ({reason}): "
            "its guests cannot fail over until it confirms, or until the planned end of the pause"
        )
    return {"paused": False, "until": None, "changed": changed, "unconfirmed": list(failures)}


async def _write_pause(session: Session, text: str, event: str) -> bool:
    """Replace the pause's file, or delete it if `text` is empty. Return False if there was nothing to delete."""
    cluster = session.cluster
    while True:
        await tree.catch_up(cluster)
        file = await tree.read_file(cluster, HA_PAUSE)
        if not text and not file.revision:
            return False

        # The same text must start a new pause too. `write` skips an unchanged file, so pretend that it differs.
        change = tree.Change()
        change.write(HA_PAUSE, file._replace(text="\n"), text)
        with suppress(Conflict):
            await change.commit(cluster)
            break

    with suppress(ClientError):
        await cluster.write_log(event, tag="clusterd-guests")
    return True


async def _update_fencers(session: Session, outcome: str) -> dict[str, str]:
    """Wait until the fencers of all nodes that run HA guests have followed a pause or its end.

    Return node name -> the reason, for each node that has not confirmed the change.

    outcome: the words that report a fencer's new state, such as `is armed`.
    """
    ha_guests = await tree.read_ha_guests(session.cluster)
    owner_ids = {settings.node for settings in ha_guests.values()}
    nodes = (await session.cluster.nodes())["nodes"]
    names = [node["name"] for node in nodes if node["id"] in owner_ids]

    async def update(name: str) -> str:
        try:
            pending = (await session.ask(name, "update-guard", restart=False))["pending"]
        except ClientError as error:
            return error.message
        if pending:
            return f"it is busy with {label_list('VM', pending)}"
        session.report(f"self-fencing on {name} {outcome}")
        return ""

    reasons = await asyncio.gather(*map(update, names))
    return {name: reason for name, reason in zip(names, reasons, strict=True) if reason}
