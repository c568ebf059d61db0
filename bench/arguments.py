"""Parses the command line of the benchmark."""

from __future__ import annotations

import argparse
from dataclasses import dataclass
from pathlib import Path

from bench.subjects import RINGS, STORES
from bench.summary import OURS

SUITES = {
    "latency": "bench.suites.latency",
    "libcpg": "bench.suites.libcpg",
    "throughput": "bench.suites.throughput",
    "pps": "bench.suites.pps",
    "store": "bench.suites.store",
    "mount": "bench.suites.mount",
    "links": "bench.suites.links",
    "failover": "bench.suites.failover",
    "arbiter": "bench.suites.arbiter",
    "distance": "bench.suites.distance",
    "idle": "bench.suites.idle",
    "jitter": "bench.suites.jitter",
    "scale": "bench.suites.scale",
}
"""Suite name -> module, in the order in which they run. Each module has `run(options, report)`."""
QUICK_SUITES = ("latency", "throughput", "store", "links", "failover", "idle", "jitter")
"""The suites of a run without --full and without names."""
WIRED = ("pps",)
"""Suites that need a separate network for each node."""
PEERS = tuple(name for name in {**RINGS, **STORES} if name != OURS)


@dataclass(frozen=True, slots=True)
class Options:
    """The parsed command line; the help explains the other fields.

    suites: the suites to run, in this order.
    named:  those that were requested by name.
    peers:  None for all that are installed.
    code:   the compiled copy of clusterd, once it has been created; None for the checkout's sources.
    """

    suites: tuple[str, ...]
    named: frozenset[str]
    full: bool
    samples: int
    tail_samples: int
    rounds: int
    seconds: float
    runs: int
    minutes: float
    peers: tuple[str, ...] | None
    settings: tuple[str, ...]
    directory: Path
    json: Path | None
    budget: bool
    compare: Path | None
    source: Path | None
    compiled: bool
    awake: bool
    code: Path | None = None

    @property
    def is_detailed(self) -> bool:
        """True if the suites run all their cases and print their tables, not only what the verdict needs."""
        return self.full or bool(self.named)


@dataclass(frozen=True, slots=True)
class _Amount:
    """The number and length of the measurements in a quick or full run."""

    samples: int
    rounds: int
    seconds: float
    runs: int
    minutes: float


TAIL_SAMPLES = 30_000
"""Messages for a judged p99.9. It is then the 30th slowest, so that one pause of the host does not decide it."""
_QUICK = _Amount(samples=4000, rounds=3, seconds=2.0, runs=5, minutes=0.5)
_FULL = _Amount(samples=12_000, rounds=5, seconds=5.0, runs=20, minutes=5.0)


def parse(argv: list[str] | None = None) -> Options:
    """Parse the command line. Exit with status 2 and a one-line reason if it is invalid."""
    parser = argparse.ArgumentParser(
        prog="python -m bench",
        description="Measure clusterd and comparable systems on this machine, one after another, with real processes, "
        "sockets and disks.",
        epilog="Exit codes: 0 success, 1 failure or a missed budget, 2 invalid usage or unsupported machine, "
        "130 interrupted by Ctrl-C.",
    )
    add = parser.add_argument
    add("suites", nargs="*", metavar="SUITE", help=f"any of {', '.join(SUITES)} (default: those with a budget)")
    add(
        "--full",
        action="store_true",
        help="run the full benchmark for publication (up to two hours), or resume an interrupted run",
    )
    add("--budget", action="store_true", help="exit with status 1 if a result misses its budget, and print which one")
    add("--compare", type=Path, metavar="OLD", help="compare with this results file, and separate changes from noise")
    add(
        "--from",
        type=Path,
        metavar="FILE",
        dest="source",
        help="print this results file instead of measuring",
    )
    add("--compiled", action="store_true", help="measure the compiled version of clusterd, and compile it if necessary")
    add("--awake", action="store_true", help="keep processors from sleeping, except in the idle suite; needs root")
    add("--peers", metavar="LIST", help=f"any of {','.join(PEERS)}, or none (default: all installed ones)")
    quick_full = {
        name: f"(default: {getattr(_QUICK, name):g}; with --full: {getattr(_FULL, name):g})"
        for name in _Amount.__slots__
    }
    add("--samples", type=_count, metavar="N", help=f"messages per latency round {quick_full['samples']}")
    add(
        "--tail-samples",
        type=_count,
        default=TAIL_SAMPLES,
        metavar="N",
        help=f"messages for each judged p99.9 (default: {TAIL_SAMPLES})",
    )
    add(
        "--rounds",
        type=_count,
        metavar="N",
        help=f"rounds of latency, throughput, pps and store {quick_full['rounds']}",
    )
    add(
        "--seconds",
        type=_seconds,
        metavar="S",
        help=f"duration of a round that counts messages {quick_full['seconds']}",
    )
    add("--runs", type=_count, metavar="N", help=f"runs per type of fault {quick_full['runs']}")
    add("--minutes", type=_seconds, metavar="M", help=f"duration of the idle measurement {quick_full['minutes']}")
    add(
        "--set",
        action="append",
        default=[],
        metavar="SECTION.KEY=VALUE",
        help="set a corosync.conf key of clusterd, as in `clusterctl lab up`",
    )
    add(
        "--dir",
        type=Path,
        default=Path("/var/tmp"),
        metavar="DIR",
        help="a directory on the disk to measure (default: /var/tmp)",
    )
    add(
        "--json",
        type=Path,
        metavar="FILE",
        help="write the results to this file (default: a new file in bench/results)",
    )
    given = parser.parse_args(argv)
    if unknown := [name for name in given.suites if name not in SUITES]:
        parser.error(f"unknown suite {unknown[0]!r}; choose from {', '.join(SUITES)}")
    peers = _peers(parser, given.peers)
    for line in given.set:
        section, dot, key = line.partition("=")[0].rpartition(".")
        if "=" not in line or not (section and dot and key):
            parser.error(f"--set {line}: expected SECTION.KEY=VALUE, for example totem.token=1000")
    if not given.dir.is_dir():
        parser.error(f"--dir {given.dir}: not a directory")
    if given.json is not None and not given.json.absolute().parent.is_dir():
        parser.error(f"--json {given.json}: its directory does not exist")
    for option, file in (("--compare", given.compare), ("--from", given.source)):
        if file is not None and not file.is_file():
            parser.error(f"{option} {file}: not a file")
    amount = _FULL if given.full else _QUICK
    return Options(
        suites=tuple(name for name in SUITES if name in (given.suites or (SUITES if given.full else QUICK_SUITES))),
        named=frozenset(given.suites),
        full=given.full,
        samples=given.samples or amount.samples,
        tail_samples=given.tail_samples,
        rounds=given.rounds or amount.rounds,
        seconds=given.seconds or amount.seconds,
        runs=given.runs or amount.runs,
        minutes=given.minutes or amount.minutes,
        peers=peers,
        settings=tuple(given.set),
        directory=given.dir,
        json=given.json,
        budget=given.budget,
        compare=given.compare,
        source=given.source,
        compiled=given.compiled,
        awake=given.awake,
    )


def _peers(parser: argparse.ArgumentParser, text: str | None) -> tuple[str, ...] | None:
    if text is None:
        return None
    names = [] if text == "none" else text.split(",")
    if unknown := [name for name in names if name not in PEERS]:
        parser.error(f"--peers: unknown peer {unknown[0]!r}; choose from {', '.join(PEERS)}, or none")
    return tuple(names)


def _count(text: str) -> int:
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError(f"{text}: must be at least 1")
    return number


def _seconds(text: str) -> float:
    number = float(text)
    if not 0 < number < 1e6:
        raise argparse.ArgumentTypeError(f"{text}: must be greater than 0")
    return number
