"""Measures durable writes of 1 kB, each acknowledged when it is on disk on all required nodes."""

from __future__ import annotations

from bench import contest
from bench.arguments import Options
from bench.clusterd import ClusterdStore
from bench.contest import Figures
from bench.report import Report
from bench.subjects import STORES, Store

SIZE = 1000  # bytes
CASES = (("1 client", 1, 1), ("8 clients", 8, 3), ("64 clients", 64, 3))
"""Name, number of clients, number of nodes over which they are spread."""


def run(options: Options, report: Report) -> None:
    found = Figures(report, "store")
    report.expect(len(CASES) * options.rounds * len(contest.participants(options, STORES)))
    durability = {}

    def work(store: Store, turn: int) -> None:
        durability[store.name] = store.durability
        for case, clients, nodes in CASES:
            with report.doing(f"{store.name}: {case}, round {turn} of {options.rounds}"):
                took = store.write(clients, store.ids[:nodes], SIZE, options.seconds)
            found.value(case, store.name, "1 kB, durable", "writes/s", turn, len(took) / options.seconds)
            found.times(case, store.name, "a write", turn, list(took))
        if isinstance(store, ClusterdStore):
            store.same_everywhere()

    contest.alternate_stores(options, report, options.rounds, work)
    told = "; ".join(f"{name}: {words}" for name, words in durability.items())
    found.print_table(
        f"Durable writes of {SIZE} B",
        f"{told}. Each client has one pending write; 8 and 64 are spread over the nodes. All logs are on one disk.",
    )
