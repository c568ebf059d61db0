"""Result lines become figures, ratios, budgets and changes, and an interrupted full run continues."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from bench import arguments, budgets, results, running, tables
from bench.compare import changes
from bench.contest import Figures, retry
from bench.histogram import figures as distribution
from bench.place import Trouble
from bench.report import Report
from bench.stats import Spread
from bench.summary import figures, ratios

Line = dict[str, Any]


def lines(suite: str, case: str, measure: str, unit: str, **rounds: list[float]) -> Iterator[Line]:
    """Yield a result line for each round of each subject."""
    for subject, values in rounds.items():
        for turn, value in enumerate(values, 1):
            about = {"suite": suite, "case": case, "subject": subject, "measure": measure, "unit": unit}
            yield {**about, "round": turn, "value": value}


def test_ratio_is_round_by_round() -> None:
    """Each round is divided by the peer's neighboring round, because a slow minute on the machine affects both."""
    rows = lines("throughput", "64 B", "delivered", "messages/s", clusterd=[100, 10, 60], corosync=[50, 5, 20])
    (line,) = ratios(figures(rows))
    assert line["ratio"] == {"median": 2.0, "least": 2.0, "most": 3.0}
    assert (line["peer"], line["case"]) == ("corosync", "64 B")


@pytest.mark.parametrize(("ours", "met"), [([1300, 1400], True), ([1100, 1200], False)])
def test_budget_by_ratio(ours: list[float], met: bool) -> None:
    """The goal is three times corosync's rate. Suites that did not run have no verdict."""
    rows = list(lines("throughput", "1600 B", "delivered", "messages/s", clusterd=ours, corosync=[400, 450]))
    (verdict,) = budgets.judge(rows)
    assert verdict.met is met
    assert verdict.line()["budget"] == "≥ 3x"


@pytest.mark.parametrize(
    ("ours", "floor", "first"),
    [
        ([1, 4.9], [0.1, 0.1], "The budget of 5 ms holds."),
        ([1, 1, 5.1], [9, 9, 1.9], "The budget of 5 ms is MISSED."),
        ([6.9], [4], "The budget of 5 ms holds, within 3 ms of this machine's floor."),
        ([7.1], [4], "The budget of 5 ms is MISSED."),
        ([5.1], [], "The budget of 5 ms is MISSED."),
    ],
)
def test_each_round_is_judged_by_its_own_floor(ours: list[float], floor: list[float], first: str) -> None:
    rows = list(lines("jitter", "disk flood", "p99.9, real-time", "ms", clusterd=ours, floor=floor))
    assert tables.verdict_lines(budgets.judge(rows))[0] == first


def test_budget_without_its_peer_is_not_judged() -> None:
    (verdict,) = budgets.judge(list(lines("throughput", "64 B", "delivered", "messages/s", clusterd=[5])))
    assert verdict.met is None
    assert "corosync" in verdict.why


def test_the_whole_verdict_fits_on_a_terminal() -> None:
    wide = Spread.of([123_456.0])
    told = tables.verdict_lines([budgets.Verdict(one, False, wide, wide, Spread.of([10.0])) for one in budgets.BUDGETS])
    assert len(told) <= 24 and max(map(len, told)) <= 80


@pytest.mark.parametrize(
    ("old", "new", "verdict"),
    [
        ([100, 110, 105], [200, 210, 220], "better"),
        ([200, 210, 220], [100, 110, 105], "worse"),
        ([100, 110, 150], [140, 160, 170], "noise"),
        ([100.0, 100.1], [102.0, 102.1], "noise"),
        ([100], [200], "unsure"),
    ],
)
def test_changes_are_separated_from_noise(old: list[float], new: list[float], verdict: str) -> None:
    """Overlapping ranges count as noise, and a change between single rounds is unsure."""
    about = ("throughput", "64 B", "delivered", "messages/s")
    (change,) = changes(list(lines(*about, clusterd=old)), list(lines(*about, clusterd=new)))
    assert change.verdict == verdict


def test_less_is_better_for_times() -> None:
    """The unit of a figure determines whether less is better."""
    about = ("failover", "killed, 3 nodes", "new verdict", "ms")
    (change,) = changes(list(lines(*about, clusterd=[900, 950])), list(lines(*about, clusterd=[600, 650])))
    assert change.verdict == "better"


def test_percentiles_of_a_distribution() -> None:
    """HdrHistogram keeps three significant digits, and the line gives the percentiles in microseconds."""
    told = distribution(range(1_000, 1_001_000, 1_000))
    assert told["p50"] == pytest.approx(500, rel=0.002)
    assert told["p999"] == pytest.approx(999, rel=0.002)
    assert told["count"] == 1000


def test_a_suite_writes_its_rounds_and_its_ratios(tmp_path: Path) -> None:
    """Everything that is printed is also in the file."""
    path = tmp_path / "out.jsonl"
    report = Report(path)
    found = Figures(report, "latency")
    for subject, micros in (("clusterd", 100), ("corosync", 400)):
        found.times("64 B", subject, "in the sender", 1, [micros * 1000] * 50)
    found.print_table("Latency", "note")
    report.close()
    rows = results.read(path)
    assert [row.get("subject") for row in rows] == ["clusterd", "corosync", None, None]
    assert {row["of"]: round(row["ratio"]["median"], 2) for row in rows[2:]} == {"p50": 0.25, "p99": 0.25}


def test_an_interrupted_run_continues(tmp_path: Path) -> None:
    """Results of finished suites are kept, those of unfinished ones dropped, and runs of other commits ignored."""
    run = {"suite": "facts", "case": "run", "commit": "abc", "full": True, "settings": []}
    rows = [run, *lines("latency", "a", "", "us", clusterd=[1]), results.done_line("latency", 9.0)]
    rows += lines("store", "b", "", "us", clusterd=[1])
    path = tmp_path / "20260101-000000-full.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows) + '{"suite": "sto')
    assert results.interrupted(run, ["latency", "store"], tmp_path) == path
    assert results.interrupted(run, ["latency"], tmp_path) is None
    assert results.interrupted({**run, "commit": "def"}, ["latency", "store"], tmp_path) is None
    kept = results.keep_finished(path)
    assert kept == results.read(path) == rows[:3]
    assert results.done(kept) == {"latency"}


@pytest.mark.parametrize("content", [b"", b"no json\n", b"[1]\n", b"\xff\xfe\n"])
def test_a_file_without_results_is_refused(tmp_path: Path, content: bytes) -> None:
    """A file without results is rejected with one clear line."""
    path = tmp_path / "x.jsonl"
    path.write_bytes(content)
    with pytest.raises(Trouble, match=r"x\.jsonl"):
        results.read(path)


def test_a_failed_round_is_repeated_and_leaves_no_figures(tmp_path: Path) -> None:
    """A failed round is reported and repeated, and leaves no figures."""
    report = Report(tmp_path / "out.jsonl")
    attempts = []

    def work() -> None:
        attempts.append(1)
        report.record("latency", f"attempt {len(attempts)}", {})
        if len(attempts) < 3:
            raise Trouble("a message was lost")

    retry(report, "round 1", work)
    assert [row["case"] for row in report.rows] == ["repeated", "repeated", "attempt 3"]
    attempts.clear()
    with pytest.raises(Trouble, match="lost"):
        retry(report, "round 2", lambda: (_ for _ in ()).throw(Trouble("a message was lost")))


@pytest.mark.parametrize("peers", [[], ["--peers", "none"], ["--peers", "corosync"]])
def test_an_interrupted_run_is_recognized(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, peers: list[str]) -> None:
    """The settings of a run equal those in its results file, so that a repeated command continues the file."""
    runs = list[Line]()
    monkeypatch.setattr(results, "interrupted", lambda run, _: runs.append(run))
    monkeypatch.setattr(results, "fresh", lambda _: tmp_path / "results.jsonl")
    report, path = running._open(arguments.parse(["--full", *peers]), ["latency"])
    report.close()
    assert results.read(path)[0].items() >= runs[0].items()
