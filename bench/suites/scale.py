"""Measures growing clusters: real daemons on this machine, and up to 64 simulated nodes with the same costs.

At some sizes the simulation also uses this machine's number of cores, to compare it with the daemons.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from multiprocessing import active_children, get_context
from statistics import median

from bench import contest, floors
from bench.arguments import Options
from bench.contest import Figures
from bench.place import Trouble
from bench.report import Report
from bench.scale import real
from bench.scale.costs import SLOW_MACHINE, Costs
from bench.scale.lan import LAN, Cable
from bench.scale.trial import PATIENCE, Setup, Stuck, TrialResult, form
from bench.scale.trial import run as simulate

REAL = (3, 5, 9, 16, 32)
"""Numbers of real daemons. A quick run stops at 9."""
SIMULATED = (3, 5, 9, 16, 32, 64)
"""Numbers of simulated nodes. The largest one takes many minutes, so only a full run includes it."""
CHECKED = (3, 5)
"""Sizes at which the cost of work is measured. At these and the largest real size, the simulation also uses this
machine's cores."""
DAEMONS, PURE, MODEL, CHECK = "clusterd", "clusterd, pure Python", "model, LAN", "model, this machine"

Measured = dict[int, TrialResult]


def run(options: Options, report: Report) -> None:
    found = Figures(report, "scale")
    sizes, simulated = (REAL, SIMULATED) if options.full else (REAL[:3], SIMULATED[:-1])
    checked = (*CHECKED, REAL[-1]) if options.full else CHECKED
    report.expect(len(sizes) + len(checked) + len(simulated) + options.full)
    seconds = 5.0 if options.full else 2.0
    compiled = contest.code(options)
    daemons: Measured = {}
    if compiled is not None:
        daemons = _grow(DAEMONS, sizes, found, report, lambda nodes: real.run(nodes, options, seconds, compiled))
    with real.metered() as place:  # measures the cost of work, which compiled daemons cannot record
        name, metered = (DAEMONS, sizes) if compiled is None else (PURE, CHECKED)
        pure = _grow(name, metered, found, report, lambda nodes: real.run(nodes, options, seconds, None))
        costs = real.costs(place)
    if compiled is None:
        daemons = pure
    share = _share_of_pure(daemons, pure)
    report.record("scale", "costs", {"unit": "us", "prices": costs.to_row(), "cable": LAN.text, "seed": 1})
    _simulate(found, report, CHECK, [_setup_here(nodes, costs.scaled(share)) for nodes in checked])
    _simulate(found, report, MODEL, [_setup(nodes, costs, options.full) for nodes in simulated])
    if options.full:
        found.value("real daemons", DAEMONS, "largest cluster", "nodes", 1, max(daemons, default=0))
        _form_slowly(found, report)
    found.print_table(
        "How a cluster grows",
        f"{DAEMONS}: daemons that share this machine's {len(os.sched_getaffinity(0))} cores. {MODEL}: whole nodes in "
        f"virtual time, each with a core of its own, {LAN.text}; their work takes as long as in daemons in pure "
        f"Python. {CHECK}: the daemons' conditions: their cores, loopback, and {share:.2f} times these costs.",
    )


def _grow(
    name: str,
    sizes: Iterable[int],
    found: Figures,
    report: Report,
    measure: Callable[[int], tuple[TrialResult, float]],
) -> Measured:
    """Measure ever larger clusters of real daemons, until the machine cannot run any more."""
    measured: Measured = {}
    for nodes in sizes:
        for last in (False, True):
            try:
                with report.doing(f"{nodes} real daemons"):
                    measured[nodes], memory = measure(nodes)
                _record_trial(found, name, measured[nodes], memory)
                break
            except Trouble as trouble:
                if last:  # a machine that is too small is a result, not a failure
                    report.line(f"scale: this machine cannot run {nodes} daemons now: {trouble}")
                    report.record("scale", _case(nodes), {"failed": str(trouble)})
                    return measured
    return measured


def _share_of_pure(daemons: Measured, pure: Measured) -> float:
    """Return the processor time of the measured daemons under light load, divided by that of pure Python."""
    loads = [(daemons[nodes].load, pure[nodes].load) for nodes in daemons.keys() & pure.keys()]
    return median([ours.cpu_percent / other.cpu_percent for ours, other in loads if ours and other] or [1.0])


def _setup_here(nodes: int, costs: Costs) -> Setup:
    """Return the parameters of a simulation under the conditions of the real daemons."""
    loopback = median(floors.udp_round_trip()) / 2e9
    setup = Setup(nodes, costs, Cable(loopback, loopback, float("inf")), len(os.sched_getaffinity(0)), returns=False)
    return replace(setup, flood=0.0, token=real.CROWDED_TOKEN) if real.is_crowded(nodes) else setup


def _form_slowly(found: Figures, report: Report) -> None:
    """Simulate the start of the largest cluster on slow machines. Only the code changes this figure."""
    nodes = SIMULATED[-1]
    with report.doing(f"{nodes} simulated nodes on slow machines"):
        try:
            took = form(Setup(nodes, SLOW_MACHINE))
        except Stuck as stuck:
            report.line(f"scale: slow machines: {stuck}")
            took = PATIENCE  # at least
    found.value(f"{_case(nodes)}, simulated slow machines", DAEMONS, "all started to one ring", "s", 1, took)


def _setup(nodes: int, costs: Costs, full: bool) -> Setup:
    """Return the parameters of a simulation.

    Large clusters take long, so they have shorter parts, especially in a quick run.
    """
    setup = Setup(nodes, costs)
    return setup if nodes <= 16 or (full and nodes <= 32) else replace(setup, idle=0.3, load=1.0, flood=0.3)


def _simulate(found: Figures, report: Report, subject: str, setups: Iterable[Setup]) -> None:
    """Simulate two sizes at a time, the largest first; report them in order of size."""
    setups = sorted(setups, key=lambda setup: -setup.nodes)
    with ProcessPoolExecutor(2, get_context("spawn")) as pool, _end_with_benchmark():
        running = [(setup, pool.submit(simulate, setup)) for setup in setups]
        for setup, future in reversed(running):
            with report.doing(f"{setup.nodes} simulated nodes"):
                try:
                    _record_trial(found, subject, future.result())
                except Stuck as stuck:
                    report.line(f"scale: {subject}: {stuck}")
                    report.record("scale", _case(setup.nodes), {"failed": f"{subject}: {stuck}"})


@contextmanager
def _end_with_benchmark() -> Iterator[None]:
    """End the simulating process together with the benchmark, so that an interrupted run does not wait for it."""
    try:
        yield
    except BaseException:
        for process in active_children():
            process.terminate()
        raise


def _case(nodes: int) -> str:
    return f"{nodes} nodes"


def _record_trial(found: Figures, subject: str, seen: TrialResult, memory: float = 0.0) -> None:
    case = _case(seen.nodes)

    def value(measure: str, unit: str, figure: float) -> None:
        if figure:
            found.value(case, subject, measure, unit, 1, figure, nodes=seen.nodes)

    for part, usage in (("idle", seen.idle), ("100 messages/s", seen.load)):
        if usage is not None:
            value(f"CPU, {part}", "%", usage.cpu_percent)
            value(f"sent, {part}", "bytes/s", usage.bytes_per_s)
            value(f"datagrams, {part}", "datagrams/s", usage.datagrams_per_s)
    for where, times in (("in the sender", seen.own), ("in the last node", seen.last)):
        found.times(case, subject, f"delivery {where}", 1, [round(took * 1e9) for took in times])
    value("saturated", "messages/s", seen.messages_per_s)
    value("token rotation", "us", seen.rotation * 1e6)
    value("token rotation, saturated", "us", seen.flooded * 1e6 if seen.flooded < 60 else 0.0)
    value("memory", "MiB", memory)
    value("all started to one ring", "s", seen.formed)
    value("killed to new verdict", "ms", seen.killed * 1e3)
    value("started to new verdict", "ms", seen.joined * 1e3)
    value("left to new verdict", "ms", seen.left * 1e3)
