"""Tests sweeps: no case is lost when a worker dies, finished work is not repeated, and the page counts correctly."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from itertools import chain, pairwise, repeat
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.sim import pool, seeds_page, sweep
from tests.sim.cases import Case, seed_of
from tests.sim.history import Violation
from tests.sim.report import ENOUGH, Report
from tests.sim.run import run_seed
from tests.sim.runs import from_line, to_line
from tests.sim.worker import case_line, case_of

# Answers like a worker, but exits at seed 3, hangs at seed 5, and reports a failure at seed 7.
FAKE = """
import json, sys, time
for line in sys.stdin:
    seed = int(line.split()[1], 16)
    if seed == 3:
        sys.exit("killed by seed 3")
    if seed == 5:
        time.sleep(600)
    failure = {"at": 1.5, "promise": "S3", "text": "broken"} if seed == 7 else None
    counts = {"nodes": 3, "seconds": 20.0, "faults": 4, "acked": 60}
    said = dict(seed=seed, title="", nodes=3, failure=failure, details="", counts=counts, fingerprint="", wall=1.0)
    print(json.dumps(said), flush=True)
"""
COMMAND = [sys.executable, "-I", "-S", "-c", FAKE]


@pytest.mark.full
def test_a_lost_worker_fails_only_its_own_case() -> None:
    """If a worker crashes or hangs, only the seed it was running is reported as failed, and all other seeds still
    run."""
    got = dict(pool.run((Case(seed) for seed in range(10)), 2, patience=5.0, command=COMMAND, lot=4))
    assert sorted(case.seed for case in got) == list(range(10))
    failed = {case.seed: report.failure for case, report in got.items() if report.failure is not None}
    assert sorted(failed) == [3, 5, 7]
    assert failed[3].text == "the process exited with exit status 1" and failed[3].promise == "an end"
    assert failed[5].text == "no answer within 5 s"
    assert (failed[7].promise, failed[7].at) == ("S3", 1.5)
    assert "killed by seed 3" in got[Case(3)].details


def test_the_caller_may_stop_at_any_time() -> None:
    """Cases are drawn one by one, so those that remain when the caller stops are never started."""
    given: list[int] = []

    def some() -> Iterator[Case]:
        for seed in range(100, 200):
            given.append(seed)
            yield Case(seed)

    for _ in pool.run(some(), 2, command=COMMAND):
        break
    assert len(given) <= 3


def test_reports_and_cases_survive_serialization() -> None:
    """Reports and cases are unchanged after they have been encoded and decoded."""
    failure = Violation(3.25, "E7", "node 2 lost a message")
    report = Report(0x1F, 5, failure, "a traceback", {"acked": 3.0}, "12-ab", 1.5, title="x")
    again = from_line(json.loads(json.dumps(to_line(report))))
    assert repr(again) == repr(report)
    assert again.failure is not None and again.failure.promise == "E7" and again.failure.at == 3.25
    for case in (Case(0x1F), Case(0x1F, 5), Case(file=Path("/a b/c.json"))):
        assert case_of(case_line(case)) == case


def swept(monkeypatch: pytest.MonkeyPatch, file: Path, *words: str) -> int:
    monkeypatch.setattr(pool, "COMMAND", [*COMMAND[:-1], FAKE.replace("== 5", "== 0x5000")])
    return sweep.main(["--first", "0x0", "--file", str(file), "--nice", "0", "--jobs", "1", "--shrink", "0", *words])


def test_an_interrupted_sweep_continues(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """An interrupted sweep reuses the results on complete lines and runs the seed of an incomplete line again."""
    file = tmp_path / "lines"
    assert swept(monkeypatch, file, "--count", "3") == 0
    first = file.read_text()
    file.write_text(first[: first.rindex('"counts"')])
    assert swept(monkeypatch, file, "--count", "4") == 1  # seed 3
    lines = [json.loads(line)["report"] for line in file.read_text().splitlines()]
    assert [line["seed"] for line in lines] == [0, 1, 2, 3]
    assert file.read_text().splitlines()[:2] == first.splitlines()[:2]
    output = capsys.readouterr().out
    assert "seed 000003 failed at 0.000 s: an end: the process exited with exit status 1" in output
    assert "4 runs, 4 new seeds from 000000; 1 failed" in output


@pytest.mark.parametrize("now, passed", [(100.0, 9), (200.0, 0)])
def test_a_sweep_with_a_time_limit_continues_until_enough_seeds_count(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, now: float, passed: int
) -> None:
    """With --least, a sweep may run for up to three times as long as --seconds."""
    times = chain([0.0], repeat(now))
    monkeypatch.setattr(sweep, "time", SimpleNamespace(monotonic=lambda: next(times)))
    code = swept(monkeypatch, tmp_path / "lines", "--seconds", "60", "--least", "9")
    reports = [json.loads(line)["report"] for line in (tmp_path / "lines").read_text().splitlines()]
    assert [from_line(report).failure is None for report in reports].count(True) == passed
    assert len(reports) - passed == (2 if passed else 0)  # seeds 3 and 7 fail
    assert code == 1


def counted(seed: int, **other: float) -> Report:
    return Report(seed, 3, counts={**ENOUGH, "seconds": 18.0, **other})


def test_the_page_counts_successful_runs_that_did_enough() -> None:
    """A failed run, or one that did too little, appears in the row, but its seed does not count."""
    reports = [counted(16), counted(17, acked=3), counted(18), counted(19)]
    reports[3].failure = Violation(1.0, "S3", "broken")
    row = seeds_page.row_of("abcdef123456", 16, 4, reports, [])
    assert (row.run, row.counted, row.failed, row.honest) == (4, 2, 1, True)
    assert row.hours == pytest.approx(4 * 18 / 3600)
    page = seeds_page.with_row("# Seeds\n\n| a |\n|---|\n\nTotal: 0 seeds.\n", row)
    assert seeds_page.rows(page)[0].first == 16 and str(seeds_page.rows(page)[0]) == str(row)
    assert page.endswith("\n\nTotal: 2 seeds passed and count, 1 failed, 0.02 hours of virtual time.\n")
    assert page.count("Total:") == 1


def test_a_range_counts_once_and_only_if_complete() -> None:
    """A row that is incomplete or overlaps a counted one does not count."""
    first = seeds_page.row_of("abcdef123456", 0, 3, [counted(seed) for seed in range(3)], [])
    again = seeds_page.row_of("bbcdef123456", 2, 3, [counted(seed) for seed in range(2, 5)], [first])
    cut = seeds_page.row_of("bbcdef123456", 10, 3, [counted(10), counted(11)], [first])
    twice = seeds_page.row_of("bbcdef123456", 10, 3, [counted(10), counted(11), counted(11)], [first])
    beside = seeds_page.row_of("bbcdef123456", 3, 1, [counted(3)], [first, again])
    assert [row.honest for row in (first, again, cut, twice, beside)] == [True, False, False, False, True]
    assert seeds_page.total([first, again, beside]).startswith("Total: 4 seeds passed")


def test_the_stored_page_is_consistent() -> None:
    """The last line of tests/sim/sweeps.txt is the sum of its counted rows, and no two of them share a seed."""
    text = seeds_page.PAGE.read_text()
    found = seeds_page.rows(text)
    assert len(found) == sum(line.startswith("| ") and "`" not in line for line in text.splitlines()) - 1
    assert text.splitlines()[-1] == seeds_page.total(found)
    honest = sorted((row.first, row.last) for row in found if row.honest)
    assert all(before[1] < after[0] for before, after in pairwise(honest))


def test_a_seed_may_have_a_0x_prefix() -> None:
    """A seed can be written with or without the prefix, but cannot be negative."""
    assert seed_of("0x1f") == seed_of("1f") == seed_of("00001F") == 31
    with pytest.raises(ValueError, match="cannot be negative"):
        seed_of("-1")


@pytest.mark.full
def test_a_worker_runs_a_seed_like_this_process() -> None:
    """For the same seed, a worker produces the same trace as this process, byte for byte."""
    (answer,) = pool.run(iter([Case(0x1000, 1)]), 1)
    assert answer[1].fingerprint == run_seed(0x1000, 1).fingerprint


def test_all_failures_are_reduced_within_one_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only failures that can be reproduced in this process are reduced. Time left over from one failure is used for the
    next ones."""
    calls: list[tuple[str, float]] = []
    clock = iter((0.0, 0.0, 10.0, 90.0))
    monkeypatch.setattr("tests.sim.sweep.time.monotonic", lambda: next(clock))
    monkeypatch.setattr(
        "tests.sim.shrink.reduce_and_store", lambda plan, report, name, seconds: calls.append((name, seconds))
    )
    done = sweep.Sweep.__new__(sweep.Sweep)
    broken = {1: "S1", 2: "an end", 3: "Q4", 4: "L1"}
    done.broken = [(Case(seed), Report(seed, 3, Violation(1.0, promise, "x"))) for seed, promise in broken.items()]
    done.broken.append((Case(file=Path("known.json")), Report(5, 3, Violation(1.0, "S1", "x"))))
    done._shrink(120.0)
    assert calls == [("000001", 40.0), ("000003", 55.0), ("000004", 30.0)]
