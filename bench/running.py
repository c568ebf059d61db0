"""Executes a run of the benchmark: chooses the suites, runs them, and reports budgets and changes."""

from __future__ import annotations

import importlib
import time
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import budgets, compare, contest, distant, facts, floors, results, subjects, tables
from bench import place as places
from bench.arguments import PEERS, SUITES, WIRED, Options
from bench.awake import processors_awake
from bench.mount import mounts
from bench.peers import compiled, token
from bench.place import Unusable
from bench.report import Report
from bench.suites import throughput
from bench.summary import Row
from compile.product import create_copy

_NOISY = 0.03  # share of stolen time above which the figures of a suite should not be published


def run(options: Options) -> list[str]:
    """Run the suites and return the missed budgets.

    Raises Unusable before anything has been started, and Trouble later.
    """
    left_out = _left_out(options)
    suites = [name for name in options.suites if name not in left_out]
    if not options.compiled:
        return _run_suites(options, suites)
    with TemporaryDirectory(prefix="clusterd-compiled-") as folder:
        code = Path(folder)
        if not create_copy(code):
            raise Unusable("clusterd could not be compiled, see above; `make bench INTERPRETED=1` needs no compiler")
        return _run_suites(replace(options, code=code), suites)


def _run_suites(options: Options, suites: Sequence[str]) -> list[str]:
    old = results.read(options.compare) if options.compare else None  # fail before an hour of work, not after it
    places.remove_stale(options.directory)
    report, path = _open(options, suites)
    report.has_details = options.is_detailed
    try:
        with _awake(options.awake):
            _introduce(options, report)
        finished = results.done(report.rows)
        for number, name in enumerate(suites):
            if name in finished:
                report.line(f"{name}: finished in the interrupted run\n")
                continue
            began, stolen = time.monotonic(), facts.stolen_seconds()
            with report.suite(name, number, len(suites)), _awake(options.awake and name != "idle"):
                importlib.import_module(SUITES[name]).run(options, report)
            seconds = time.monotonic() - began
            share = (facts.stolen_seconds() - stolen) / seconds
            report.write({**results.done_line(name, seconds), "stolen": share})
            noisy = f"; the hypervisor took {share:.0%} of the time: not a quiet machine" if share > _NOISY else ""
            report.line(f"{name}: {seconds:.0f} s, load now {facts.load():.2f}{noisy}")
        for verdict in budgets.judge(report.rows):
            report.write(verdict.line())
    finally:
        report.close()
    from bench.html import page  # not earlier: its libraries start threads

    page.write(path, path.with_suffix(".html"))
    print(f"results: {path}\npage:    {path.with_suffix('.html')}\n")
    return _conclude(report, options, old)


def _awake(wanted: bool) -> AbstractContextManager[object]:
    return processors_awake() if wanted else nullcontext()


def show_results(options: Options) -> list[str]:
    """Print the content of a results file without measuring. Return the missed budgets."""
    assert options.source is not None
    rows = results.read(options.source)
    old = results.read(options.compare) if options.compare else None
    report = Report(None, rows)
    report.has_details = options.is_detailed
    for name in SUITES:
        if own := [row for row in rows if row["suite"] == name]:
            tables.suite(report, own, name, "")
    return _conclude(report, options, old)


def _conclude(report: Report, options: Options, old: Sequence[Row] | None) -> list[str]:
    """Print the changes and the verdict. Return the names of the missed budgets."""
    if old is not None:
        tables.changes(report, compare.changes(old, report.rows), str(options.compare))
    verdicts = budgets.judge(report.rows)
    print("\n".join(tables.verdict_lines(verdicts)))
    return [verdict.budget.work for verdict in verdicts if verdict.met is False]


def _left_out(options: Options) -> dict[str, str]:
    """Return the suites that cannot run here, with the reasons.

    Raises Unusable if such a suite, or a peer that cannot run, was requested by name.
    """
    for name in options.peers or ():
        if reason := subjects.why_missing(name):
            raise Unusable(f"--peers {name}: {reason}")
    left_out: dict[str, str] = {}
    if reason := places.why_not_wired():
        left_out |= {name: f"needs a network for each node: {reason}" for name in WIRED if name in options.suites}
    if "mount" in options.suites and (reason := mounts.missing()):
        left_out["mount"] = f"mounting is not possible here: {reason}"
    if "distance" in options.suites and (reason := distant.missing()):
        left_out["distance"] = f"needs a network for each site: {reason}"
    if "libcpg" in options.suites and (reason := subjects.why_missing("corosync")):
        left_out["libcpg"] = f"its programs need corosync's libraries: {reason}"
    for name, reason in left_out.items():
        if name in options.named:
            raise Unusable(f"{name}: {reason}")
    return left_out


def _open(options: Options, suites: Sequence[str]) -> tuple[Report, Path]:
    """Create a results file, or open that of an interrupted full run."""
    run = results.run_line(
        full=options.full,
        amounts=[options.samples, options.tail_samples, options.rounds, options.seconds, options.runs, options.minutes],
        peers=None if options.peers is None else list(options.peers),
        settings=list(options.settings),
        compiled=options.compiled,
        awake=options.awake,
    )
    path = options.json
    if path is None and options.full and (path := results.interrupted(run, suites)) is not None:
        return Report(path, results.keep_finished(path)), path
    try:
        path = path or results.fresh(options.full)
        report = Report(path)
    except OSError as error:
        raise Unusable(f"{error.filename}: {error.strerror}: choose another file with --json") from None
    report.write(run)
    return report, path


def _introduce(options: Options, report: Report) -> None:
    """Record the machine, the participants and the floors."""
    machine = facts.machine(options.directory)
    machine["nodes"] = "loopback, MTU 1500" if places.why_not_wired() else places.Wired.kind
    machine["clusterd"] = "compiled" if options.compiled else "pure Python"
    machine["idle"] = "processors are kept awake" if options.awake else "processors may sleep"
    for name in PEERS:
        if options.peers is None or name in options.peers:
            reason = subjects.why_missing(name)
            machine[name] = f"left out: {reason}" if reason else "measured for comparison"
    report.record("facts", "machine", machine)
    report.line("\n".join(f"{key:10} {value}" for key, value in machine.items()))
    found = contest.Figures(report, "floors")
    found.times("UDP round trip, 64 B, loopback", "floor", "", 1, floors.udp_round_trip())
    found.times("append 1 kB and fdatasync", "floor", "", 1, floors.synced_write(options.directory))
    sealed = floors.sealed_bytes_per_second()
    for case, (size, _) in throughput.SIZES.items():
        found.value("only encrypt, send twice, and decrypt twice", "floor", case, "messages/s", 1, sealed / size)
    if reason := compiled.missing():
        report.line(f"the bare token is skipped: {reason}")
    else:
        token.record_floors(found, options.directory)
    found.print_table("The floor of this machine", "")
