"""Runs clusterd and its peers in alternating rounds, each in an identical environment."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager

from bench import place as places
from bench import subjects, tables
from bench.arguments import PEERS, Options
from bench.clusterd import Clusterd, ClusterdStore
from bench.histogram import figures
from bench.place import Place, Trouble
from bench.report import Report
from bench.subjects import Ring, Store
from bench.summary import OURS, ratios
from bench.summary import figures as all_figures
from clusterd.client import ClientError

_ATTEMPTS = 3


class Figures:
    """Collects the figures of a suite and writes each line as it arrives."""

    def __init__(self, report: Report, suite: str) -> None:
        self._report = report
        self.suite = suite
        self._first = len(report.rows)

    def value(
        self, case: str, subject: str, measure: str, unit: str, turn: int, value: float, **more: float | str
    ) -> None:
        """Record a single figure of one round."""
        about = {"subject": subject, "measure": measure, "unit": unit, "round": turn}
        self._report.record(self.suite, case, {**about, "value": value, **more})

    def times(self, case: str, subject: str, measure: str, turn: int, nanoseconds: list[int]) -> None:
        """Record the distribution of one round, if it has samples."""
        if nanoseconds:
            about = {"subject": subject, "measure": measure, "round": turn}
            self._report.record(self.suite, case, {**about, **figures(nanoseconds)})

    def recorded(self, case: str, subject: str, turn: int, p50: float, p99: float | None = None) -> None:
        """Record latencies in us that were measured elsewhere, for comparison. They are the same in every round."""
        about = {"subject": subject, "measure": "", "round": turn, "unit": "us", "p50": p50}
        self._report.record(self.suite, case, about if p99 is None else {**about, "p99": p99})

    def series(self, case: str, subject: str, measure: str, unit: str, points: list[tuple[float, float]]) -> None:
        """Record (seconds, value) pairs in chronological order."""
        about = {"subject": subject, "measure": measure, "unit": unit}
        self._report.record(self.suite, case, {**about, "series": points})

    def print_table(self, title: str, note: str) -> None:
        """Record the ratios to each peer and print the table."""
        rows = self._report.rows[self._first :]
        for line in ratios(all_figures(rows)):
            self._report.record(self.suite, line.pop("case"), line)
        tables.suite(self._report, rows, title, note)


def participants(options: Options, among: Mapping[str, str]) -> list[str]:
    """Return clusterd, then the requested peers that can run. among: RINGS or STORES."""
    wanted = PEERS if options.peers is None else options.peers
    return [OURS, *(name for name in among if name in wanted and not subjects.why_missing(name))]


def _ring(name: str, place: Place, options: Options, agents: bool) -> Ring:
    if name == OURS:
        return Clusterd(place, options.directory, agents, options.settings, options.code)
    return subjects.ring(name)(place, options.directory, agents)


def _store(name: str, place: Place, options: Options) -> Store:
    if name == OURS:
        return ClusterdStore(place, options.directory, options.settings, options.code)
    return subjects.store(name)(place, options.directory)


def retry(report: Report, what: str, work: Callable[[], None]) -> None:
    """Repeat a measurement that failed, up to twice, and report each repetition.

    If other programs use all processors for a second, a ring breaks and messages are lost. Results of a failed attempt
    are dropped. Raises the error of the third attempt.
    """
    for attempt in range(1, _ATTEMPTS + 1):
        try:
            with report.whole():
                return work()
        except (Trouble, ClientError) as trouble:
            if attempt == _ATTEMPTS:
                raise
            report.line(f"{what}: repeated after an error: {trouble}")
        report.record("facts", "repeated", {"of": what})
    return None


def alternate_rings(options: Options, report: Report, rounds: int, work: Callable[[Ring, int], None]) -> None:
    """Run work(ring, round) for every participant in each round.

    No other cluster runs meanwhile, because even an idle one has timers.
    """
    for turn in range(1, rounds + 1):
        for name in participants(options, subjects.RINGS):

            def once(name: str = name, turn: int = turn) -> None:
                with places.make(3) as place, _ring(name, place, options, agents=True) as ring:
                    work(ring, turn)

            retry(report, f"{name}, round {turn}", once)


def alternate_stores(options: Options, report: Report, rounds: int, work: Callable[[Store, int], None]) -> None:
    """Run work(store, round) for every participant in each round, as `alternate_rings` does."""
    for turn in range(1, rounds + 1):
        for name in participants(options, subjects.STORES):

            def once(name: str = name, turn: int = turn) -> None:
                with places.make(3) as place, _store(name, place, options) as store:
                    work(store, turn)

            retry(report, f"{name}, round {turn}", once)


@contextmanager
def rings(options: Options, nodes: int, agents: bool, names: Iterable[str]) -> Iterator[list[Ring]]:
    """Start these rings at the same time, for measurements that mostly wait."""
    with ExitStack() as stack:
        found = []
        for name in names:
            place = stack.enter_context(places.make(nodes))
            found.append(stack.enter_context(_ring(name, place, options, agents)))
        yield found
