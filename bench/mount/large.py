"""Measures large trees and files, bursts and idle mounts, for a full run of the suite `mount`."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from bench import place as places
from bench.arguments import Options
from bench.budgets import ALL
from bench.clusterd import Clusterd
from bench.contest import Figures
from bench.filling import WIDE, entries, fill, one_directory
from bench.mount import files
from bench.mount.mounts import Mounts
from bench.place import Trouble
from bench.stats import percentile
from bench.suites.jitter import P999, fill_missing, floor, record_floor
from bench.suites.latency import SIZE, latencies
from bench.summary import OURS
from bench.usage import Usage
from cfs.limits import MIB, Limits
from clusterd.client import ClientError

ENTRIES, IN_ONE = 100_000, 50_000
TREE = f"{ENTRIES:,} entries"
BESIDE = "beside a 16 MiB file that is written"
BURSTS = "bursts of 4 KiB files"
IDLE = "idle, with mounts"

_LARGE = 16 * MIB
_EVERY = 2_000_000  # ns between two messages while the large file is written
_WARM_UP = 100  # messages
_BURST = 8192  # files: twice what the log holds before the database is updated
_THREADS = 16
_LISTS = 20
_SETTLE = 8.0  # seconds until a node has written everything; it saves the log entry about its start after 6
_PATIENCE = 120.0  # seconds for a node to receive the whole tree


@contextmanager
def _cluster(options: Options, agents: bool = False) -> Iterator[Clusterd]:
    with (
        places.make(3) as place,
        Clusterd(place, options.directory, agents, options.settings, options.code) as ring,
    ):
        yield ring


def _tree(options: Options, found: Figures) -> None:
    """Measure startup, joining, listing and memory usage with a large tree."""

    def value(measure: str, unit: str, value: float) -> None:
        found.value(TREE, OURS, measure, unit, 1, value)

    with _cluster(options) as ring:
        cluster = ring.cluster
        with cluster.stopped():
            fill(cluster.stores, {**entries(ENTRIES - IN_ONE - 1), **one_directory(IN_ONE, ENTRIES - IN_ONE)})
            began = time.monotonic()
        value("three daemons start", "s", time.monotonic() - began)
        began = time.monotonic()
        with Mounts(cluster) as mounts, files.troubled():
            value("a mount starts", "s", (time.monotonic() - began) / len(cluster.ids))
            here = mounts.path(1)
            for measure in ("all listed, first time", "all listed"):
                began = time.monotonic()
                if (there := sum(len(names) + len(others) for _, names, others in os.walk(here))) < ENTRIES:
                    raise Trouble(f"{here}: has {there} entries instead of {ENTRIES}")
                value(measure, "s", time.monotonic() - began)
            took = files.timed(lambda _: files.list_names(here / WIDE), _LISTS)
            found.times(f"list {IN_ONE:,} files in one directory", OURS, "", 1, took)
            value("a node with an empty disk joins", "s", _join(ring, 3, mounts))
            value("memory of a daemon", "MiB", Usage.of([cluster.pid(1)]).rss / 1024)
            value("memory of a mount", "MiB", Usage.of([mounts.pid(1)]).rss / 1024)


def _join(ring: Clusterd, node: int, mounts: Mounts) -> float:
    """Delete a node's state and restart the node. Return the seconds until it has the whole tree and its mount is
    writable."""
    began = time.monotonic()
    ring.cluster.empty(node)
    while not (_synced(ring, node) and mounts.writable(node)):
        if time.monotonic() - began > _PATIENCE:
            raise Trouble(f"node {node} has not received {ENTRIES:,} entries after {_PATIENCE:g} s")
        time.sleep(0.02)
    return time.monotonic() - began


def _beside(options: Options, found: Figures) -> None:
    """Let one node repeatedly write a 16 MiB file, while another one sends messages and writes small files."""
    with _cluster(options, agents=True) as ring:
        with ring.cluster.stopped():
            limits = Limits(file_bytes=_LARGE, total_bytes=1024 * MIB, staging_bytes=256 * MIB)
            fill(ring.cluster.stores, one_directory(1), limits)
        with Mounts(ring.cluster) as mounts, files.troubled():
            data = os.urandom(_LARGE)
            count = _WARM_UP + options.tail_samples
            large, small = mounts.path(1) / "large", mounts.path(2) / "small"
            with (
                files.again(lambda: files.write(large, data), lambda: files.write(small, data[:100])) as took,
                floor(ring, options, count * _EVERY) as bare,
            ):
                told = ring.measure([2], count, SIZE, _EVERY, wait=5.0)
            fill_missing(told, time.monotonic_ns())
        _, last = latencies(told, [2], _WARM_UP)
        found.times(BESIDE, OURS, ALL, 1, last)
        found.value(BESIDE, OURS, f"{ALL}, {P999}", "ms", 1, percentile(sorted(last), 0.999) / 1e6)
        record_floor(found, BESIDE, f"{ALL}, {P999}", 1, bare)
        found.times(BESIDE, OURS, "another node writes 100 B", 1, took[1])
        found.times(BESIDE, OURS, "the large file", 1, took[0])


def _bursts(options: Options, found: Figures) -> None:
    """Measure the bytes written to disk per byte stored, in the log and the database."""
    data = os.urandom(4096)
    with _cluster(options) as ring, Mounts(ring.cluster) as mounts, files.troubled():
        here = mounts.path(1) / "burst"
        here.mkdir()
        before = [Usage.of([ring.cluster.pid(node)]).written for node in ring.ids]
        took, rate = files.together(lambda turn: files.write(here / f"{turn}", data), _THREADS, _BURST)
        time.sleep(_SETTLE)
        for node, was in zip(ring.ids, before, strict=True):
            written = Usage.of([ring.cluster.pid(node)]).written - was
            found.value(BURSTS, OURS, "written by a byte put", "bytes", node, written / len(took) / len(data))
        found.times(BURSTS, OURS, "", 1, took)
        found.value(BURSTS, OURS, "rate", "writes/s", 1, rate)


def _idle(options: Options, found: Figures) -> None:
    """Measure idle daemons and mounts. Each node counts as a round."""
    with _cluster(options) as ring, Mounts(ring.cluster) as mounts:
        time.sleep(_SETTLE)
        pids = {node: (ring.cluster.pid(node), mounts.pid(node)) for node in ring.ids}
        began = time.monotonic()
        before = {node: [Usage.of([pid]) for pid in both] for node, both in pids.items()}
        time.sleep(options.minutes * 60)
        span = time.monotonic() - began
        for node, both in pids.items():
            daemon, mount = (Usage.of([pid]) for pid in both)
            old_daemon, old_mount = before[node]
            written = daemon.written - old_daemon.written + mount.written - old_mount.written
            found.value(IDLE, OURS, "written", "bytes", node, written)
            found.value(IDLE, OURS, "CPU of a daemon", "%", node, (daemon.cpu - old_daemon.cpu) / span * 100)
            found.value(IDLE, OURS, "CPU of a mount", "%", node, (mount.cpu - old_mount.cpu) / span * 100)
            found.value(IDLE, OURS, "memory of a mount", "MiB", node, mount.rss / 1024)


def _synced(ring: Clusterd, node: int) -> bool:
    with suppress(ClientError), ring.cluster.client(node) as client:
        return client.status()["store"]["state"] == "synced"
    return False


PARTS: dict[str, Callable[[Options, Figures], None]] = {TREE: _tree, BESIDE: _beside, BURSTS: _bursts, IDLE: _idle}
"""Parts of a full run, each with its own cluster."""
