"""Measures real daemons on this machine.

The figures are the same as for simulated daemons (trial.py), as far as they can be measured from outside. The daemons
share the machine's cores, so the figures show how this machine reaches its limits. In a real cluster, each daemon has
its own machine.
"""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from bench import place as places
from bench.arguments import Options
from bench.clusterd import Clusterd
from bench.place import Trouble
from bench.scale import gathering, meter
from bench.scale.costs import Costs, fit
from bench.scale.trial import INTERVAL, SIZE, UNDER_WAY, TrialResult, Usage
from bench.stats import median
from bench.usage import Usage as Used

CROWDED = 8  # daemons per core
CROWDED_TOKEN = 1.2  # seconds; with the default, the pings of so many daemons would need more than these cores
SETTLE = 3.0  # seconds before the first measurement: path MTU search, first checkpoints


@contextmanager
def metered() -> Iterator[Path]:
    """Let daemons that start in the block record the cost of their work.

    After they have ended, `costs` returns it.
    """
    place = tempfile.mkdtemp(prefix=f"{places.PREFIX}-{os.getpid()}-meter-")
    os.environ[meter.PLACE] = place
    try:
        yield Path(place)
    finally:
        del os.environ[meter.PLACE]
        shutil.rmtree(place, ignore_errors=True)


def costs(place: Path) -> Costs:
    """Return the recorded costs. Raises Trouble if no daemon stored any."""
    try:
        return fit(meter.read(str(place))).with_membership(*gathering.prices())
    except ValueError:
        raise Trouble("no daemon recorded the cost of its work: check why they ended, or try again") from None


def run(nodes: int, options: Options, seconds: float, code: Path | None) -> tuple[TrialResult, float]:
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
