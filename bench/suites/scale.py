"""Measures growing clusters of real daemons.

The daemons share this machine's cores, so the figures show how this machine reaches its limits. In a real cluster, each
daemon has its own machine.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from bench import place as places
from bench.arguments import Options
from bench.clusterd import Clusterd
from bench.contest import Figures
from bench.place import Trouble
from bench.report import Report
from bench.stats import median
from bench.summary import OURS
from bench.usage import Usage as Used

SIZES = (3, 5, 9, 16, 32)
"""Numbers of daemons. A quick run stops at 9."""
SIZE = 64  # bytes of a message
INTERVAL = 0.010  # seconds between two messages of the light load, from the nodes in turn
UNDER_WAY = 3072  # pending messages of all nodes together under full load
CROWDED = 8  # daemons per core
CROWDED_TOKEN = 1.2  # seconds; with the default, the pings of so many daemons would need more than these cores
SETTLE = 3.0  # seconds before the first measurement: path MTU search, first checkpoints


@dataclass(slots=True)
class Usage:
    """The usage of an average node in one part of the run."""

    cpu_percent: float
    bytes_per_s: float
    datagrams_per_s: float


@dataclass(slots=True)
class TrialResult:
    """The results of one size; times in seconds.

    own, last: from submitting a message to its delivery at the sender, and at the last node.
    formed:    from the start of all nodes until every node has a verdict that includes all of them.
    killed:    until every running node has a client that was notified of the new membership.
    """

    nodes: int
    formed: float = 0.0
    idle: Usage | None = None
    load: Usage | None = None
    own: list[float] = field(default_factory=list)
    last: list[float] = field(default_factory=list)
    messages_per_s: float = 0.0
    killed: float = 0.0


def run(options: Options, report: Report) -> None:
    """Measure ever larger clusters, until the machine cannot run any more."""
    found, sizes = Figures(report, "scale"), SIZES if options.full else SIZES[:3]
    report.expect(len(sizes))
    code = options.code
    largest = 0
    for nodes in sizes:
        if not _try_size(nodes, options, code, found, report):
            break
        largest = nodes
    if options.full:
        found.value("real daemons", OURS, "largest cluster", "nodes", 1, largest)
    found.print_table("How a cluster grows", f"The daemons share this machine's {len(os.sched_getaffinity(0))} cores.")


def _try_size(nodes: int, options: Options, code: Path | None, found: Figures, report: Report) -> bool:
    for last in (False, True):
        try:
            with report.doing(f"{nodes} real daemons"):
                _record_trial(found, *_measure(nodes, options, 5.0 if options.full else 2.0, code))
            return True
        except Trouble as trouble:
            if last:  # a machine that is too small is a result, not a failure
                report.line(f"scale: this machine cannot run {nodes} daemons now: {trouble}")
                report.record("scale", f"{nodes} nodes", {"failed": str(trouble)})
    return False


def _measure(nodes: int, options: Options, seconds: float, code: Path | None) -> tuple[TrialResult, float]:
    """Run a cluster and measure it. Return the figures, and the memory of the median daemon in MiB.

    Forming counts from the moment at which the last daemon has loaded its code and opened its socket.

    seconds: duration of each part.
    code:    a compiled copy to run instead of the sources.
    Raises Trouble.
    """
    found = TrialResult(nodes)
    settings = [f"totem.token={CROWDED_TOKEN * 1000:.0f}"] if is_crowded(nodes) else []
    with (
        places.make(nodes) as place,
        Clusterd(place, options.directory, True, [*settings, *options.settings], code) as ring,
    ):
        found.formed = time.time() - max(Path(ring.cluster.lab.socket(node)).stat().st_mtime for node in ring.ids)
        time.sleep(SETTLE)
        found.idle = _usage(ring, lambda: time.sleep(seconds))
        memory = median(Used.of(ring.processes(node)).rss / 1024 for node in ring.ids)
        found.load = _usage(ring, lambda: _load(ring, seconds, found))
        if not is_crowded(nodes):
            found.messages_per_s = _flood(ring, min(seconds, 2.0))
        victim, others = nodes, ring.ids[:-1]
        with ring.watching() as verdicts:
            at = time.monotonic_ns()
            ring.kill(victim)
            told = verdicts.first(others, lambda v: v.quorate and list(v.members) == others, at, 30.0)
            found.killed = (max(verdict.at for verdict in told.values()) - at) / 1e9
    return found, memory


def is_crowded(nodes: int) -> bool:
    """Return True if so many daemons share a core that the token would wait longer than its timeout under full load."""
    return nodes > CROWDED * len(os.sched_getaffinity(0))


def _flood(ring: Clusterd, seconds: float) -> float:
    """Return the messages per second that the slowest node delivers under full load. Raises Trouble."""
    flood = ring.flood(SIZE, max(2, UNDER_WAY // len(ring.ids)), seconds)
    if len({seen.hash for seen in flood.values()}) > 1:
        raise Trouble("the nodes delivered different messages under full load")
    marks = [seen.marks for seen in flood.values()]
    return min((last[1] - first[1]) / ((last[0] - first[0]) / 1e9) for first, last in marks)


def _usage(ring: Clusterd, part: Callable[[], None]) -> Usage:
    """Measure an average daemon. Its traffic is known only if it has a network of its own."""
    at, before = time.monotonic(), [Used.of(ring.processes(node)).cpu for node in ring.ids]
    if ring.place.wired:
        ring.place.count()
    part()
    share = (time.monotonic() - at) * len(ring.ids)
    busy = sum(Used.of(ring.processes(node)).cpu for node in ring.ids) - sum(before)
    sent = [ring.place.sent(node) for node in ring.ids] if ring.place.wired else []
    return Usage(busy / share * 100, sum(octets for _, octets in sent) / share, sum(count for count, _ in sent) / share)


def _load(ring: Clusterd, seconds: float, found: TrialResult) -> None:
    """Send one message every INTERVAL, from the nodes in turn. Raises Trouble if the nodes disagree on the order."""
    times = ring.measure(ring.ids, int(seconds / INTERVAL), SIZE, int(INTERVAL * 1e9))
    if len({seen.got_seq.tobytes() for seen in times.values()}) > 1:
        raise Trouble("the nodes delivered the messages in different orders")
    due = {seq: at for seen in times.values() for seq, at in zip(seen.sent_seq, seen.due_at, strict=True)}
    got = {node: dict(zip(seen.got_seq, seen.got_at, strict=True)) for node, seen in times.items()}
    for seq, at in sorted(due.items()):
        found.own.append((got[ring.ids[seq % len(ring.ids)]][seq] - at) / 1e9)
        found.last.append((max(seen[seq] for seen in got.values()) - at) / 1e9)


def _record_trial(found: Figures, seen: TrialResult, memory: float) -> None:
    case = f"{seen.nodes} nodes"

    def value(measure: str, unit: str, figure: float) -> None:
        if figure:
            found.value(case, OURS, measure, unit, 1, figure, nodes=seen.nodes)

    for part, usage in (("idle", seen.idle), ("100 messages/s", seen.load)):
        if usage is not None:
            value(f"CPU, {part}", "%", usage.cpu_percent)
            value(f"sent, {part}", "bytes/s", usage.bytes_per_s)
            value(f"datagrams, {part}", "datagrams/s", usage.datagrams_per_s)
    for where, times in (("in the sender", seen.own), ("in the last node", seen.last)):
        found.times(case, OURS, f"delivery {where}", 1, [round(took * 1e9) for took in times])
    value("saturated", "messages/s", seen.messages_per_s)
    value("memory", "MiB", memory)
    value("all started to one ring", "s", seen.formed)
    value("killed to new verdict", "ms", seen.killed * 1e3)
