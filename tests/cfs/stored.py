"""Gives the nodes of a scripted cluster (cluster.py) real store directories instead of simulated disks."""

from __future__ import annotations

from pathlib import Path

from cfs.log.disk_requests import AppendLog, DiskRequest, ReplaceStore, StoreImage, TruncateTail
from cfs.log.records import LogPosition
from tests.cfs.cluster import Cluster
from tests.cfs.io.test_failing_calls import Driver

LATENCY = 0.001


class StoreDisk:
    """A store directory with the interface of SimDisk. Requests are executed at once, and answered a moment later."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._answers: list[tuple[int, str | None]] = []
        self._due: float | None = None
        self._positions: list[LogPosition] = []

    def open(self, now: float) -> StoreImage:
        self._driver = Driver(self.root)
        self._answers, self._due = [], None
        self._driver.store._callback = lambda answers: self._answers.extend(answers)
        image = self._driver.image
        self._positions = [*(record.position for record in (*image.retained, *image.tail)), image.end]
        return image

    def request(self, request: DiskRequest, now: float) -> None:
        self._driver.execute(request)
        self._driver.run_timers()
        self._due = self._due or now + LATENCY
        if isinstance(request, TruncateTail):
            self._positions = [one for one in self._positions if one.index <= request.after_index]
        elif isinstance(request, ReplaceStore):
            self._positions = [*self._positions * request.repair, request.position]
        if isinstance(request, AppendLog | ReplaceStore):
            self._positions += [record.position for record in request.records]

    def next_timeout(self) -> float | None:
        return self._due

    def poll(self, now: float) -> list[tuple[int, str | None]]:
        if self._due is None or now < self._due:
            return []
        answers, self._answers, self._due = self._answers, [], None
        return answers

    def position(self, index: int) -> LogPosition | None:
        return next((one for one in self._positions if one.index == index), None)

    def end(self) -> LogPosition:
        return self._positions[-1]

    def crash(self) -> None:
        self._driver.crash()

    def close(self) -> None:
        self._driver.stop()


def start_on_files(cluster: Cluster, folder: Path) -> None:
    """Start the nodes of a cluster that was created with `start=False`. Node n has its store in `folder`/n."""
    for n, node in cluster.nodes.items():
        node.disk = StoreDisk(folder / str(n))  # type: ignore[assignment]
        cluster.start(n)
