"""`guest release`: lets the guests of a restored cluster run again (clusterd/config/held_guests.py)."""

from __future__ import annotations

import asyncio

from clusterd.client import ClientError, Failed
from clusterd.text import join_first
from guests.cli.session import Session, command
from guests.cluster import boot_order, tree


@command
async def release(session: Session) -> int:
    await session.catch_up()
    cluster, dry_run = session.cluster, bool(session.context["dry-run"])
    held, nodes = await tree.read_held(cluster), {node["name"] for node in (await cluster.nodes())["nodes"]}
    owners = {vmid: node for vmid, node in (await tree.read_owners(cluster)).items() if vmid in held}
    if absent := sorted(vmid for vmid, node in owners.items() if node not in nodes):
        text = f"these guests stay held, because their nodes are not in the cluster: {join_first(absent)}"
        session.steps.warn(f"{text}; add their nodes or move their files, then run the command again")
    guests = await tree.read_guests(cluster, {vmid: node for vmid, node in owners.items() if node in nodes})
    starting = boot_order.choose_guests(guests, await tree.read_protections(cluster))
    released, started = [guest.vmid for guest in guests], [guest.vmid for guest in starting]
    answer = {"released": released, "started": started, "held": absent, "dry_run": dry_run}
    if not guests:
        return session.finish(answer, "there is no guest to release; nothing was changed")
    outcome = f"released: {join_first(released)}; of these, started: {join_first(started) or 'none'}"
    if dry_run:
        return session.finish(answer, f"would be {outcome}")
    await session.exchange()  # checks the rights and the manager before the question
    question = "If the original cluster still runs these guests, their disks are destroyed. Is it off? (yes/no)"
    await session.confirm(question, bool(session.context["yes"]))
    for vmid in sorted({*released} - {*started}):
        await tree.release(cluster, vmid)
    failed = []
    for guest in starting:
        session.check_interrupt()
        try:
            await session.ask(guest.node, "start", vmid=guest.vmid)
            await asyncio.sleep(boot_order.startup_of(guest).up if guest != starting[-1] else 0)
        except ClientError as error:
            session.steps.warn(f"guest {guest.vmid} did not start: {error.message}")
            failed.append(guest.vmid)
    if failed:
        raise Failed(f"not started: {join_first(failed)}", f"remove the cause, then run `{session.hint('start ID')}`")
    return session.finish(answer, outcome)
