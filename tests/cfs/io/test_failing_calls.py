"""Tests the store with each of its file system calls failing, including SQLite's.

See docs/reference/guarantees.md, S1, S5 and S6.

A script uses every function of a store. It is repeated with call 1, 2, 3 ... failing: either only that call, with EIO,
or all calls from there on, with ENOSPC. The fast tier runs every thirteenth call. Everything acknowledged
must be on disk, even if the power fails at that moment, under the strictest interpretation of fsync
(tests/cfs/calls.py). In particular, a successful fsync proves nothing about data for which an earlier fsync failed.
"""

from __future__ import annotations

import errno
import math
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path

import pytest

from cfs.io import logfile
from cfs.io.store import Store, _Stop
from cfs.log.disk_requests import (
    AppendLog,
    Checkpoint,
    DiskRequest,
    MarkCommit,
    ReplaceStore,
    StoreHealth,
    StoreImage,
    TruncateTail,
)
from cfs.log.records import START, EpochKind, EpochRecord, Lineage, LogPosition, LogRecord, RecordKind, VoterSet
from cfs.tree.entries import StateImage
from cfs.tree.operations import Operation
from cfs.tree.state import TreeState
from tests.cfs.building import EPOCH, put, records, tree
from tests.cfs.calls import Calls, watching
from tests.harness.tiers import first_are_fast
from transport.ids import NO_RING, RingId

LINEAGE = Lineage((), VoterSet(1, {1: 1}))
AGAIN = RingId(9, 1, 77)


@dataclass
class Expected:
    """Everything acknowledged so far: a tree and the log after it.

    base, image: the state before the first record.
    synced:      the number of records that must survive a power loss.
    """

    base: LogPosition = START
    image: StateImage = field(default_factory=StateImage)
    log: list[LogRecord] = field(default_factory=list)
    synced: int = 0
    there: bool = False
    aside: int = 0  # number of quarantined items

    def after(self, request: DiskRequest) -> Expected:
        """Return the expectation after this request has been completed."""
        match request:
            case AppendLog():
                log = [*self.log, *request.records]
                return replace(self, log=log, synced=len(log) if request.sync else self.synced)
            case TruncateTail():
                kept = request.after_index - self.base.index
                return replace(self, log=self.log[:kept], synced=kept, aside=self.aside + request.quarantine)
            case ReplaceStore():
                aside = self.aside + request.quarantine
                log = list(request.records)
                return Expected(request.position, request.image, log, len(log), True, aside)
            case Checkpoint():
                return replace(self, synced=len(self.log))
            case _:
                return self


class Driver:
    """Runs a Store's worker in this thread. After each request it waits for the checkpoint and lets time pass."""

    def __init__(self, root: Path) -> None:
        self.store = Store(root)
        self.told: dict[int, str | None] = {}
        self.image = self.store.open()
        self.store._callback = self.told.update

    def execute(self, request: DiskRequest) -> str | None:
        """Execute a request. Return its error, or "" if it succeeded or is never answered."""
        receipt = getattr(request, "receipt", -1)
        self.told.pop(receipt, None)
        if isinstance(request, AppendLog):
            self.store._append_group(request)
        else:
            self.store._handle(request)
        self.store._finish_checkpoint()
        self.store._deliver_answers()
        return self.told.get(receipt, "") if receipt >= 0 else ""

    def run_timers(self) -> None:
        """Let more than a second pass."""
        for _ in range(2):
            self.store._handle_timeouts(math.inf)
            self.store._deliver_answers()

    def stop(self) -> None:
        self.store._handle(_Stop())
        self.store._deliver_answers()
        self.crash()

    def crash(self) -> None:
        """End the process without cleaning up; open files are closed."""
        self.store.close()


def all_requests() -> tuple[list[DiskRequest], dict[int, Checkpoint]]:
    """Return requests of every kind and, by receipt, the checkpoint to send if the first attempt fails.

    The disk keeps the delta of a failed checkpoint, so the next one contains only later changes. Here, there are none.
    """
    receipt = count(1)
    epoch = EpochRecord(EPOCH, NO_RING, 1, 1, EpochKind.MAJORITY, 0, (1,))
    first = LogRecord.after(START, EPOCH, RecordKind.EPOCH, epoch.encode())
    made = [first, *records([put(f"f{n}", bytes([n]) * 40) for n in range(11)], first.position)]
    state = TreeState()
    state.advance(1)
    again: dict[int, Checkpoint] = {}

    def checkpoint(upto: int) -> Checkpoint:
        for record in made[state.index : upto]:
            state.apply(Operation.decode(record.body), record.index)
        first = Checkpoint(next(receipt), state.take_delta(), made[upto - 1].position, LINEAGE)
        again[first.receipt] = replace(first, delta=state.take_delta())
        return first

    def append(some: list[LogRecord], commit: int, sync: bool = True) -> AppendLog:
        return AppendLog(next(receipt), tuple(some), commit, sync)

    other = records([put("other")], made[8].position)
    theirs = tree(put("theirs", b"t" * 6000), put("more"))
    position = LogPosition(20, AGAIN, b"p" * 32)
    theirs.advance(20)
    opening = EpochRecord(AGAIN, EPOCH, 21, 1, EpochKind.MAJORITY, 0, (1,))
    begin = LogRecord.after(position, AGAIN, RecordKind.EPOCH, opening.encode())
    script: list[DiskRequest] = [
        ReplaceStore(next(receipt), StateImage(), START, LINEAGE),
        append(made[:1], 0),
        append(made[1:2], 1, sync=False),
        append(made[2:3], 1, sync=False),
        append(made[3:5], 2),
        MarkCommit(4),
        append(made[5:8], 5),
        checkpoint(6),
        append(made[8:10], 6),
        TruncateTail(next(receipt), 9, True, "lost"),
        append(other, 7),
        checkpoint(8),
        append(records([put("later")], other[-1].position), 8),
        ReplaceStore(next(receipt), theirs.image(), position, LINEAGE, (begin,), 20, True, "lost the merge", (1, 2)),
        append(records([put("end")], begin.position, AGAIN), 21),
    ]
    return script, again


def open_again(root: Path) -> tuple[StoreImage, list[str]]:
    """Open the store again. Return its image and the kinds of its quarantined items."""
    store = Store(root)
    image = store.open()
    store.close()
    return image, [found.kind for found in store.discarded()]


def replay(state: TreeState, log: Iterable[LogRecord]) -> TreeState:
    """Apply these records. Return the state."""
    for record in log:
        if record.kind is RecordKind.OPERATION:
            state.apply(Operation.decode(record.body), record.index)
        else:
            state.advance(record.index)
    return state


def matches_image(image: StoreImage, aside: list[str], expected: Expected, whole: bool) -> bool:
    """Return True if the image matches the expectation.

    whole: the power did not fail, so unsynced records are present too.
    """
    if not expected.there:
        return image.health is StoreHealth.MISSING
    if image.health is not StoreHealth.OK or "damaged" in aside or len(aside) < expected.aside:
        return False
    found = (*image.retained, *image.tail)
    trimmed = sum(record.index < found[0].index for record in expected.log) if found else 0
    end = trimmed + len(found)
    if found != tuple(expected.log[trimmed:end]) or end < (len(expected.log) if whole else expected.synced):
        return False
    before = replay(TreeState(expected.image), expected.log[:end])
    return replay(TreeState(image.state), image.tail).digest() == before.digest()


def check(image: StoreImage, aside: list[str], allowed: list[Expected], whole: bool, when: str) -> None:
    """Check that the image matches one of the allowed expectations, with nothing missing and nothing added."""
    if not any(matches_image(image, aside, expected, whole) for expected in allowed):
        ends = [
            (expected.base.index + expected.synced, expected.base.index + len(expected.log), expected.aside)
            for expected in allowed
        ]
        told = f"{image.health} {image.message}, ends at {image.end.index}, quarantined: {aside}"
        raise AssertionError(f"{when}: {told}; expected {ends}")


def possible_states(expected: Expected, request: DiskRequest | None) -> list[Expected]:
    """Return the states that are possible if `request` was in progress and not answered."""
    if request is None:
        return [expected]
    done = expected.after(request)
    if isinstance(request, AppendLog):
        return [replace(done, synced=expected.synced)]
    return [expected, done]


@contextmanager
def memory_folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None) as folder:
        yield Path(folder)


class Run:
    """Runs the script with one fault, and stops a few requests later."""

    def __init__(self, calls: Calls, place: Path) -> None:
        self.calls, self.place = calls, place
        self.expected = Expected()
        self.number = count(1)

    def check_power_loss(self, request: DiskRequest | None, when: str) -> None:
        """Check the state that the disk would have if the power failed now."""
        where = self.place / f"lost{next(self.number)}"
        where.mkdir()
        image, aside = open_again(self.calls.after_power_loss(where))
        check(image, aside, possible_states(self.expected, request), False, f"power lost {when}")
        shutil.rmtree(where)

    def run(self) -> None:
        driver = self.started()
        left = math.inf
        script, later = all_requests()
        for request in script:
            failed_before = len(self.calls.failed)
            answer = driver.execute(request)
            driver.run_timers()
            assert not answer or self.calls.failed, f"refused without a fault: {answer}"
            if not answer:
                self.expected = self.expected.after(request)
            if len(self.calls.failed) > failed_before:
                self.check_power_loss(
                    request if answer else None, f"after {type(request).__name__}: {answer or 'done'}"
                )
                self.calls.heal()
                driver.run_timers()
                assert driver.told.get(0) is None, "does not recover once there is space again"
                left = 3
            if answer:
                if isinstance(request, Checkpoint):
                    request = later[request.receipt]
                refused = driver.execute(request)
                assert not refused, f"refused on retry: {refused}"
                self.expected = self.expected.after(request)
            left -= 1
            if not left:
                break
        self.check_power_loss(None, "at the end")
        driver.stop()
        self.calls.ended = len(self.calls.made)
        self.calls.heal()
        image, aside = open_again(self.calls.root)
        check(image, aside, [self.expected], True, "ended cleanly")

    def started(self) -> Driver:
        try:
            return Driver(self.calls.root)
        except OSError:  # reported, and the daemon exits; the next start finds the store
            self.calls.heal()
            return Driver(self.calls.root)


def run_with_fault(number: int, error: int, once: bool) -> None:
    """Run the script with call `number` failing."""
    with memory_folder() as place, watching(place / "store") as calls:
        calls.fail(number, error, once)
        try:
            Run(calls, place).run()
        except Exception as problem:
            raise AssertionError(f"call {number}, {errno.errorcode[error]}: {calls.failed[:3]}: {problem}") from problem
        assert calls.failed


@pytest.fixture(autouse=True)
def small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    """Small segments, so that the log starts new ones and is compacted."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 700)
    monkeypatch.setattr(logfile, "RETAIN_RECORDS", 2)


def calls_of_the_script() -> list[str]:
    """Return all calls that the script makes if none fails, until the store is closed."""
    with memory_folder() as place, watching(place / "store") as calls:
        Run(calls, place).run()
        return calls.made[: calls.ended]


def test_script_covers_every_call_and_file() -> None:
    """The script uses every kind of call, including SQLite's, and every file and directory of a store."""
    made = calls_of_the_script()
    kinds = {"open", "create", "read", "write", "truncate", "sync", "rename", "unlink", "mkdir"}
    assert {words.split()[0] for words in made} == kinds
    for name in (
        "CURRENT.new",
        "MARKER.new",
        "tree.db",
        "tree.db-journal",
        "replaces",
        "origin",
        "description.json.new",
    ):
        for what in ("create", "write", "sync"):
            assert any(words.startswith(what) and words.endswith(name) for words in made), (what, name)
    assert any("unlink" in words and words.endswith(".log") for words in made), "no segment was trimmed"
    assert len([words for words in made if words.startswith("create") and words.endswith(".log")]) >= 5


PARTS = 13


@pytest.mark.slow
@pytest.mark.parametrize("part", first_are_fast(1, range(PARTS)))
def test_store_survives_one_failing_call(part: int) -> None:
    """If a call fails with EIO, nothing is acknowledged that is not on disk, and the store recovers automatically."""
    for number in range(1 + part, len(calls_of_the_script()) + 1, PARTS):
        run_with_fault(number, errno.EIO, once=True)


@pytest.mark.slow
@pytest.mark.parametrize("part", first_are_fast(1, range(PARTS)))
def test_store_survives_a_full_disk(part: int) -> None:
    """If the disk fills up at any call, nothing acknowledged is lost, and failed probes leave nothing behind."""
    for number, words in list(enumerate(calls_of_the_script(), 1))[part::PARTS]:
        if words.split()[0] not in ("read", "open"):
            run_with_fault(number, errno.ENOSPC, once=False)


def _killed_store(place: Path) -> tuple[Expected, Path]:
    """Create a store as left by a killed daemon, with a torn group in the log and a replaced store that has not been
    moved yet."""
    root = place / "store"
    driver, expected = Driver(root), Expected()
    with pytest.MonkeyPatch.context() as killed:
        killed.setattr("cfs.io.generations.retire_old", lambda root, current: None)
        for request in all_requests()[0]:
            assert not driver.execute(request)
            expected = expected.after(request)
    driver.crash()
    with max(root.glob("gen-*/log/*.log")).open("ab") as segment:
        segment.write(b"torn")
    return expected, root


@pytest.mark.slow
def test_start_survives_one_failing_call(monkeypatch: pytest.MonkeyPatch) -> None:
    """If a call fails at startup, the start may fail or report a damaged store, but the next one finds everything."""
    with memory_folder() as place:
        expected, origin = _killed_store(place)
        for number in count(1):
            with memory_folder() as copy, watching(shutil.copytree(origin, copy / "store")) as calls:
                calls.fail(number, errno.EIO, once=True)
                try:
                    image, _ = open_again(calls.root)
                    assert image.health is StoreHealth.OK or (image.health is StoreHealth.DAMAGED and calls.failed)
                except OSError:
                    assert calls.failed
                calls.heal()
                image, aside = open_again(calls.root)
                if calls.failed and "damaged" in aside:  # the unreadable files were replaced from their other parts
                    aside.remove("damaged")
                check(image, aside, [expected], True, f"call {number}: {calls.failed}")
                if not calls.failed:
                    assert number > 30
                    return
