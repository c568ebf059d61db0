"""The history of the cluster, newest entries first, by day. It is the same on all nodes."""

from __future__ import annotations

import shlex
import time
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from itertools import groupby
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.log_kinds import EVENTS, KINDS
from clusterd.control.responses.status import LogEntry, Status

SHOWN = 200
"""Number of entries on one page."""


async def load(request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
    """Return the log entries that match the filter form. Invalid filter values are flagged or ignored."""
    query = request.query_params
    names = [node["name"] for node in status["nodes"]]
    node = query.get("node") if query.get("node") in names else None
    kind = query.get("kind", "")
    kinds = [kind] if kind in KINDS else None if kind == "all" else EVENTS
    times = {name: _parse_time(query.get(name, "")) for name in ("from", "to")}
    limits = [limit for limit in (times["to"], _parse_number(query.get("before", ""))) if limit]
    found = await cluster.log(
        SHOWN + 1, node=node, kinds=kinds, since=times["from"] or None, until=min(limits, default=None)
    )
    entries = found["entries"][:SHOWN]
    form = {"node": node or "", "kind": kind, **{name: query.get(name, "") if times[name] else "" for name in times}}
    older = {**form, "before": entries[-1]["time"]} if len(found["entries"]) > SHOWN else None
    return {
        "days": _by_day(entries),
        "names": names,
        "kinds": KINDS,
        "form": form,
        "invalid": [name for name, value in times.items() if value is None],
        "older": older,
        "command": _command(node, kinds, form["from"], form["to"]),
        "yesterday": f"{datetime.now() - timedelta(1):%Y-%m-%dT%H:%M}",
        "zone": time.strftime("%Z"),
    }


def _parse_time(text: str) -> float | None:
    """Return the Unix time of a local date and time, 0 for an empty text, or None if it is invalid."""
    try:
        return max(0.0, datetime.fromisoformat(text).timestamp()) if text else 0.0
    except (ValueError, OverflowError):
        return None


def _parse_number(text: str) -> float:
    try:
        return float(text) if 0 < float(text) < 1e11 else 0.0
    except ValueError:
        return 0.0


def _by_day(entries: Sequence[LogEntry]) -> list[tuple[str, list[LogEntry]]]:
    """Group the cluster log entries by day, with a heading for each day."""
    return [(_heading(day), list(group)) for day, group in groupby(entries, lambda entry: _day_of(entry["time"]))]


def _day_of(moment: float) -> date:
    return date.fromtimestamp(moment)


def _heading(day: date) -> str:
    today = date.today()
    names = {today: "Today", today - timedelta(1): "Yesterday"}
    return names.get(day, day.strftime("%A, %Y-%m-%d"))


def _command(node: str | None, kinds: Sequence[str] | None, start: str, end: str) -> str:
    """Return the `clusterctl` command that shows the same log entries as the history page."""
    options = {"--of": node, "--kind": ",".join(kinds or ()), "--since": start, "--until": end}
    words = [word for option, value in options.items() if value for word in (option, value)]
    return shlex.join(["clusterctl", "log", *words])
