"""Simulates a disk for the requests in cfs/log/disk_requests.py, with latency, power failures, torn writes, errors and
bit rot.

Times are virtual seconds. All random choices come from the given random.Random, so a seed can be repeated. Written data
is durable only after its fsync. A crash before the fsync leaves a random prefix of an append, and an atomic step either
complete or undone. Some sectors of the next record may also be left, and the next process must detect that they are not
a complete record.

    disk.request(event, now)                  for every disk request of the replica
    disk.next_timeout(); disk.poll(now)       -> [(receipt, error)] to pass to replica.persisted, in order
    disk.crash()                              power failure; then disk.open(now) -> StoreImage for the next process
"""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass
from random import Random

from cfs.log.disk_requests import (
    AppendLog,
    Checkpoint,
    DiskRequest,
    MarkCommit,
    ProbeDisk,
    ReplaceStore,
    StoreHealth,
    StoreImage,
    TruncateTail,
)
from cfs.log.records import Lineage, LogPosition, LogRecord, RecordKind
from cfs.tree.entries import StateDelta
from tests.sim.generation import Discarded, Generation, tear
from transport.core import earliest

PROBE = 1.0  # seconds between attempts to use a failed disk
UNSYNCED = 0.05  # share of an fsync's time that writing alone takes
LATENCY = (0.0003, 0.004)  # usual range of an fsync, in seconds
QUIESCENCE = 1.0  # seconds until a commit mark is written if no other request does it


@dataclass
class _Job:
    requests: list[DiskRequest]
    done: float


class SimDisk:
    """The simulated disk of one node.

    latency:    range of an fsync in seconds; can be changed.
    retain:     number of log records kept before the checkpoint.
    full, broken: while True, every write fails; can be changed.
    hung:       while True, no request is executed or answered; can be changed.
    discarded:  everything quarantined, oldest first.
    """

    def __init__(self, random: Random, latency: tuple[float, float] = LATENCY, retain: int = 10_000) -> None:
        self.full = False
        self.broken = False
        self.hung = False
        self.discarded: list[Discarded] = []
        self.fsyncs = 0
        self.did: Counter[str] = Counter()  # effects of faults: torn, unsynced, refused, slowed, held up
        self.works_since = -1.0  # time of the last report that the disk works again
        self._random = random
        self.latency = latency
        self._retain = retain
        self._store: Generation | None = None
        self._marker: tuple[int, LogPosition] | None = None
        self._generations = 0
        self._power_on()

    def _power_on(self) -> None:
        self._queue: deque[DiskRequest] = deque()
        self._job: _Job | None = None
        self._answers: list[tuple[int, str | None]] = []
        self._failed = False
        self._probe: float | None = None
        self._refused: float | None = None  # time at which (0, None) follows a single refused request
        self._mark = 0
        self._mark_due: float | None = None
        self._suspect = False
        self._delta: tuple[StateDelta, LogPosition, Lineage] | None = None

    # --- requests of the process ---------------------------------------------------------------------------------

    def open(self, now: float = 0.0) -> StoreImage:
        """Return the store as the next process finds it, and discard all pending requests of the previous process."""
        self._power_on()
        image, store = self.peek(), self._store
        if store is not None and store.torn:  # dropped, unless the reader takes it for a record
            if image.end.index > store.end_index():
                store.log.append(store.torn)
            store.torn = b""
        return image

    def peek(self) -> StoreImage:
        """Return the store as a process would find it now."""
        store = self._store
        if store is None:
            lost = "the store is gone" if self._marker else "no store yet"
            return StoreImage(StoreHealth.MISSING, lost, existed=self._marker is not None)
        records, message = store.readable()
        retained = tuple(r for r in records if r.index <= store.position.index)
        tail = tuple(r for r in records if r.index > store.position.index)
        health = StoreHealth.DAMAGED if message else StoreHealth.OK
        image = StoreImage(
            health,
            message,
            store.image.copy(),
            store.position,
            store.lineage,
            retained,
            tail,
            store.commit_index,
        )
        if not message and self._marker is not None:
            number, position = self._marker
            end = (store.number, image.end.epoch, image.end.index)
            if end[0] < number or (end[0] == number and end < (number, position.epoch, position.index)):
                image.health = StoreHealth.ROLLED_BACK
                self._suspect = True
                image.message = f"the log ends at index {image.end.index}, but this node had index {position.index}"
        return image

    def position(self, index: int) -> LogPosition | None:
        """Return the position of the record at `index`, or None if it is missing or only in the tree."""
        return self._store.position_of(index) if self._store is not None else None

    def end(self) -> LogPosition | None:
        """Return the end of the log, or None if there is no store."""
        return self._store.end() if self._store is not None else None

    def request(self, request: DiskRequest, now: float) -> None:
        """Queue a request. Its answer is returned by `poll`."""
        if isinstance(request, MarkCommit):
            self._mark = max(self._mark, request.index)
            if self._mark_due is None:
                self._mark_due = now + QUIESCENCE
            return
        assert request.receipt > 0
        self._queue.append(request)
        self._start(now)

    def next_timeout(self) -> float | None:
        """Return the time of the next event for `poll`."""
        if self.hung:
            return None
        return earliest(self._job.done if self._job else None, self._probe, self._refused, self._mark_due)

    def overdue(self, now: float) -> int:
        """Return the number of requests that would be finished by now if the disk did not hang."""
        return len(self._job.requests) if self._job is not None and self._job.done < now else 0

    def poll(self, now: float) -> list[tuple[int, str | None]]:
        """Advance to `now`, and return the answers that are due, in order."""
        if self.hung:
            return []
        while self._job is not None and now >= self._job.done:
            job, self._job = self._job, None
            for request in job.requests:
                self._finish(request, job.done)
            self._start(job.done)
        if self._probe is not None and now >= self._probe:
            self._probe = now + PROBE if self._trouble() else None
            if self._probe is None:
                self._failed = False
                self.works_since = now
                self._answers.append((0, None))
        if self._refused is not None and now >= self._refused:
            self._refused = None
            self._answers.append((0, None))
        if self._mark_due is not None and now >= self._mark_due:
            self._mark_due = None
            if self._store is not None and not self._trouble() and not self._failed:
                self._commit(self._mark)
                self._store.synced = self._store.end_index()
                self.fsyncs += 1
        answers, self._answers = self._answers, []
        return answers

    def close(self) -> None:
        """End the process cleanly: write all pending requests and the marker."""
        if self._job is not None:
            for request in self._job.requests:
                self._finish(request, self._job.done)
        while self._queue:
            self._finish(self._queue.popleft(), 0.0)
        if self._store is not None and not self._failed:
            self._commit(self._mark)
            self._store.synced = self._store.end_index()
            self._mark_here(self._store)
        self._power_on()

    # --- faults --------------------------------------------------------------------------------------------------

    def crash(self, power: bool = True) -> None:
        """Kill the process. Pending requests survive in part or not at all.

        With `power` the machine fails too, so the same applies to writes without fsync (`durability: memory`).
        """
        pending = (self._job.requests if self._job else []) + list(self._queue)
        torn: bytes | None = None  # the record that is partly lost
        if not self._failed and not self._trouble():
            for request in pending:
                if self._random.random() < 0.5:
                    self.did["unsynced"] += 1
                    torn = request.records[0].encode() if isinstance(request, AppendLog) and request.records else None
                    break
                if isinstance(request, AppendLog):
                    keep = self._random.randint(0, len(request.records))
                    self.did["torn"] += 0 < keep < len(request.records)
                    kept = AppendLog(0, request.records[:keep], request.commit_index, request.sync)
                    if self._append(kept) is not None:
                        break
                    if keep < len(request.records):
                        torn = request.records[keep].encode()
                        break
                else:
                    self._finish(request, 0.0)
        store = self._store
        if power and store is not None and store.synced < store.end_index():
            keep = self._random.randint(store.synced, store.end_index())
            self.did["unsynced"] += keep < store.end_index()
            torn = store.lose_tail(keep) if keep < store.end_index() else torn
        if store is not None and torn is not None:
            store.torn = tear(torn)
            self.did["torn inside"] += bool(store.torn)
        self._power_on()

    def lose(self) -> None:
        """Delete the store. The marker, which is stored elsewhere, stays."""
        self._store = None

    def rot(self, index: int) -> bool:
        """Flip a bit in the log record at `index`. Return False if it is not in the log."""
        return self._store is not None and self._store.rot(index, self._random)

    def backup(self) -> Generation | None:
        """Return a copy of the store without the marker, such as an administrator's backup."""
        return self._store.copy() if self._store is not None else None

    def restore(self, saved: Generation | None) -> None:
        """Replace the store with an old copy."""
        self._store = saved.copy() if saved is not None else None

    # --- implementation ------------------------------------------------------------------------------------------

    @property
    def failed(self) -> bool:
        """True from the report that the disk fails until the report that it works again."""
        return self._failed or self._trouble() is not None

    def _trouble(self) -> str | None:
        if self.broken:
            return "Input/output error"
        return "No space left on device" if self.full else None

    def _start(self, now: float) -> None:
        if self._job is not None or not self._queue:
            return
        batch = [self._queue.popleft()]
        if isinstance(batch[0], AppendLog):
            while self._queue and isinstance(self._queue[0], AppendLog):
                batch.append(self._queue.popleft())
        last = batch[-1]
        written = isinstance(last, AppendLog) and not any(one.sync for one in batch if isinstance(one, AppendLog))
        fsync = self.latency[0] if isinstance(last, ProbeDisk) else self._random.uniform(*self.latency)
        self.did["slowed"] += len(batch) if fsync > LATENCY[1] else 0
        self._job = _Job(batch, now + fsync * (UNSYNCED if written else 1.0))

    def _finish(self, request: DiskRequest, now: float) -> None:
        assert not isinstance(request, MarkCommit)
        if isinstance(request, Checkpoint):
            earlier = self._delta[0] if self._delta else None
            delta = earlier.merge(request.delta) if earlier else request.delta
            self._delta = (delta, request.position, request.lineage)
        error = self._trouble()
        if self._failed or error is not None:
            self.did["refused"] += 1
            error = error or "the disk failed and was not tried again yet"
            if not self._failed:
                self._failed = True
                self._refused = None
                self._probe = now + PROBE
                self._answers.append((0, error))
        else:
            self.fsyncs += 1
            error = self._execute(request)
            if error is not None:
                self._refused = now + PROBE
        self._answers.append((request.receipt, error))

    def _execute(self, request: DiskRequest) -> str | None:
        if isinstance(request, AppendLog):
            return self._append(request)
        if isinstance(request, ReplaceStore):
            return self._adopt(request)
        if isinstance(request, TruncateTail):
            return self._truncate(request)
        if isinstance(request, ProbeDisk):
            return None
        assert isinstance(request, Checkpoint)
        return self._checkpoint()

    def _append(self, request: AppendLog) -> str | None:
        store = self._store
        if store is None:
            return "no store to append to: adopt one first"
        if (wrong := store.append(request.records)) is not None:
            return wrong
        self._commit(max(request.commit_index, self._mark))
        if request.sync:
            store.synced = store.end_index()
        if any(record.kind is RecordKind.EPOCH for record in request.records):
            self._mark_here(store)
        return None

    def _adopt(self, request: ReplaceStore) -> str | None:
        if request.image.index != request.position.index:
            return f"image at index {request.image.index}, position {request.position.index}"
        old = self._store
        end = request.records[-1].position if request.records else request.position
        if request.repair and (old is None or old.end_index() != end.index):
            return f"the log on disk does not end at index {end.index}"
        self._generations += 1
        new = Generation(
            self._generations,
            request.image.copy(),
            request.position,
            request.lineage,
            request.position,
            [record.encode() for record in request.records],
            max(request.commit_index, request.position.index),
        )
        new.synced = new.end_index()
        if old is not None:
            records, damage = old.readable()
            if request.quarantine or damage:
                self.discarded.append(Discarded(request.reason or damage, records, old.image, old.position))
        self._store = new
        self._delta = None
        self._mark = 0
        self._mark_here(new)
        return None

    def _truncate(self, request: TruncateTail) -> str | None:
        store = self._store
        if store is None:
            return "no store to truncate"
        if request.after_index < max(store.position.index, store.commit_index):
            return f"index {request.after_index} is committed or in the tree: only a log tail can be dropped"
        keep = request.after_index - store.first.index
        if request.quarantine and keep < len(store.log):
            dropped = [LogRecord.decode(data) for data in store.log[keep:]]
            self.discarded.append(Discarded(request.reason, dropped))
        del store.log[keep:]
        store.synced = store.end_index()
        self._mark_here(store)
        return None

    def _checkpoint(self) -> str | None:
        store = self._store
        if store is None or self._delta is None:
            return "no store to bring up to date"
        delta, position, lineage = self._delta
        if position.index > store.end_index():
            return f"checkpoint at {position.index}, but the log on disk ends at {store.end_index()}"
        self._delta = None
        store.image.update(delta)
        store.position, store.lineage = position, lineage
        store.synced = store.end_index()
        self._commit(position.index)
        drop = position.index - store.first.index - self._retain
        if drop > 0:
            store.drop_first(drop)
        self._mark_here(store)
        return None

    def _commit(self, index: int) -> None:
        store = self._store
        if store is not None:
            store.commit_index = max(store.commit_index, min(index, store.end_index()))
        self._mark_due = None if index >= self._mark else self._mark_due

    def _mark_here(self, store: Generation) -> None:
        """Store the end of the log in the marker, unless an existing marker is still ahead of the store."""
        end, marker = store.end(), self._marker
        if self._suspect and marker is not None:
            number, position = marker
            if (store.number, end.epoch, end.index) < (number, position.epoch, position.index):
                return
        self._suspect = False
        self._marker = (store.number, end)
