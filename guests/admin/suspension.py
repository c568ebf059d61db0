"""Suspends the protection of all guests while too many nodes sleep, and restores it.

A guest is noted before it is unprotected, and the note goes only after it is protected again. So either step can be
repeated.
"""

from __future__ import annotations

from contextlib import suppress

from clusterd.client import AsyncClient, ClientError, Conflict
from clusterd.paths import UNPROTECTED_GUESTS
from guests.admin.session import Session
from guests.cluster import tree
from guests.config.unprotected import format_unprotected, parse_unprotected
from guests.core.majority import LEAST_VOTES, configured_votes


async def suspend(session: Session) -> list[int]:
    """Unprotect and note the guests of all online nodes, and return their numbers. Raises ClientError."""
    cluster, done = session.cluster, []
    await tree.catch_up(cluster)
    owners, online = (
        await tree.read_owners(cluster),
        {one["name"] for one in (await cluster.nodes())["nodes"] if one["online"]},
    )
    for vmid, protection in sorted((await tree.read_protections(cluster)).items()):
        if owners.get(vmid) in online:
            await note(cluster, vmid, protection.patience)
            await session.ask_owner(await session.read_guest(vmid), "unprotect")
            session.report(f"guest {vmid} is unprotected until `node wake` brings back {LEAST_VOTES} votes")
            done.append(vmid)
    return done


async def resume(session: Session) -> list[int]:
    """Protect the noted guests again if the cluster has enough votes. Return those for which that has failed."""
    cluster, failed = session.cluster, []
    await tree.catch_up(cluster)
    if configured_votes(await cluster.status()) < LEAST_VOTES:
        return []
    owners = await tree.read_owners(cluster)
    for vmid, patience in parse_unprotected((await tree.read_file(cluster, UNPROTECTED_GUESTS)).text).items():
        try:
            if vmid in owners:
                await session.ask_owner(await session.read_guest(vmid), "protect", patience=patience, dry_run=False)
                session.report(f"guest {vmid} is protected again")
            await note(cluster, vmid, None)
        except ClientError as error:
            session.report.warn(f"guest {vmid} is still unprotected: {error.message}")
            failed.append(vmid)
    return failed


async def note(cluster: AsyncClient, vmid: int, patience: int | None) -> None:
    """Note a guest's usual patience, or remove its note if `patience` is None."""
    while True:
        file, change = await tree.read_file(cluster, UNPROTECTED_GUESTS), tree.Change()
        known = parse_unprotected(file.text)
        if known.pop(vmid, None) == patience:
            return
        change.write(UNPROTECTED_GUESTS, file, format_unprotected(known | ({vmid: patience} if patience else {})))
        with suppress(Conflict):
            await change.commit(cluster)
            return
        await tree.catch_up(cluster)
