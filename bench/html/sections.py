"""Builds a section of the page for each suite, measured or not."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from bench.html import charts, distributions, units
from bench.html.blocks import (
    NOTHING,
    Block,
    Ratios,
    Table,
    by,
    curves,
    dots,
    everything,
    figures,
    named,
    of_case,
    series,
    subjects,
    values,
)
from bench.html.charts import Line
from bench.html.results import Results, Row
from bench.stats import Spread


@dataclass(frozen=True, slots=True)
class Section:
    """A section of the page.

    how:    what was measured.
    note:   the suite's own remarks.
    blocks: empty if the suite did not run.
    """

    suite: str
    title: str
    how: str
    note: str = ""
    blocks: list[Block] = field(default_factory=list)


def sections(results: Results) -> list[Section]:
    """Return the suites that have results, in the order of the page, followed by unknown ones."""
    found = [
        Section(suite, title, how, results.notes.get(suite, ""), make(results.of(suite)))
        for suite, title, how, make in _PAGE
    ]
    names = {section.suite for section in found} | {"budgets"}
    others = sorted({row.suite for row in results.rows} - names)
    for one in others:
        title, how = _MORE.get(one, (one, ""))
        found.append(Section(one, title, how, results.notes.get(one, ""), everything(results.of(one))))
    return [section for section in found if section.blocks]


def _throughput(rows: Sequence[Row]) -> list[Block]:
    """Plot messages and bytes by size if the cases are sizes."""
    sized = [row for row in figures(rows) if units.size_in(row.case) and row.unit == "messages/s"]
    if len({row.case for row in sized}) < 2:
        return everything(rows)
    ratios = Ratios(rows)
    cases = {units.size_in(case) or 0.0: (case, each) for case, each in sorted(by(sized, of_case))}
    names = [name for name, _ in subjects(sized)]
    blocks = []
    for title, unit, factor in (("Messages per second", "messages/s", 0.0), ("Megabytes per second", "MB/s", 1e-6)):
        found: dict[str, dict[float, float]] = {name: {} for name in names}
        for size, (_, each) in sorted(cases.items()):
            for name, some in subjects(each):
                found[name][size] = Spread.of(values(some)).median * (size * factor or 1.0)
        lines = [Line(name, name, list(points.items())) for name, points in found.items()]
        peers = [
            name
            for name in names
            if factor == 0 and any(ratios.short(c, r[0].measure, name) for c, r in cases.values())
        ]
        table = []
        for size, (case, each) in sorted(cases.items()):
            told = [units.number(found[name][size]) if size in found[name] else NOTHING for name in names]
            table.append([units.size(size), *told, *(ratios.short(case, each[0].measure, name) for name in peers)])
        head = [unit, *names, *(f"ratio to {name}" for name in peers)]
        drawing = charts.by_number(lines, unit, "message size", f"{unit} by message size", sizes=True)
        blocks.append(Block(title, drawing, Table(head, table)))
    return [*blocks, *everything([row for row in rows if all(row is not one for one in sized)])]


def _scale(rows: Sequence[Row]) -> list[Block]:
    """Plot each measure by the number of nodes. Cases whose names differ in other ways get separate plots."""
    placed, others = [], []
    for row in rows:
        number, rest = units.nodes_in(row.case)
        nodes = row.number("nodes") or number
        value = row.number("value")
        middle = row.number("p50") if value is None else value
        if nodes and middle is not None:
            placed.append((row, rest, float(nodes), middle))
        else:
            others.append(row)
    blocks = []
    for (measure, unit, rest), group in by(placed, lambda one: (one[0].measure, one[0].unit, one[1])):
        lines = []
        for name, _ in subjects([row for row, *_ in group]):
            mine = by((one for one in group if one[0].subject == name), lambda one: one[2])
            points = sorted((nodes, Spread.of(middle for *_, middle in each).median) for nodes, each in mine)
            lines.append(Line(name, name, points))
        median = "median" if distributions.is_distribution(group[0][0]) else ""
        title = named(rest, f"{measure}, {median}" if median else measure, unit)
        blocks.append(Block(title, charts.by_number(lines, unit, "nodes", f"{title}: by number of nodes")))
    return [*blocks, *everything(others)]


def _store(rows: Sequence[Row]) -> list[Block]:
    return [*dots(rows), *curves(rows), *series(rows)]


def _jitter(rows: Sequence[Row]) -> list[Block]:
    return [*series(rows, limit=(0.005, "limit 5 ms")), *curves(rows), *dots(rows)]


def _idle(rows: Sequence[Row]) -> list[Block]:
    """Return a table with a row for each subject and a column for each measure."""
    found = figures(rows)
    if not found:
        return []
    columns = list(dict.fromkeys((row.measure, row.unit) for row in found))
    lines = []
    for case, some in by(found, of_case):
        lines.append([case])
        for name, group in subjects(some):
            cells = []
            for column in columns:
                each = values(row for row in group if (row.measure, row.unit) == column)
                cells.append(units.quantity(Spread.of(each).median, column[1]) if each else NOTHING)
            lines.append([name, *cells])
    return [Block("", table=Table(["", *(measure for measure, _ in columns)], lines))]


_MORE = {
    "floors": ("The floor", "The minimum for a round trip and a synced write on this machine, without any cluster.")
}
"""Titles of sections that are not suites, shown only if they have results."""

_PAGE: tuple[tuple[str, str, str, Callable[[Sequence[Row]], list[Block]]], ...] = (
    (
        "latency",
        "Delivery latency",
        "From submitting a message to the local daemon until the cluster delivers it in order. The plots "
        "stretch the right end, which shows the rare late messages: at 99.9 %, one in a thousand took longer.",
        curves,
    ),
    (
        "throughput",
        "Throughput",
        "All nodes send as much as they can. The slowest node's deliveries are counted.",
        _throughput,
    ),
    ("pps", "Packets", "Packets that the nodes send while they send as much as they can.", dots),
    (
        "failover",
        "A node fails",
        "From the fault until clients of the other nodes are notified of the new membership. Each dot is a run; the "
        "bar is the median.",
        everything,
    ),
    (
        "arbiter",
        "Two nodes and an arbiter",
        "From a failure until the remaining node can write, or for corosync, until its clients are notified that it is "
        "quorate.",
        everything,
    ),
    (
        "links",
        "A link fails",
        "Under load, a link is cut or starts to drop large packets: the time until deliveries continue.",
        everything,
    ),
    ("store", "Durable writes", "Each write is answered when it is on disk on all required nodes.", _store),
    (
        "distance",
        "Several sites",
        "A letter is a node's site, and the time is the round trip between sites. corosync only delivers a message. "
        "For etcd, which writes at its leader, an election counts as a lost quorum.",
        dots,
    ),
    (
        "mount",
        "Files of the mounted tree",
        "File operations of ordinary programs. When a file is closed, its data is on disk on a majority. The "
        "figures of pmxcfs were recorded once on another machine, and it does not sync.",
        everything,
    ),
    (
        "jitter",
        "Latency under load",
        "From submission in one daemon to delivery in each daemon, while the machine has other load.",
        _jitter,
    ),
    ("scale", "More nodes", "The same load with an increasing number of nodes.", _scale),
    ("idle", "Idle", "The cost of a daemon in an idle cluster.", _idle),
)
