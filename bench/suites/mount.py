"""Measures operations on files of the mounted tree, and the bytes that they write to disk.

Recorded figures of pmxcfs are shown for comparison (bench/mount/recorded.py).
"""

from __future__ import annotations

from functools import partial

from bench import contest
from bench import place as places
from bench.arguments import Options
from bench.cluster import Cluster
from bench.contest import Figures
from bench.filling import fill, one_directory
from bench.mount import calls, files, large
from bench.mount.mounts import Mounts
from bench.report import Report


def run(options: Options, report: Report) -> None:
    """Run the suite. Each round has a new cluster and uses a different node's mount."""
    found = Figures(report, "mount")
    report.expect(options.rounds * len(calls.PARTS) + (len(large.PARTS) if options.full else 0))
    for turn in range(1, options.rounds + 1):
        contest.retry(report, f"mounts, round {turn}", partial(_round, options, report, found, turn))
    if options.full:
        for what, part in large.PARTS.items():
            with report.doing(what):
                contest.retry(report, what, partial(part, options, found))
    found.print_table(
        "Files of the mounted tree",
        "Data is on disk on a majority when close returns. pmxcfs: recorded elsewhere, and not synced. "
        "Floor: the same operations on the disk, synced; for reading, a FUSE file system that does no work. Written to "
        "disk: by each daemon; the kernel counts whole pages.",
    )


def _round(options: Options, report: Report, found: Figures, turn: int) -> None:
    with (
        places.make(3) as place,
        Cluster(options.directory, options.settings, place=place, code=options.code) as cluster,
    ):
        with cluster.stopped():
            fill(cluster.stores, one_directory(calls.LISTED))
        with Mounts(cluster) as mounts:
            case = calls.Round(options, found, turn, cluster, mounts)
            for what, part in calls.PARTS.items():
                with report.doing(f"{what}, round {turn} of {options.rounds}"), files.troubled():
                    part(case)
