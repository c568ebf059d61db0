"""Runs whole nodes under faults in virtual time.

    python -m tests.sim [--runs N] [--nodes N] [--seed S] [--plan FILE] [--trace IDS] [--shrink] ...

Without --seed or --plan, it first repeats everything that has ever failed (the plans in tests/sim/found and the seeds
in seeds.txt), then runs N new seeds. A seed determines the whole run, which is printed before it starts; seed and
commit reproduce it exactly. The exit code is 0 only if all promises held in every run. See docs/internals/simulator.md.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path

from tests.sim import describe, pool, shrink, speed
from tests.sim.cases import Case, first_seed, known_cases, seed_of
from tests.sim.compiling import copies
from tests.sim.compiling.both import CHECKED, Both
from tests.sim.cpu_limit import limit_cpu_time
from tests.sim.report import Report
from tests.sim.run import run_plan
from tests.sim.runs import SAME, Sums, failure_lines
from tests.sim.stored_plan import InvalidPlan, Stored


def ids(text: str) -> frozenset[int]:
    return frozenset(int(part) for part in text.split(",") if part)


def options() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.sim",
        description="Run whole clusters under faults in virtual time, and check docs/reference/guarantees.md.",
        epilog=(
            "A failure is printed with the command that reproduces it, and is reduced to a small plan if time allows."
        ),
    )
    add = parser.add_argument
    add("--runs", type=int, metavar="N", help="number of seeds (default: 20; 1 with --seed)")
    add("--nodes", type=int, metavar="N", help="cluster size, instead of the one each seed draws")
    add("--seed", type=seed_of, metavar="S", help="first seed, in hexadecimal")
    add("--plan", type=Path, metavar="FILE", help="run this stored plan instead of a seed")
    add("--trace", type=ids, default=frozenset(), metavar="IDS", help="print the events of these nodes, such as 2,4")
    add("--every", action="store_true", help="with --trace: print every message and every call on its own line")
    add("--minutes", type=float, metavar="M", help="continue with new seeds for M minutes")
    add(
        "--shrink",
        nargs="?",
        type=seed_of,
        const=-1,
        metavar="SEED",
        help="reduce the failure of this seed (or of --seed, --plan) to the smallest plan, and store it",
    )
    add(
        "--seconds",
        type=float,
        default=shrink.SECONDS,
        metavar="S",
        help="time limit for reducing a failure (default: %(default)g)",
    )
    add("--store", type=Path, metavar="FILE", help="write the plan of --seed to FILE and exit")
    add("--speed", action="store_true", help="run twenty fixed seeds and print their speed compared to real time")
    add(
        "--compiled",
        action="store_true",
        help="run a compiled copy, which is built once per state of the sources (needs a compiler)",
    )
    return parser


def main(arguments: list[str] | None = None) -> int:
    parser = options()
    args = parser.parse_args(arguments)
    if args.compiled and (args.trace or args.shrink is not None or args.store):
        parser.error("--compiled cannot be combined with --trace, --shrink or --store")
    if args.speed:
        return 0 if speed.measure(copies.ready() if args.compiled else copies.present()) else 1
    if args.shrink is not None and args.shrink >= 0:
        args.seed = args.shrink
    if args.plan is not None and (args.seed is not None or args.runs or args.nodes):
        parser.error("--plan cannot be combined with --seed, --runs or --nodes")
    one = args.plan is not None or (args.seed is not None and not args.runs)
    if (args.shrink is not None or args.store) and not one:
        parser.error("--shrink and --store need one --seed or --plan")
    if args.runs is not None and args.runs < 1:
        parser.error("--runs needs at least 1")
    first = args.seed if args.seed is not None else first_seed()
    count = args.runs or (1 if one else 20)
    if args.plan is not None:
        cases = [Case(file=args.plan.resolve())]
    else:
        cases = [*(known_cases() if args.seed is None else []), *(Case(first + at, args.nodes) for at in range(count))]
    try:
        if args.store:
            args.store.write_text(Stored(cases[0].plan()).text())
            return 0
        return run(cases, args, one, first + count, count, copies.ready() if args.compiled else None)
    except (InvalidPlan, OSError) as error:
        print(f"python -m tests.sim: {error}", file=sys.stderr)
        return 2


def run(
    cases: list[Case], args: argparse.Namespace, one: bool, after: int, count: int, copy: Path | None = None
) -> int:
    """Run all cases, then batches of `count` new seeds from `after` on while time is left. copy: the compiled
    sources."""

    def run_here(case: Case) -> Report:
        with limit_cpu_time():
            return run_plan(case.plan(), args.trace, title=case.title, every=args.every)

    both = Both(1 if one else CHECKED)
    with nullcontext(run_here) if copy is None else pool.case_runner(both=both, copy=copy) as run_one:
        sums, broken = run_all(run_one, cases, args, one, after, count)
    if both.did:
        print(both)
    print(sums)
    print(sums.effects())
    print(sums.judged())
    problems = sums.problems()
    for problem in problems:
        print(problem)
    if args.shrink is not None and not broken:
        print("no failure: nothing to reduce")
    broken = [each for each in broken if each[1].failure is not None and each[1].failure.promise != SAME]
    if broken and (args.shrink is not None or not one):
        case, report = broken[0]
        shrink.reduce_and_store(case.plan(), report, case.name, args.seconds)
    return 1 if problems else 0


def run_all(
    run_one: Callable[[Case], Report], cases: list[Case], args: argparse.Namespace, one: bool, after: int, count: int
) -> tuple[Sums, list[tuple[Case, Report]]]:
    """Run the cases, print their results, and return the totals and the failed cases."""
    sums = Sums()
    broken: list[tuple[Case, Report]] = []
    started = time.monotonic()
    while True:
        for case in cases:
            plan = case.plan()
            print(f"{case}: {plan}", flush=True)
            if one:
                print("\n".join(f"  {line}" for line in describe.describe_plan(plan)), flush=True)
            report = run_one(case)
            sums.add(report)
            if report.failure is None:
                print(f"  {success_line(report)}", flush=True)
            else:
                print("\n".join(failure_lines(report, case)), flush=True)
                broken.append((case, report))
        if one or args.minutes is None or time.monotonic() - started > args.minutes * 60:
            break
        cases, after = [Case(after + at, args.nodes) for at in range(count)], after + count
    return sums, broken


def success_line(report: Report) -> str:
    counts = report.counts
    speed = counts["seconds"] / report.wall if report.wall else 0.0
    rest = ", ".join(f"{counts.get(name, 0):.0f} {name.replace('_', ' ')}" for name in ("acked", "gathers", "merges"))
    return f"ok: {counts['seconds']:.1f} s in {report.wall:.2f} s ({speed:.0f}x), {rest}, trace {report.fingerprint}"


if __name__ == "__main__":
    sys.exit(main())
