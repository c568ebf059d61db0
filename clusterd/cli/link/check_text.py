"""Renders the result of `link check`: a table of measurements, then the verdict."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Group, RenderableType
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from clusterd.admin.link.check import Finding
from clusterd.control.responses.network import ProbeRow
from clusterd.text import format_milliseconds, format_percent, printable

_COLORS = {"good": "green", "usable": "yellow", "bad": "bold red"}
_SUMMARY = {
    "good": "This network is suitable for a cluster.",
    "usable": "This network is usable for a cluster, but not ideal.",
    "bad": "This network is not suitable for a cluster.",
}

_NOT_LISTENING = "Some hosts could not be measured, because clusterd is not running there."


def measurements(rows: Sequence[ProbeRow], findings: Sequence[Finding], fit: str) -> RenderableType:
    """Return a table with one row per path, sorted by link, followed by the findings and a summary."""
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for name in ("Link", "To", "Address"):
        table.add_column(name, overflow="fold")
    for name in ("Latency", "Longest", "Jitter", "Lost", "MTU"):
        table.add_column(name, justify="right", no_wrap=True)
    for row in sorted(rows, key=lambda row: row["link"]):
        address = row["remote"].rpartition(":")[0].strip("[]")
        name = "" if row["name"] == address else printable(row["name"])
        table.add_row(str(row["link"]), name, address, *_figures(row))
    lines: list[RenderableType] = [table, Text("")]
    for finding in findings:
        lines.append(Text(printable(finding["message"]), _COLORS[finding["level"]]))
        if finding["advice"]:
            lines.append(Padding(Text(printable(finding["advice"])), (0, 0, 0, 2)))
        if finding["command"]:
            lines.append(Padding(Text(finding["command"], "bold"), (0, 0, 0, 4)))
    summary = _NOT_LISTENING if _only_refused(rows, findings) else _SUMMARY[fit]
    return Group(*lines, Text(""), Text(summary, _COLORS[fit]))


def _only_refused(rows: Sequence[ProbeRow], findings: Sequence[Finding]) -> bool:
    """Return True if the only problems are hosts that refuse the packets because no process is listening there."""
    refused = {(row["link"], row["name"]) for row in rows if row["state"] == "refused"}
    bad = {(finding["link"], name) for finding in findings if finding["level"] == "bad" for name in finding["nodes"]}
    return bool(bad) and bad <= refused


def _figures(row: ProbeRow) -> tuple[Text | str, ...]:
    if not row["answered"]:
        state = {"refused": "refused", "unmeasured": "-"}.get(row["state"], "no reply")
        return Text(state, _COLORS["bad"] if state != "-" else ""), "", "", "", ""
    return (
        format_milliseconds(row["latency_s"] or 0.0),
        format_milliseconds(row["latency_max_s"] or 0.0),
        format_milliseconds(row["jitter_s"] or 0.0),
        _both(format_percent(row["loss_there"] or 0.0), format_percent(row["loss_back"] or 0.0)),
        _both(str(row["mtu_there"] or "-"), str(row["mtu_back"] or "-")),
    )


def _both(there: str, back: str) -> str:
    """Format a path's measurements in both directions as `there/back`, or as one value if they are equal."""
    return there if there == back else f"{there.removesuffix(' %')}/{back}"
