"""Defines the pages about guests: a list, and for each guest a page and its consoles."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient, NotFound
from clusterd.control.responses.status import Status
from clusterd.web.sections import Section
from guests.cluster import tree
from guests.cluster.console_socket import NAMES, Kind
from guests.cluster.overview import (
    GuestRow,
    consoles_of,
    describe_hardware,
    describe_state,
    find_other_manager,
    read_overview,
    read_reports,
)
from guests.cluster.recovery_nodes import read_recovery_nodes
from guests.web.consoles import load_page, open_console
from guests.web.dialogs import DIALOGS

_ORDERS: dict[str, Callable[[GuestRow], Any]] = {
    "id": lambda row: row["id"],
    "name": lambda row: row["name"].casefold(),
    "node": lambda row: row["node"],
    "state": describe_state,
    "memory": lambda row: row["memory_mib"] or 0,
}


def select_guests(rows: Iterable[GuestRow], find: str, sort: str) -> list[GuestRow]:
    """Return the guests that match every word of `find`, in the order `sort`, which a leading `-` reverses."""

    def matches(row: GuestRow) -> bool:
        text = " ".join((str(row["id"]), row["name"], row["node"], describe_state(row), *row["addresses"])).casefold()
        return all(word in text for word in find.casefold().split())

    return sorted(filter(matches, rows), key=_ORDERS.get(sort.lstrip("-"), _ORDERS["id"]), reverse=sort[:1] == "-")


async def count_running(cluster: AsyncClient) -> dict[str, int]:
    reports = await read_reports(cluster)
    return {
        node: sum(bool(one.since) and one.state in ("running", "moving") for one in report.guests.values())
        for node, report in reports.items()
    }


async def load_list(request: Request, cluster: AsyncClient, _: Status) -> Mapping[str, Any]:
    overview = await read_overview(cluster)
    find = request.query_params.get("find", "")[:100]
    sort = request.query_params.get("sort", "id")[:10]
    return {
        "find": find,
        "sort": sort,
        "guests": [{**row, "words": describe_state(row)} for row in select_guests(overview.guests, find, sort)],
        "idle_nodes": [
            node["name"] for node in overview.nodes if node["online"] and node["name"] not in overview.reports
        ],
        "has_service": bool(overview.reports),
        "managed_elsewhere": await find_other_manager(cluster),
    }


async def load_one(request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
    vmid = request.path_params["vmid"]
    overview = await read_overview(cluster)
    row = next((row for row in overview.guests if row["id"] == vmid), None)
    if row is None:
        raise NotFound(f"there is no guest {vmid}", "it may have been destroyed")
    guest = await tree.require_guest(cluster, vmid, linearizable=False)
    is_orphan = not any(node["online"] and node["name"] == row["node"] for node in overview.nodes)
    return {
        "guest": {**row, "words": describe_state(row)},
        "hardware": describe_hardware(guest, row),
        "consoles": {kind: NAMES[kind] for kind in consoles_of(guest)},
        "file": guest.path,
        "is_orphan": is_orphan,
        "recovery_nodes": await read_recovery_nodes(cluster, guest) if is_orphan else [],
        "problems": [one for one in status["problems"] if one.get("guest") == vmid],
        "managed_elsewhere": await find_other_manager(cluster),
    }


_CONSOLES: dict[str, Kind] = {"/guests/{vmid:int}/screen": "screen", "/guests/{vmid:int}/console": "console"}
SECTION = Section(
    "Guests",
    Path(__file__).with_name("templates"),
    {
        "/guests": ("guests.html", load_list),
        "/guests/{vmid:int}": ("guest.html", load_one),
        **{path: ("guest_console.html", partial(load_page, kind)) for path, kind in _CONSOLES.items()},
    },
    DIALOGS,
    {path: partial(open_console, kind) for path, kind in _CONSOLES.items()},
    count_running,
)
