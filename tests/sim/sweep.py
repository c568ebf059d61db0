"""Runs many seeds in worker processes: python -m tests.sim.sweep --first HEX --count N [--jobs 2] [--nice 19]

Each run adds a line of JSON to a file named by commit and first seed, so an interrupted sweep can be continued.
--record adds the result to tests/sim/sweeps.txt. The exit code is 0 only if all promises held in every run, and
the runs together covered everything that is required.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from tests.sim import pool, seeds_page, shrink
from tests.sim.cases import Case, first_seed, known_cases, seed_of
from tests.sim.compiling import copies
from tests.sim.compiling.both import Both
from tests.sim.report import Report
from tests.sim.runs import SAME, Sums, failure_lines, from_line, to_line
from tests.sim.sources import ROOT, clean, commit, state

PLACE = ROOT / ".sim"
PROGRESS = 10.0  # seconds between progress lines
LATE = 3  # with too few counted seeds, a sweep may take this many times its --seconds
ELSEWHERE = ("an end", SAME)  # failures that do not occur in this process, or would end it
MANY = 10  # failures; with more of them, no additional time is needed


def options() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.sim.sweep",
        description="Run many seeds of the simulator in worker processes, and print the results.",
        epilog="To continue an interrupted sweep, run it again with the same --first.",
    )
    add = parser.add_argument
    add("--first", type=seed_of, metavar="HEX", help="first seed (default: a random one)")
    add("--count", type=int, metavar="N", help="number of seeds (default: as many as --seconds allows)")
    add("--jobs", type=int, default=2, metavar="N", help="number of worker processes (default: %(default)s)")
    add("--nice", type=int, default=19, metavar="N", help="niceness of the workers, 0 to 19 (default: %(default)s)")
    add("--known", action="store_true", help="first run all stored plans and all seeds that have ever failed")
    add("--seconds", type=float, metavar="S", help="start no new seeds after S seconds (but see --least)")
    add(
        "--least",
        type=int,
        default=0,
        metavar="N",
        help="continue for up to three times as long, until N new seeds count",
    )
    add(
        "--shrink",
        type=float,
        default=shrink.SECONDS,
        metavar="S",
        help="seconds for reducing all failures (default: %(default)g; 0: do not reduce)",
    )
    add(
        "--compiled",
        action="store_true",
        help="run a compiled copy, which is built once per state of the sources (needs a compiler)",
    )
    add("--arbiter", action="store_true", help="run only seeds whose cluster has an arbiter")
    add("--no-arbiter", action="store_true", help="run only seeds whose cluster has none")
    add("--promised", action="store_true", help="run only seeds that test the prediction of what may fail")
    add("--record", action="store_true", help="add a row to tests/sim/sweeps.txt (needs an unmodified checkout)")
    add("--file", type=Path, metavar="FILE", help="file for the results (default: in .sim, by commit and first seed)")
    return parser


def main(arguments: list[str] | None = None) -> int:
    parser = options()
    args = parser.parse_args(arguments)
    if args.count is None and args.seconds is None:
        parser.error("--count or --seconds is required")
    if args.record and (args.count is None or args.known or args.seconds is not None):
        parser.error("--record needs --count, and cannot be combined with --known or --seconds")
    if args.record and not (commit() and clean()):
        parser.error("--record needs an unmodified checkout: commit first, or use a clone")
    copy = copies.ready() if args.compiled else None
    first = first_seed() if args.first is None else args.first
    where = "" if commit() and not clean() else state()[:12]
    file = args.file or PLACE / f"{where or 'changed'}-{first:06x}.jsonl"
    if not where and args.file is None:
        file.unlink(missing_ok=True)  # results of another tree are void
    sweep = Sweep(file, first)
    print(
        f"sources {where or state()[:12] + ' with changes'}; first seed {first:06x}; results in {_relative(file)}",
        flush=True,
    )
    sweep.run(args, copy)
    return sweep.print_summary(args)


class Sweep:
    """The runs and their results so far."""

    def __init__(self, file: Path, first: int) -> None:
        self.first = first
        self.sums = Sums()
        self.done: set[str] = set()
        self.broken: list[tuple[Case, Report]] = []
        self.both = Both()
        self._file = file
        file.parent.mkdir(parents=True, exist_ok=True)
        if file.exists():
            self._read()

    def _read(self) -> None:
        """Read the results of an interrupted sweep. An incomplete last line is dropped, and its seed runs again."""
        whole = []
        for line in self._file.read_text().splitlines():
            try:
                made = json.loads(line)
            except ValueError:
                break
            whole.append(line)
            report = from_line(made["report"])
            self._add_result(Case(report.seed, file=Path(made["file"]) if made["file"] else None), report)
        self._file.write_text("".join(f"{line}\n" for line in whole))

    def _add_result(self, case: Case, report: Report) -> None:
        self.done.add(str(case))
        self.sums.add(report)
        if report.failure is not None:
            self.broken.append((case, report))

    def run(self, args: argparse.Namespace, copy: Path | None = None) -> None:
        """Run all cases. copy: the compiled copy."""
        started = since = printed = time.monotonic()

        def enough() -> bool:
            if args.seconds is None:
                return False
            seconds = time.monotonic() - since
            wanting = self.count_fresh() < args.least and len(self.broken) < MANY
            return bool(seconds > args.seconds * (LATE if wanting else 1))

        def cases() -> Iterator[Case]:
            nonlocal since
            if args.known:
                yield from (case for case in known_cases() if str(case) not in self.done)
                since = time.monotonic()  # they take as long as they need, and new seeds still get their full time
            number = chosen = 0
            while (args.count is None or chosen < args.count) and not enough():
                case = Case(self.first + number)
                number += 1
                if not _is_wanted(case, args):
                    continue
                chosen += 1
                if str(case) not in self.done:
                    yield case

        with self._file.open("a") as lines:
            for case, report in pool.run(cases(), args.jobs, args.nice, both=self.both, copy=copy):
                self._add_result(case, report)
                line = {"file": str(case.file or ""), "report": to_line(report)}
                lines.write(json.dumps(line) + "\n")
                lines.flush()
                if report.failure is not None:
                    print("\n".join(failure_lines(report, case)), flush=True)
                if time.monotonic() - printed >= PROGRESS:
                    printed = time.monotonic()
                    print(self.progress(args.count, printed - started), flush=True)

    def _new_reports(self) -> list[Report]:
        old = {case.name for case in known_cases()}
        return [report for report in self.sums.reports if report.name not in old]

    def count_fresh(self) -> int:
        """Return the number of new seeds that passed and did enough to count."""
        return sum(1 for report in self._new_reports() if report.failure is None and report.counted)

    def progress(self, count: int | None, seconds: float) -> str:
        runs = f"{len(self.sums.reports)}{f' of {count}' if count else ''} runs"
        virtual = self.sums.total("seconds") / 3600
        return (
            f"{seconds:7.0f} s: {runs}, {self.sums.counted()} count, {len(self.broken)} failed; {virtual:.2f} virtual h"
        )

    def print_summary(self, args: argparse.Namespace) -> int:
        """Print the summary. Return 0 if there are no problems."""
        sums = self.sums
        new = self._new_reports()
        problems = sums.problems()
        if self.count_fresh() < args.least:
            problems.append(f"only {self.count_fresh()} new seeds passed and did enough, {args.least} are needed")
        if self.both.did:
            print(self.both)
        print(sums)
        print(sums.effects())
        print(sums.judged())
        new_ones = f"{len(new)} new seeds from {self.first:06x}"
        print(f"{len(sums.reports)} runs, {new_ones}; {len(self.broken)} failed")
        for case, report in self.broken:
            assert report.failure is not None
            print(f"{case}: {report.failure}")
        for problem in problems:
            print(f"simulator: {problem}")
        if args.record:
            seeds_page.record(state()[:12], self.first, args.count, sums.reports)
        if self.broken and args.shrink > 0:
            self._shrink(args.shrink)
        return 1 if problems else 0

    def _shrink(self, seconds: float) -> None:
        """Reduce the failures of seeds within `seconds`, if they also occur in this process. Stored plans are already
        small."""
        ends = time.monotonic() + seconds
        own = [(case, report) for case, report in self.broken if case.file is None]
        reproducible = [(c, r) for c, r in own if r.failure is not None and r.failure.promise not in ELSEWHERE]
        for at, (case, report) in enumerate(reproducible):
            shrink.reduce_and_store(
                case.plan(), report, case.name, max(0.0, ends - time.monotonic()) / (len(reproducible) - at)
            )


def _is_wanted(case: Case, args: argparse.Namespace) -> bool:
    if not (args.arbiter or args.no_arbiter or args.promised):
        return True
    plan = case.plan()
    is_excluded = args.no_arbiter if plan.settings.quorum.device else args.arbiter
    return not is_excluded and (plan.promised_failure or not args.promised)


def _relative(file: Path) -> str:
    return os.path.relpath(file, ROOT) if file.is_relative_to(ROOT) else str(file)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
