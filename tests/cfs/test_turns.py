"""Tests that long work is done incrementally, so that the ring is served in between (cfs/turns.py)."""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest

from cfs import turns
from cfs.events import StoreSettings
from cfs.log.log import ReplicatedLog
from cfs.log.records import LogPosition
from cfs.replica import Replica
from cfs.replication import messages as wire
from cfs.replication.transfer_receive import TransferReceiver
from cfs.replication.transfer_send import TransferSender, differing_buckets
from cfs.tree.entries import Entry
from cfs.tree.state import TreeState
from cfs.tree.tree import Tree
from tests.cfs.building import mkdir, put, rm, run, tree
from tests.cfs.cluster import Cluster


@pytest.fixture
def small_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turns so small that even a small tree needs many of them."""
    for name, size in (("ENTRIES", 5), ("VISITED", 10), ("APPLIED", 4)):
        monkeypatch.setattr(turns, name, size)


def forest(count: int) -> TreeState:
    return tree(mkdir("d"), *(put(f"d/f{n}" if n % 2 else f"f{n}", b"%d" % n) for n in range(count)))


@pytest.mark.usefixtures("small_turns")
def test_tree_is_built_in_turns() -> None:
    """A tree is built incrementally, with only a few entries per turn."""
    state = forest(101)
    taken = 0

    def entries() -> Iterator[Entry]:
        nonlocal taken
        for entry in sorted(state.all_entries(), key=lambda one: -one.created):
            taken += 1
            yield entry

    work = Tree.build(state.revision, entries())
    while True:
        before = taken
        try:
            next(work)
        except StopIteration as end:
            made = end.value
            break
        assert taken - before <= turns.ENTRIES
    assert made.entries == state.image().entries
    assert made.digest.bucket_sums() == state.bucket_sums()
    assert sorted(made.descendants("")) == sorted(made.entries)


@pytest.mark.parametrize("image", ["twice", "no directory", "in a file", "later revision"])
def test_invalid_trees_are_refused(image: str) -> None:
    """Entries that do not form a tree are refused."""
    state = tree(mkdir("d"), put("d/f"), put("g"))
    entries = sorted(state.all_entries(), key=lambda one: one.created)
    revision = state.revision
    match image:
        case "twice":
            entries.append(entries[-1])
        case "no directory":
            del entries[0]
        case "in a file":
            entries[0] = put_entry(entries[2], "d")
        case "later revision":
            revision -= 1
    with pytest.raises(ValueError, match=r"d:|g:"):
        turns.run_to_end(Tree.build(revision, entries))


def put_entry(like: Entry, path: str) -> Entry:
    return Entry(path, like.type, like.data, like.revision, like.created, like.mtime, like.writer, like.digest)


def test_state_is_freed_without_garbage_collection() -> None:
    """A state has no reference cycles, because a full garbage collection would block the event loop."""
    state = forest(10)
    gone = weakref.ref(state)
    gc.disable()
    try:
        del state
        assert gone() is None
    finally:
        gc.enable()


def test_recursive_delete_equals_single_deletes() -> None:
    """After a recursive delete, digest, size and changed paths are the same as after deleting each entry."""
    state, other = forest(20), forest(20)
    run(state, mkdir("d/e"), put("d/e/x"), rm("d", recursive=True))
    assert [entry.path for entry in state.ls("")] == sorted(f"f{n}" for n in range(0, 20, 2))
    anew = TreeState(state.image())
    assert (anew.digest(), anew.data_bytes, anew.entry_count) == (state.digest(), state.data_bytes, state.entry_count)
    assert state.take_delta().entries["d/e/x"] is None
    assert other.page("d", False, "", 3)
    run(other, rm("d", recursive=True), mkdir("d"), put("d/new"))
    assert [entry.path for entry in other.page("d", False, "", 9)] == ["d/new"]


@pytest.mark.usefixtures("small_turns")
def test_sender_searches_its_tree_in_turns() -> None:
    """A sender searches a large tree incrementally for the one entry that differs."""
    state = forest(100)
    mine = TreeState(state.image())
    run(state, put("f0", b"new"))
    need = wire.Need(1, LogPosition(), 0, False, (), b"".join(mine.bucket_sums()))
    start = wire.Start(1, 1, 2, 0, differing_buckets(state, need))
    sender = TransferSender(start, need, state, ReplicatedLog(LogPosition(state.index)), state.index)
    sender.on_have(turns.run_to_end(TransferReceiver(start, need, mine, None).make_have()))
    pauses = 0
    while (chunk := sender.next_chunk()) is None:
        assert sender.paused
        sender.resume()
        pauses += 1
    assert pauses == state.entry_count // turns.VISITED
    assert len(chunk.data) < 100 * 41 + 1000  # the outcomes, and hardly more


@pytest.mark.usefixtures("small_turns")
def test_chunk_has_few_items_even_from_many_turns() -> None:
    """The number of items in a chunk is limited, even if each turn finds only a few of them."""
    state = forest(100)
    need = wire.Need(1, LogPosition(), 0, True, (), bytes(wire.SUM_BYTES))
    start = wire.Start(1, 1, 2, 0, differing_buckets(state, need))
    sender = TransferSender(start, need, state, ReplicatedLog(LogPosition(state.index)), state.index)
    receiver = TransferReceiver(start, need, TreeState(), None)
    while (chunk := sender.next_chunk()) is None:
        sender.resume()
    receiver.receive_chunk(chunk)
    assert 0 < len(receiver._entries) <= turns.SENT


def record_turns(replica: Replica, monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Return a list that receives the time of each turn."""
    found: list[float] = []
    turn = replica._run_turn

    def noted() -> None:
        found.append(replica._now)
        turn()

    monkeypatch.setattr(replica, "_run_turn", noted)
    return found


@pytest.mark.slow
@pytest.mark.usefixtures("small_turns")
def test_received_tree_is_adopted_in_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """A member adopts a large tree incrementally, while the others write."""
    cluster = Cluster(1, 3, settings=StoreSettings(retain_records=20))
    assert cluster.run_until(cluster.settled)
    for number in range(120):
        cluster.put(1, f"f{number}")
    cluster.run(1.0)
    cluster.crash(3)
    cluster.nodes[3].disk.lose()
    cluster.start(3)
    taken = record_turns(cluster.replica(3), monkeypatch)
    for number in range(60):
        cluster.put(2, f"late{number}")
        cluster.run(0.005)
    cluster.finish()
    assert len(taken) >= 120 // turns.ENTRIES
    assert len(set(taken)) == len(taken)  # never two at one moment


@pytest.mark.usefixtures("small_turns")
def test_many_records_are_applied_in_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """Many records that are committed at the same moment are applied incrementally."""
    cluster = Cluster(1, 1, settings=StoreSettings(deadline=20.0))
    assert cluster.run_until(cluster.settled)
    cluster.nodes[1].disk.latency = (1.5, 1.5)
    cluster.put(1, "first")
    cluster.run(0.1)
    attempts = [cluster.put(1, f"f{number}") for number in range(40)]
    taken = record_turns(cluster.replica(1), monkeypatch)
    cluster.nodes[1].disk.latency = (0.001, 0.001)
    cluster.run(3.0)
    assert all(attempt.result is not None for attempt in attempts)
    assert len(taken) >= 40 // turns.APPLIED - 1
    cluster.finish()


def test_a_full_log_loses_few_records_at_once() -> None:
    """Freeing half of a full log would block the event loop."""
    cluster = Cluster(1, 1, settings=StoreSettings(retain_records=128))
    assert cluster.run_until(cluster.settled)
    log = cluster.replica(1).log
    for number in range(140):
        cluster.put(1, f"f{number}")
        cluster.run(0.02)
        assert log.base.index == 0 or 126 <= cluster.replica(1).state.index - log.base.index <= 128
    assert log.base.index > 0
