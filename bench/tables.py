"""Prints results as tables: each subject's figures, ratios to each peer, budgets, and changes since an older run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from bench.budgets import Verdict
from bench.compare import Change
from bench.report import Report, number, spread
from bench.stats import Spread
from bench.summary import OURS, PEERS, RECORDED, Rounds, Row, figures, ratio

_RATIO = "clusterd / peer"


def suite(report: Report, rows: Sequence[Row], title: str, note: str) -> None:
    """Print the tables of a suite, one for latencies and one for single figures.

    rows: of one suite. The note is printed below the last table.
    """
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


def budgets(report: Report, verdicts: Sequence[Verdict]) -> None:
    """Print the measured budgets, and a line with the reason for each of the others."""
    lines = []
    for verdict in verdicts:
        if verdict.met is None:
            continue
        ours, peer, pairs = (_or_none(each) for each in (verdict.ours, verdict.peer, verdict.ratio))
        ratio, floor = f"{pairs}x" if pairs else "", _or_none(verdict.floor)
        met = "met" if verdict.met else "MISSED"
        budget = verdict.budget
        lines.append([budget.work, met, budget.what.unit, ours, peer, ratio, floor, budget.words])
    if lines:
        report.table("Budgets", ["", "", "unit", "ours", "peer", "ratio", "floor", "budget"], lines, texts=3)
    others: dict[str, list[str]] = {}
    for verdict in verdicts:
        if verdict.met is None:
            others.setdefault(verdict.why, []).append(verdict.budget.work)
    for why, works in others.items():
        report.line(f"not judged, {why}: {'; '.join(works)}")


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
