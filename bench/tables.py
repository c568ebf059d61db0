"""Prints results as tables: each subject's figures, ratios to each peer, budgets, and changes since an older run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from bench.budgets import ABOVE_FLOOR, FLOOR, Verdict
from bench.compare import Change
from bench.report import Report, number, spread
from bench.stats import Spread
from bench.summary import OURS, PEERS, RECORDED, Rounds, Row, figures, ratio

_RATIO = "clusterd / peer"


def suite(report: Report, rows: Sequence[Row], title: str, note: str) -> None:
    """Print the tables of a suite, one for latencies and one for single figures.

    rows: of one suite. The note is printed below the last table.
    """
    if not report.has_details:
        return
    values, latencies = _values(rows), _latencies(rows)
    if latencies:
        head = ["us", "", "p50 (range)", "p99 (range)", "p99.9", "most", "count", _RATIO]
        report.table(title, head, latencies, "" if values else note, texts=2)
    if values:
        head = ["", "", "unit", "median (range)", "runs", _RATIO]
        report.table(title, head, values, note, texts=3)


def _values(rows: Sequence[Row]) -> list[list[str]]:
    lines = []
    for what, subjects in figures(rows).items():
        if what.of == "value":
            name = ", ".join(filter(None, (what.case, what.measure)))
            for subject, rounds in subjects.items():
                each = spread(Spread.of(rounds.values()))
                lines.append([name, _named(subject), what.unit, each, str(len(rounds)), _ratio(subjects, subject)])
    return lines


def _latencies(rows: Sequence[Row]) -> list[list[str]]:
    groups: dict[tuple[str, str], dict[str, list[Row]]] = {}
    for row in rows:
        if "p50" in row:
            subjects = groups.setdefault((row["case"], row.get("measure", "")), {})
            subjects.setdefault(row["subject"], []).append(row)
    found = {(what.case, what.measure, what.of): subjects for what, subjects in figures(rows).items()}
    lines = []
    for (case, measure), subjects in groups.items():
        for subject, each in subjects.items():
            p50, p99 = (_or_none(_recorded_spread(each, of)) for of in ("p50", "p99"))
            tail = [number(told.median) if (told := _recorded_spread(each, "p999")) else ""]
            tail += [number(told.most) if (told := _recorded_spread(each, "most")) else ""]
            count = f"{sum(row['count'] for row in each):,}" if "count" in each[0] else ""
            pairs = [_pairs(found.get((case, measure, of), {}), subject) for of in ("p50", "p99")]
            ratios = ", ".join(f"{number(each.median)}x" for each in pairs if each)
            name = ", ".join(filter(None, (case, measure)))
            lines.append([name, _named(subject), p50, p99, *tail, count, ratios])
    return lines


def _recorded_spread(rows: Sequence[Row], figure: str) -> Spread | None:
    """Return a figure's spread over the rounds, or None if no row contains it. Recorded figures lack some fields."""
    values = [row[figure] for row in rows if figure in row]
    return Spread.of(values) if values else None


def _named(subject: str) -> str:
    return f"{subject}, recorded" if subject in RECORDED else subject


def _ratio(subjects: Mapping[str, Rounds], peer: str) -> str:
    pairs = _pairs(subjects, peer)
    return f"{spread(pairs)}x" if pairs else ""


def _pairs(subjects: Mapping[str, Rounds], peer: str) -> Spread | None:
    """Return the ratios to this peer, round by round; None for clusterd itself."""
    if peer not in PEERS or not {OURS, peer} <= subjects.keys():
        return None
    return ratio(subjects[OURS], subjects[peer])


def verdict_lines(verdicts: Sequence[Verdict]) -> list[str]:
    """Return the verdict on the 5 ms, and then the table of all budgets, in lines of at most 80 characters."""
    lines = []
    if tails := [one for one in verdicts if one.budget.peer == FLOOR]:
        worst = max(tails, key=lambda one: (not one.met, one.ours.most))
        slow = f", within {ABOVE_FLOOR:g} ms of this machine's floor" if worst.ours.most > 5 else ""
        lines += [f"The budget of 5 ms {f'holds{slow}' if worst.met else 'is MISSED'}."]
        lines += [f"Worst: {worst.budget.work}, {_quantity(worst.ours.most, 'ms')}."]
    rows = [["work", "clusterd", "peer", "", "ratio", ""]] if verdicts else []
    for one in verdicts:
        unit, ratio = one.budget.what.unit, number(one.ratio.median) if one.ratio else ""
        peer = [_quantity(one.peer.median, unit), one.budget.peer or ""] if one.peer else ["", ""]
        met = {True: "met", False: "MISSED", None: ""}[one.met]
        rows.append([one.budget.work, _quantity(one.ours.median, unit), *peer, ratio, met])
    lines += ["{:33}{:>12}{:>12} {:8}{:>6}  {}".format(*row).rstrip() for row in rows]
    return lines + [f"Not judged: {why}." for why in dict.fromkeys(one.why for one in verdicts) if why]


def _quantity(value: float, unit: str) -> str:
    return f"{value:g}" if unit == "verdicts" else f"{number(value)} {'/s' if unit.endswith('/s') else unit}"


def _or_none(each: Spread | None) -> str:
    return spread(each) if each else ""


def changes(report: Report, found: Sequence[Change], old: str) -> None:
    lines = []
    for change in found:
        share = f"{(change.new.median / change.old.median - 1) * 100:+.0f} %" if change.old.median else ""
        what = change.what
        lines.append([str(what), change.verdict, what.unit, spread(change.old), spread(change.new), share])
    note = "noise: the ranges of the rounds overlap, or the medians are within 3 %. unsure: a single round."
    report.table(f"Against {old}", ["clusterd", "", "unit", "then", "now", "change"], lines, note, texts=3)
