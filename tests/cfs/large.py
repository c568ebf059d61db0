"""Measures how long one input blocks a replica with a store of the maximum size: `python -m tests.cfs.large [ENTRIES]`.

Three replicas run on the scripted ring with simulated disks, and the CPU time of every call is measured. A node that is
busy for longer than the token timeout would be excluded.
"""

from __future__ import annotations

import gc
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from cfs.events import StoreSettings
from cfs.io.database import Database
from cfs.log.records import LogPosition, LogRecord
from cfs.replica import Replica
from cfs.tree.digest import make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry, StateImage
from cfs.tree.state import TreeState
from cfs.tree.tree import Tree
from clusterd.host.realtime import freeze_garbage
from tests.cfs.building import mkdir, put, records, rm, run
from tests.cfs.cluster import Cluster
from tests.cfs.hosts import Node
from tests.sim.generation import Generation

ENTRIES = 262_144
SIZE = 100  # bytes of a file
DIRECTORIES = 512


def forest(count: int, revision: int = 0) -> tuple[int, dict[str, Entry]]:
    """Return a tree's revision, and `count` entries in DIRECTORIES directories."""
    entries: dict[str, Entry] = {}
    for number in range(count):
        revision += 1
        directory = number < DIRECTORIES
        path = f"d{number}" if directory else f"d{number % DIRECTORIES}/file-{number}.conf"
        kind, data = (DIRECTORY, b"") if directory else (FILE, b"%d" % number * SIZE)
        entries[path] = make_entry(
            path, kind, data[:SIZE], revision=revision, created=revision, mtime=revision, writer=1
        )
    return revision, entries


class Timed(Cluster):
    """Records the longest call of each node's replica, without the work of the simulated disks."""

    def reset(self) -> None:
        self.longest: dict[int, float] = dict.fromkeys(self.nodes, 0.0)

    def _timed(self, node: Node, what: Callable[[], None]) -> None:
        began = time.thread_time()
        what()
        self.longest[node.id] = max(self.longest[node.id], time.thread_time() - began)

    def _call(self, node: Node, call: Callable[[Replica], None]) -> None:
        replica = node.replica
        if replica is not None:
            self._timed(node, lambda: call(replica))
            self._pump(node)

    def _timer(self, node: Node, life: int, when: float) -> None:
        replica = node.replica
        if node.life != life or replica is None:
            return
        if node.timer == when:
            node.timer = None
        if answers := node.disk.poll(self.now):
            self._call(node, lambda r: r.on_persisted(answers, self.now))
        due = replica.next_timeout()
        if due is not None and self.now >= due:
            self._timed(node, lambda: replica.handle_timeout(self.now))
        self._pump(node)

    def _check_visible(self, node: Node) -> None:
        """Skip the check, because it would compute the digest of the tree at each step."""

    def print_longest(self, what: str) -> None:
        held = ", ".join(f"node {n} {1000 * seconds:.1f} ms" for n, seconds in sorted(self.longest.items()))
        print(f"{what:58} longest input: {held}", flush=True)
        self.reset()


def large_cluster(count: int, settings: StoreSettings) -> Timed:
    """Return a cluster of three stopped nodes, each with a tree of `count` entries on its disk."""
    cluster = Timed(1, 3, settings=settings, start=False)
    cluster.reset()
    for node in (1, 2, 3):
        cluster.start(node)
    assert cluster.run_until(cluster.settled)
    for node in (1, 2, 3):
        cluster.crash(node)
    revision, entries = forest(count)
    for node in (1, 2, 3):
        store = cluster.nodes[node].disk._store
        assert store is not None
        end = store.end()
        image = StateImage(end.index, revision, entries=dict(entries))
        cluster.nodes[node].disk._store = Generation(
            store.number, image, end, store.lineage, store.first, store.log, end.index
        )
    return cluster


@contextmanager
def print_duration(what: str) -> Iterator[None]:
    began = time.thread_time()
    yield
    print(f"{what:58} {1000 * (time.thread_time() - began):.1f} ms", flush=True)


def time_joins(count: int) -> None:
    """Measure complete and differential transfers of the state."""
    cluster = large_cluster(count, StoreSettings(retain_records=100))
    cluster.nodes[3].disk.lose()
    for node in (1, 2, 3):
        with print_duration(f"replica of node {node} made at start"):
            cluster.start(node)
    freeze_garbage()
    cluster.reset()
    cluster.run_until(lambda: cluster.settled(), 120.0)
    assert cluster.settled()
    cluster.print_longest(f"takes over {count} entries, from nothing")
    cluster.crash(3)
    for number in range(200):
        cluster.put(1, f"d1/new-{number}")
        cluster.run(0.01)
    cluster.start(3)
    cluster.reset()
    cluster.run_until(lambda: cluster.settled(), 120.0)
    assert cluster.settled()
    cluster.print_longest(f"takes over 200 new ones of {count}, by difference")
    cluster.replica(3)._store.mark_lost(cluster.replica(3).log.end)  # as found to be another tree at the same place
    cluster.crash(2)
    cluster.start(2)
    cluster.reset()
    cluster.run_until(lambda: cluster.settled(), 120.0)
    cluster.print_longest("replaces its whole tree")


def time_catch_up(count: int) -> None:
    """Measure a member that was absent for `count` writes, with the longest possible log."""
    cluster = Timed(1, 3, settings=StoreSettings(retain_records=2 * count, max_pending=1 << 20))
    cluster.reset()
    assert cluster.run_until(cluster.settled)
    cluster.crash(3)
    cluster.run(1.0)
    for _ in range(count // 500):
        for number in range(500):
            cluster.put(1, f"f{number}")
        cluster.run(0.1)
    cluster.run(1.0)
    cluster.start(3)
    cluster.reset()
    cluster.run_until(lambda: cluster.settled(), 120.0)
    assert cluster.settled()
    cluster.print_longest(f"catches up {count} records by the log")


def time_stalls(count: int) -> None:
    """Measure a replica whose disk answers late, so that all writes become visible at once."""
    cluster = Timed(1, 1, settings=StoreSettings(max_pending=1 << 20, deadline=60.0))
    cluster.reset()
    assert cluster.run_until(cluster.settled)
    cluster.nodes[1].disk.latency = (1.9, 1.9)
    cluster.put(1, "first")
    cluster.run(0.1)
    for number in range(count):
        cluster.put(1, f"f{number}")
    cluster.reset()
    cluster.run_until(lambda: cluster.settled() and cluster.replica(1).state.entry_count > count, 60.0)
    cluster.print_longest(f"{count} writes become visible after a stall")


def time_single_steps(count: int) -> None:
    """Measure the operations that are not split into turns."""
    revision, entries = forest(count)
    image = StateImage(revision, revision, entries=entries)
    with print_duration(f"a tree of {count} entries in one go"):
        state = TreeState(image)
    with print_duration("its image, for a transfer"):
        state.image()
    with print_duration("its digest and bucket sums"):
        state.digest(), state.bucket_sums()
    flat = TreeState()
    run(flat, mkdir("all"), *(put(f"all/{number * 7919 % count}") for number in range(32_000)))
    with print_duration("the first page of a directory of 32,000"):
        flat.page("all", False, "", 100)
    with print_duration("delete a directory of 32,000, recursive"):
        run(flat, rm("all", recursive=True))
    tree = Tree(revision, entries.values())
    with print_duration("the first page of all, recursive"):
        list(zip(range(100), tree.paths_after("", "", True), strict=False))
    with print_duration("a full garbage collection with all this in its sight"):
        gc.collect()
    made = records([put(f"f{number}") for number in range(100_000)])
    with print_duration("100,000 log records decoded and checked"):
        end = LogPosition()
        for record in made:
            assert LogRecord.decode(record.encode()).follows(end) or end.index == 0
            end = record.position


def time_disk(count: int) -> None:
    """Measure how long the event loop waits after each system call while SQLite works on another thread."""
    revision, entries = forest(count)
    image = StateImage(revision, revision, entries=entries)
    from cfs.log.records import START, Lineage

    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "tree.db"
        done = threading.Event()

        def create() -> None:
            Database.create(path, image, START, Lineage()).close()
            done.set()

        for interval in (0.005, 0.0005):
            sys.setswitchinterval(interval)
            path.unlink(missing_ok=True)
            done.clear()
            began = time.perf_counter()
            threading.Thread(target=create).start()
            waits = []
            while not done.is_set():
                before = time.perf_counter()
                time.sleep(0.001)
                waits.append(time.perf_counter() - before - 0.001)
            waits.sort()
            took = time.perf_counter() - began
            print(
                f"database of {count} made in {took:.1f} s, switch interval {1000 * interval:g} ms: another thread "
                f"waits {1000 * waits[len(waits) // 2]:.1f} ms, p99 {1000 * waits[len(waits) * 99 // 100]:.1f}, "
                f"at most {1000 * waits[-1]:.1f} ms",
                flush=True,
            )
        with print_duration("and loaded, every checksum looked at"):
            Database(path).load()


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else ENTRIES
    freeze_garbage()
    for measure, size in (
        (time_single_steps, count),
        (time_disk, count),
        (time_joins, count),
        (time_catch_up, 50_000),
        (time_stalls, 20_000),
    ):
        measure(size)


if __name__ == "__main__":
    main()
