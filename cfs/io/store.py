"""Executes the replica's disk requests (cfs/log/disk_requests.py) in order on a worker thread, and returns the answers.

Appends that are queued together share one frame and one fsync. A checkpoint runs on its own thread, so that appends
need not wait for SQLite. All other requests wait until the checkpoint has finished. After a disk error (disk full,
read-only file system or I/O error), all requests fail until a test write succeeds. A test write is attempted every
second. When there is nothing to do, the worker sleeps and the disk stays idle.

    store = Store(root); image = store.open()          # blocking; before the loop runs
    store.start(loop, answers)                         # answers([(receipt, error), ...]) is called in the loop
    store.submit(request)                              # any thread, never blocks
    store.close()                                      # blocking; completes the queued requests first
"""

from __future__ import annotations

import asyncio
import math
import os
import queue
import sqlite3
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from cfs.io import files, generations
from cfs.io.background import lower_priority, paced
from cfs.io.database import is_intact
from cfs.io.discarded import DiscardedItem, describe_damaged, list_discarded, quarantine_tail
from cfs.io.generations import Generation, Marker
from cfs.io.opening import open_store
from cfs.log.disk_requests import (
    PROGRESS,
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
from cfs.log.records import LogPosition, LogRecord, RecordKind
from cfs.tree.entries import StateDelta
from transport.errors import ClusterError
from transport.io.failures import log_exception

PROBE_INTERVAL = 1.0  # seconds between probes of a failed disk
COMMIT_MARK_DELAY = 1.0  # seconds until a commit mark is written without an append
NAP = 0.25  # seconds after an append until the worker looks for commit marks, which did not wake it
GROUP_BYTES = 4 << 20  # a new frame begins after this many bytes of record bodies
PROBE_BYTES = 64 << 10  # a disk with less free space still counts as full
ROUTINE_PROBE_BYTES = 4 << 10  # written by ProbeDisk, which an idle node requests all day

AnswerCallback = Callable[[list[tuple[int, str | None]]], None]
# Every exception raised by a request becomes its answer, because the replica waits for each answer.


@dataclass(slots=True)
class _CheckpointDone:
    """Reports that the checkpoint thread has finished."""


@dataclass(slots=True)
class _Stop:
    """Stops the worker after all previously queued requests."""


class Store:
    """One node's store directory. Only `open` raises exceptions; later errors are reported as answers."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.frames_written = 0  # by appends; several append requests can share one frame
        self._queue: queue.SimpleQueue[DiskRequest | _CheckpointDone | _Stop] = queue.SimpleQueue()
        self._backlog: deque[DiskRequest | _CheckpointDone | _Stop] = deque()
        self._worker: threading.Thread | None = None
        self._callback: AnswerCallback = lambda answers: None
        self._answers: list[tuple[int, str | None]] = []
        self._lock = -1
        self._generation: Generation | None = None
        self._initial_state = generations.InitialState(None, 0)
        self._marker: Marker | None = None
        self._damage = ""  # found in the store at startup
        self._rolled_back = False  # the marker must keep the newer position until the store is complete again
        self._failure: str | None = None
        self._probe_at = 0.0
        self._retry_at: float | None = None  # when to report the disk as working after it refused a request
        self._napping = False  # the worker will wake up soon
        self._held_marks: deque[MarkCommit] = deque(maxlen=1)  # submitted meanwhile
        self._mark_lock = threading.Lock()
        self._on_closed: Callable[[], object] = lambda: None
        self._commit_mark = 0
        self._commit_mark_due: float | None = None
        self._position = LogPosition()  # the log position of the database
        self._pending_delta: StateDelta | None = None
        self._checkpoint_thread: threading.Thread | None = None
        self._checkpoint_request: Checkpoint | None = None
        self._checkpoint_error: Exception | None = None
        self._stopped = False

    # --- called by the daemon ------------------------------------------------------------------------------------

    def open(self) -> StoreImage:
        """Lock the store's directory and read the store. Blocks. The directory is created if it is missing.

        Raises StoreBusy if another process is using the store, and OSError if the store cannot be read or written at
        all.
        """
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._lock = generations.lock(self.root)
        try:
            self._generation, self._marker, image = open_store(self.root)
            self._initial_state = generations.read_initial_state(self.root)
        except BaseException:
            os.close(self._lock)
            raise
        self._position = image.position
        self._damage = image.message if self._generation is None else ""
        self._rolled_back = image.health is StoreHealth.ROLLED_BACK
        return image

    def start(self, loop: asyncio.AbstractEventLoop, answers: AnswerCallback) -> None:
        """Start the worker thread.

        answers: a callback that `loop` calls with each batch of answers, in order. An answer with receipt number 0
                 belongs to no request; it reports that the disk has failed or is working again.
        """
        # Unlike call_soon_threadsafe, this wakes the loop without holding the interpreter lock, which the loop needs.
        waiting: deque[tuple[int, str | None]] = deque()
        wake = open(os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC), "rb", buffering=0)  # noqa: SIM115, PTH123

        def deliver(batch: list[tuple[int, str | None]]) -> None:
            waiting.extend(batch)
            os.eventfd_write(wake.fileno(), 1)

        def on_wake() -> None:
            wake.read(8)
            if waiting:
                answers([waiting.popleft() for _ in range(len(waiting))])

        def stop() -> None:
            loop.remove_reader(wake.fileno())
            wake.close()

        loop.add_reader(wake.fileno(), on_wake)
        self._on_closed = lambda: wake.close() if loop.is_closed() else loop.call_soon_threadsafe(stop)
        self.start_with_callback(deliver)

    def start_with_callback(self, deliver: AnswerCallback) -> None:
        """Start the worker. `deliver` is called with the answers on the worker thread itself."""
        self._callback = deliver
        self._worker = threading.Thread(target=self._run_worker, name="store", daemon=True)
        self._worker.start()

    def submit(self, request: DiskRequest) -> None:
        """Queue a disk request without blocking.

        A MarkCommit is delayed if the worker has just appended records. Another append is then likely to follow, and
        can store the commit index at no extra cost.
        """
        if isinstance(request, MarkCommit):
            self._held_marks.append(request)
            if not self._napping:
                self._release_mark()
        else:
            self._release_mark()
            self._queue.put(request)

    def _release_mark(self) -> None:
        with self._mark_lock:  # no request may overtake the mark
            if self._held_marks:
                self._queue.put(self._held_marks.pop())

    def close(self) -> None:
        """Complete the queued requests, save the commit index and the MARKER file, and unlock the store.

        This call blocks.
        """
        if self._worker is not None:
            self._release_mark()
            self._queue.put(_Stop())
            self._worker.join()
            self._worker = None
            self._on_closed()
        if self._generation is not None:
            self._generation.close()
            self._generation = None
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def discarded(self) -> list[DiscardedItem]:
        """Return the quarantined items, oldest first. Reads from disk."""
        return list_discarded(self.root)

    # --- the worker ----------------------------------------------------------------------------------------------

    def _run_worker(self) -> None:
        while not self._stopped:
            try:
                self._backlog.append(self._queue.get(timeout=self._idle_timeout()))
            except queue.Empty:
                self._napping = False
                self._release_mark()
            while not self._queue.empty():
                self._backlog.append(self._queue.get())
            while self._backlog:
                self._handle(self._backlog.popleft())
                self._deliver_answers()
            self._handle_timeouts(time.monotonic())
            self._deliver_answers()

    def _idle_timeout(self) -> float | None:
        if self._napping:
            return NAP
        due = [self._probe_at] if self._failure else []
        if not self._failure:
            due += [at for at in (self._commit_mark_due, self._retry_at) if at is not None]
        first = min(due, default=math.inf)
        return None if first == math.inf else max(0.0, first - time.monotonic())

    def _deliver_answers(self) -> None:
        if self._answers:
            answers, self._answers = self._answers, []
            self._callback(answers)

    def _handle(self, item: DiskRequest | _CheckpointDone | _Stop) -> None:
        if isinstance(item, AppendLog):
            self._append_group(item)
        elif isinstance(item, MarkCommit):
            self._on_mark_commit(item)
        elif isinstance(item, ProbeDisk):  # it must not wait for a checkpoint, or the disk would seem to hang
            self._answer_probe(item)
        else:
            self._finish_checkpoint()
            if isinstance(item, _Stop):
                self._stop()
            elif not isinstance(item, _CheckpointDone):
                self._execute(item)

    def _execute(self, request: ReplaceStore | TruncateTail | Checkpoint) -> None:
        if isinstance(request, Checkpoint):
            self._pending_delta = self._pending_delta.merge(request.delta) if self._pending_delta else request.delta
        if self._failure is not None:
            self._answers.append((request.receipt, self._failure))
            return
        try:
            if isinstance(request, ReplaceStore):
                error = self._replace_store(request)
            elif isinstance(request, TruncateTail):
                error = self._truncate(request)
            elif (error := self._start_checkpoint(request)) is None:
                return
            if error is not None:
                self._retry_at = time.monotonic() + PROBE_INTERVAL
        except Exception as problem:
            error = self._on_disk_error(problem)
        self._answers.append((request.receipt, error))

    # --- appending -----------------------------------------------------------------------------------------------

    def _append_group(self, first: AppendLog) -> None:
        group, size = [first], sum(len(record.body) for record in first.records)
        while self._backlog and isinstance(self._backlog[0], AppendLog | MarkCommit) and size < GROUP_BYTES:
            item = self._backlog.popleft()
            if isinstance(item, MarkCommit):
                self._on_mark_commit(item)
            elif isinstance(item, AppendLog):
                group.append(item)
                size += sum(len(record.body) for record in item.records)
        if self._failure is not None or self._generation is None:
            if self._failure is None:
                self._retry_at = time.monotonic() + PROBE_INTERVAL
            why = self._failure or f"no store to append to: {self._damage}"
            self._answers += [(request.receipt, why) for request in group]
            return
        log = self._generation.log
        records: list[LogRecord] = []
        good: list[AppendLog] = []
        end = log.end.index
        for request in group:
            if all(record.index == end + number for number, record in enumerate(request.records, 1)):
                good.append(request)
                records += request.records
                end += len(request.records)
            else:
                self._answers.append((request.receipt, f"the records do not follow the end of the log at index {end}"))
                self._retry_at = time.monotonic() + PROBE_INTERVAL
        if not good:
            return
        commit = max(self._commit_mark, *(request.commit_index for request in good))
        segment = log.newest_segment
        try:
            log.append(records, commit, any(request.sync for request in good))
        except Exception as problem:
            error = self._on_disk_error(problem)
            self._answers += [(request.receipt, error) for request in good]
            return
        self.frames_written += 1
        self._napping = True
        if self._commit_mark <= commit:
            self._commit_mark_due = None
        self._answers += [(request.receipt, None) for request in good]
        # Without the marker, the loss of a new segment would go unnoticed.
        if log.newest_segment != segment or any(record.kind is RecordKind.EPOCH for record in records):
            self._deliver_answers()
            self._try_marker(newest=self._marker is None and any(one.kind is RecordKind.EPOCH for one in records[-1:]))

    def _on_mark_commit(self, mark: MarkCommit) -> None:
        self._commit_mark = max(self._commit_mark, mark.index)
        if (
            self._commit_mark_due is None
            and self._generation is not None
            and self._commit_mark > self._generation.log.commit_index
        ):
            self._commit_mark_due = time.monotonic() + COMMIT_MARK_DELAY

    def _write_commit_mark(self) -> None:
        """Append a log frame that contains only the commit index.

        When the log is read back, this frame also proves that the preceding records had reached the disk.
        """
        self._commit_mark_due = None
        if self._generation is None or self._commit_mark <= self._generation.log.commit_index:
            return
        try:
            self._generation.log.append((), self._commit_mark)
        except Exception as problem:
            self._on_disk_error(problem)

    # --- other requests ------------------------------------------------------------------------------------------

    def _replace_store(self, request: ReplaceStore) -> str | None:
        if request.image.index != request.position.index:
            return f"the image is at index {request.image.index}, but its position is {request.position.index}"
        old = self._generation
        if request.repair and (refusal := _check_repair(request, old)):
            return refusal
        existing = generations.list_numbers(self.root)
        replaced = old.number if old else (existing[-1] if existing else None)
        number = max([0, *existing, self._marker.generation if self._marker else 0]) + 1
        described = self._describe_old(request, replaced)

        def on_step() -> None:
            if request.repair:
                self._answers.append((PROGRESS, None))
                self._deliver_answers()

        with lower_priority():
            new = generations.build(self.root, number, request, described, replaced, on_step)
        on_step()
        try:
            generations.activate(self.root, number)
        except BaseException:
            new.close()
            raise
        if old is not None:
            old.close()
        self._generation, self._position = new, request.position
        self._damage = ""
        self._pending_delta, self._commit_mark, self._commit_mark_due = None, 0, None
        # The new store is in use now. From here on, an error is a disk failure and does not fail this request.
        on_step()
        self._try_marker(newest=True)
        on_step()
        try:
            generations.retire_old(self.root, number)  # if this fails, the next start completes it
        except OSError as problem:
            self._on_disk_error(problem)
        return None

    def _describe_old(self, request: ReplaceStore, replaced: int | None) -> DiscardedItem | None:
        """Return the description under which to quarantine the old generation, or None if it should be deleted."""
        old = self._generation
        if replaced is None or (old is not None and not request.quarantine):
            return None
        reason = request.reason if self._damage in request.reason else f"{self._damage}; {request.reason}".strip("; ")
        item = describe_damaged(self.root, f"gen-{replaced}", reason)
        if old is None or request.repair:
            return item
        end, revisions, entries = old.log.end, request.revisions, request.entries
        return replace(
            item, kind="store", revisions=revisions, indexes=(1, end.index), epoch=str(end.epoch), entries=entries
        )

    def _truncate(self, request: TruncateTail) -> str | None:
        generation = self._generation
        if generation is None:
            return f"no store to truncate: {self._damage}"
        log = generation.log
        if request.after_index < max(self._position.index, log.commit_index):
            return f"records after index {request.after_index} are committed or in the tree and cannot be dropped"
        if request.after_index >= log.end.index:
            return None
        found = log.read()
        if found.damage:
            return found.damage
        kept = request.after_index - found.first.index
        after = found.records[kept - 1].position if kept else found.first
        if request.quarantine:
            quarantine_tail(self.root, after, found.records[kept:], request.reason)
        self._write_marker(after)  # first, because a marker beyond the log's end would make this node a learner
        log.truncate(after)
        return None

    def _start_checkpoint(self, request: Checkpoint) -> str | None:
        generation, delta = self._generation, self._pending_delta
        if generation is None or delta is None:
            return f"no store to update: {self._damage}"
        if request.position.index > generation.log.end.index:
            return f"checkpoint at index {request.position.index}, but the log ends at {generation.log.end.index}"
        generation.log.sync()  # the tree must never be ahead of the log
        self._checkpoint_request = request

        def follow() -> None:
            try:
                with lower_priority():
                    generation.database.update(delta, request.position, request.lineage)
            except Exception as problem:  # any error is passed to the worker
                self._checkpoint_error = problem
            self._queue.put(_CheckpointDone())

        self._checkpoint_thread = threading.Thread(target=follow, name="store-checkpoint", daemon=True)
        self._checkpoint_thread.start()
        return None

    def _finish_checkpoint(self) -> None:
        """Wait for the checkpoint in progress, if any, and answer its request."""
        if self._checkpoint_thread is None:
            return
        self._checkpoint_thread.join()
        request, problem, generation = self._checkpoint_request, self._checkpoint_error, self._generation
        self._checkpoint_thread = self._checkpoint_request = self._checkpoint_error = None
        assert request is not None and generation is not None
        error: str | None = None
        if problem is not None:  # if the database is damaged, the read that follows every disk error finds it
            error = self._on_disk_error(problem)
        else:
            self._pending_delta, self._position = None, request.position
            if self._failure is None:
                try:
                    generation.log.compact(request.position.index)
                except OSError as trouble:
                    error = self._on_disk_error(trouble)
                self._try_marker()
        self._answers.append((request.receipt, error))

    def _try_marker(self, newest: bool = False) -> None:
        """Update the MARKER file. A failure does not fail the current request, whose data is already on disk."""
        try:
            if self._failure is None:
                self._write_marker(newest=newest)
        except OSError as problem:
            self._on_disk_error(problem)

    def _write_marker(self, position: LogPosition | None = None, newest: bool = False) -> None:
        """Store this node's latest log position in the MARKER file, which is used to detect a rolled-back store.

        position: the position to store; None means the end of the log on disk.
        newest:   True to overwrite the file even if it holds a later position from before a rollback.
        """
        if self._generation is None:
            return
        marker = Marker(self._generation.number, position or self._generation.log.synced_end)
        if self._rolled_back and not newest and (self._marker is None or marker.order < self._marker.order):
            return
        self._rolled_back = False
        if self._marker is None or marker.order != self._marker.order:
            generations.write_marker(self.root, marker)
            self._marker = marker

    def _stop(self) -> None:
        self._stopped = True
        if self._failure is None:
            self._write_commit_mark()
        self._try_marker()

    # --- errors --------------------------------------------------------------------------------------------------

    def _on_disk_error(self, problem: Exception) -> str:
        """Record and report a disk failure, and return the error message. Requests fail until a test write succeeds."""
        self._failure = _error_text(problem)
        self._retry_at = None  # replaced by the probe
        self._probe_at = time.monotonic() + PROBE_INTERVAL
        self._answers.append((0, self._failure))
        return self._failure

    def _handle_timeouts(self, now: float) -> None:
        if self._failure is not None and now >= self._probe_at:
            try:
                self._probe()
            except Exception as problem:
                self._probe_at = now + PROBE_INTERVAL
                self._failure = _error_text(problem)
            else:
                self._failure = None
                self._answers.append((0, None))
            return
        if self._failure is None and self._retry_at is not None and now >= self._retry_at:
            self._retry_at = None
            self._answers.append((0, None))
        if self._failure is None and self._commit_mark_due is not None and now >= self._commit_mark_due:
            self._write_commit_mark()

    def _probe(self) -> None:
        """Try to recover from a disk failure. Raises OSError if the disk is still failing.

        Remove leftover files, check that the disk has space and accepts writes, and repair the end of the log.
        """
        if self._generation is not None:
            try:
                current = generations.read_current(self.root)
            except ValueError:  # nothing else repairs it while the disk counts as failed
                current = None
            if current != self._generation.number:  # damaged, or a replacement was interrupted
                generations.activate(self.root, self._generation.number)
            generations.clean_up(self.root, self._generation.number)  # leftovers may fill the disk
        else:
            generations.roll_back(self.root, self._initial_state)
        self._write_probe(PROBE_BYTES)
        if self._generation is not None:
            self._generation.log.repair()

    def _answer_probe(self, request: ProbeDisk) -> None:
        try:
            if self._failure is None:
                self._write_probe(ROUTINE_PROBE_BYTES)
        except OSError as problem:
            self._on_disk_error(problem)
        self._answers.append((request.receipt, self._failure))

    def _write_probe(self, size: int) -> None:
        path = self.root / "probe"
        try:
            files.write_new(path, bytes(size))
        finally:
            path.unlink(missing_ok=True)


def _check_repair(request: ReplaceStore, old: Generation | None) -> str:
    """Return the reason the copy in memory cannot safely replace the store's damaged files, or "" if it can."""
    end = request.position
    with lower_priority():
        for record in paced(request.records):
            if not record.follows(end):
                return f"log record {record.index} is corrupt in memory"
            end = record.position
        if old is None or old.log.end != end:
            return f"the log on disk does not end at index {end.index}"
        corrupt = next((path for path, entry in paced(request.image.entries.items()) if not is_intact(entry)), None)
    return "" if corrupt is None else f"{corrupt} is corrupt in memory"


def _error_text(problem: Exception) -> str:
    """Return the error message for a failed disk request. If the exception indicates a bug, also log its traceback."""
    if not isinstance(problem, OSError | sqlite3.Error | ClusterError):
        log_exception("store: internal error, treated as a disk failure", problem)
    text = problem.strerror if isinstance(problem, OSError) and problem.strerror else str(problem)
    return f"store disk: {text or type(problem).__name__}"
