"""`guest migrate`, `drain` and `take`."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from clusterd.cli.context import CommandContext
from clusterd.cli.output import print_error
from clusterd.client import ClientError, Failed, UsageError
from clusterd.paths import DATACENTER
from clusterd.text import format_age
from guests.cli.session import Session, command
from guests.cluster import tree
from guests.cluster.orphans import read_takers
from guests.cluster.overview import GuestRow, read_overview, read_reports
from guests.cluster.tree import Guest
from guests.config.options import read_workers


@command
async def migrate(session: Session) -> int:
    context, guest = session.context, await session.guest()
    if guest.node == context["NODE"]:
        return await _report_no_change(session, guest)
    _, moved = await session.ask_owner(
        "migrate", node=context["NODE"], wishes=_wishes(context, bool(context["online"]))
    )
    if moved["online"] and moved["type"] == "insecure":
        session.steps.warn("insecure: anyone on that network can read the guest's memory")
    answer = {"id": context["ID"], **moved, "dry_run": bool(context["dry-run"]), "changed": not context["dry-run"]}
    return session.finish(answer, _describe_move(context["ID"], moved, bool(context["dry-run"])))


async def _report_no_change(session: Session, guest: Guest) -> int:
    """Report success for a command that is repeated. Raises NoQuorum, because the guest may have moved again."""
    await tree.catch_up(session.cluster)
    answer = {"id": guest.vmid, "node": guest.node, "changed": False}
    return session.finish(answer, f"guest {guest.vmid} is already on {guest.node}; nothing was changed")


def _wishes(context: CommandContext, online: bool) -> dict[str, Any]:
    """Return the fields of the service's Wishes."""
    return {
        "online": online,
        "max_pause": context["max-pause"],
        "dry_run": bool(context["dry-run"]),
        "network": context["network"],
        "secure": None if context["type"] is None else context["type"] == "secure",
        "limit": context["bwlimit"],
    }


def _describe_move(vmid: int, moved: dict[str, Any], dry_run: bool) -> str:
    if dry_run:
        parts = [*moved["disks"], *(["its memory"] if moved["online"] else [])]
        copied = f", copying {' and '.join(parts)} to {moved['address']}" if parts else ""
        return f"guest {vmid} can move from {moved['from']} to {moved['node']}{copied}"
    if moved["pause_s"] is None:
        return f"guest {vmid} is on {moved['node']} now"
    return f"guest {vmid} runs on {moved['node']} now; it was paused for {moved['pause_s'] * 1000:.0f} ms"


@command
async def drain(session: Session) -> int:
    context, cluster = session.context, session.cluster
    source = (await tree.require_node(cluster, context["NODE"]))["name"]
    await session.exchange()
    await tree.catch_up(cluster)
    overview = await read_overview(cluster)
    rows = sorted((row for row in overview.guests if row["node"] == source), key=lambda row: -(row["memory_mib"] or 0))
    free = {name: report.memory for name, report in overview.reports.items() if name != source}
    if context["to"]:
        free = {(await tree.require_node(cluster, context["to"]))["name"]: 0}
    workers = asyncio.Semaphore(read_workers((await tree.read_file(cluster, DATACENTER)).text))

    async def move(row: GuestRow) -> dict[str, Any]:
        async with workers:
            try:
                moved = await _move_away(session, row, free)
            except ClientError as error:
                session.steps.warn(f"guest {row['id']}: {error.message}")
                return {"id": row["id"], "node": None, "error": error.as_dict()}
        session.steps(_describe_move(row["id"], moved, bool(context["dry-run"])))
        return {"id": row["id"], "node": moved["node"], "error": None}

    results = sorted(await asyncio.gather(*map(move, rows)), key=lambda result: result["id"])
    answer = {"node": source, "dry_run": bool(context["dry-run"]), "guests": results}
    if left := [str(result["id"]) for result in results if result["error"]]:
        if context.json:
            context.print_json(answer)
        print_error(f"{len(left)} of {len(rows)} guests stay on {source}: {', '.join(left)}")
        return 1
    return session.finish(answer, f"{source} {'can be drained' if context['dry-run'] and rows else 'has no guests'}")


async def _move_away(session: Session, row: GuestRow, free: dict[str, int]) -> dict[str, Any]:
    """Move a guest to the best node that can run it. free: the MiB that each node has left; updated."""
    wishes, holders = _wishes(session.context, online=True), {copy["node"] for copy in row["copies"]}
    refusal: ClientError = Failed("clusterd-guests is not running on any other node")
    needed = 0 if row["state"] == "stopped" else row["memory_mib"] or 0
    for node in sorted(free, key=lambda name: (name not in holders or free[name] < needed, -free[name], name)):
        session.check_interrupt()
        free[node] -= needed
        arguments: dict[str, Any] = {"vmid": row["id"], "node": node, "quiet": True}
        try:
            checked = await session.ask(row["node"], "migrate", **arguments, wishes={**wishes, "dry_run": True})
        except ClientError as error:
            free[node] += needed
            refusal = error
            continue
        session.check_interrupt()
        return checked if wishes["dry_run"] else await session.ask(row["node"], "migrate", **arguments, wishes=wishes)
    raise refusal


@command
async def take(session: Session) -> int:
    context, guest = session.context, await session.guest()
    vmid, source, target = guest.vmid, context["from"], context["to"] or await _choose_taker(session, guest)
    if guest.node != source and context["to"] in (None, guest.node):
        await tree.require_node(session.cluster, source)
        return await _report_no_change(session, guest)
    if source == target:
        raise UsageError(f"{source} cannot take a guest from itself", "run this command on another node")
    found = await session.ask(target, "take", vmid=vmid, node=source, confirmed=None)
    _print_findings(session, source, target, found)
    answer = {
        "id": vmid,
        "from": source,
        "node": target,
        "copy_time": found["copy_time"],
        "changed": not context["dry-run"],
        "dry_run": bool(context["dry-run"]),
    }
    if context["dry-run"]:
        return session.finish(answer, f"{target} can take guest {vmid}")
    if not found["fenced"]:
        await session.confirm(f"Is {source} switched off? (yes/no)", context["yes"])
    if found["copy_time"]:
        await session.confirm(
            f"Use the copy that is {_age(found['copy_time'])} old? (yes/no)", context["use-copy"], "--use-copy"
        )
    await session.ask(target, "take", vmid=vmid, node=source, confirmed=found["confirm"])
    then = (
        "It is protected, so it starts by itself."
        if found["protected"]
        else f"To start it, run: {session.hint(f'start {vmid}')}"
    )
    return session.finish(answer, f"guest {vmid} belongs to {target} now", then)


async def _choose_taker(session: Session, guest: Guest) -> str:
    """Return the node with the newest copy, else this one, unless only others can take the guest."""
    me, reports = (await tree.require_node(session.cluster))["name"], await read_reports(session.cluster)
    able = await read_takers(session.cluster, guest) or list(reports)
    copies = {name: reports[name].copies.get(guest.vmid, 0) for name in able if name in reports}
    return max(copies, key=lambda name: (copies[name], name == me), default=me)


def _print_findings(session: Session, source: str, target: str, found: dict[str, Any]) -> None:
    steps = session.steps
    steps(f"the cluster is quorate, and {source} is not a member")
    steps(f"{target} has the guest's hardware, bridges and storages")
    if found["copy_time"]:
        made = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(found["copy_time"]))
        steps.warn(
            f"its copy of the local disks is from {made}, {_age(found['copy_time'])} old: later changes are lost"
        )
    if found["fenced"]:
        steps(f"the guest is protected, so {source} has killed it by now")
        return
    steps.warn(f"if {source} is only cut off, the guest still runs there")
    if found["unlocked"]:
        steps.warn(f"{', '.join(found['unlocked'])}: block devices have no lock, so two may run and destroy the data")
    if found["locked"]:
        steps.warn(f"{', '.join(found['locked'])}: QEMU's lock then refuses a start, if the file system shares locks")


def _age(then: float) -> str:

    return format_age(time.time() - then)
