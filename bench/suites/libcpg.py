"""Measures process groups as the programs of corosync use them: the same C program, at clusterd and at corosync."""

from __future__ import annotations

from bench import contest
from bench import place as places
from bench.arguments import Options
from bench.contest import Figures
from bench.peers.compat import ClusterdWithClients
from bench.peers.corosync import Corosync
from bench.report import Report
from bench.subjects import RINGS
from bench.suites.latency import LAST, OWN, latencies

SIZES = {"64 B": 64, "1 kB": 1000, "16 kB": 16_000, "200 kB": 200_000}
CALL = "a call that the daemon answers alone"
_CALLS = 5000
_WARM_UP = 100  # messages


def run(options: Options, report: Report) -> None:
    """Run the suite. Each round has a different sender."""
    found = Figures(report, "libcpg")
    report.expect(2 * len(SIZES) * options.rounds)

    def work(ring: ClusterdWithClients | Corosync, turn: int) -> None:
        sender = ring.ids[turn % len(ring.ids)]
        for name, size in SIZES.items():
            with report.doing(f"{ring.name}: {name}, round {turn} of {options.rounds}"):
                count = _WARM_UP + max(1, options.samples // (4 if size < 100_000 else 40))
                own, last = latencies(ring.measure([sender], count, size, 0), [sender], _WARM_UP)
            found.times(f"{name}, one at a time", ring.name, OWN, turn, own)
            found.times(f"{name}, one at a time", ring.name, LAST, turn, last)
        found.times(CALL, ring.name, "there and back", turn, ring.calls(sender, _CALLS).tolist())

    for turn in range(1, options.rounds + 1):

        def ours(turn: int = turn) -> None:
            with (
                places.make(3) as place,
                ClusterdWithClients(place, options.directory, options.settings, options.code) as ring,
            ):
                work(ring, turn)

        def theirs(turn: int = turn) -> None:
            with places.make(3) as place, Corosync(place, options.directory) as ring:
                work(ring, turn)

        contest.retry(report, f"clusterd, round {turn}", ours)
        if Corosync.name in contest.participants(options, RINGS):
            contest.retry(report, f"corosync, round {turn}", theirs)
    found.print_table(
        "Process groups through libcpg, us",
        "From cpg_mcast_joined in one program until the callback in the same program and in the last of three.",
    )
