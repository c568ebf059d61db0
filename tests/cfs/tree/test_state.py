"""Tests outcomes, history, reads and checkpoint deltas of the state machine (cfs/tree/state.py)."""

from __future__ import annotations

from random import Random
from time import process_time

import pytest

from cfs.errors import Compacted, Expired, IsDirectory, NoSuchEntry, NotDirectory
from cfs.limits import OUTCOMES
from cfs.tree.digest import make_entry
from cfs.tree.entries import DIRECTORY, FILE, StateImage
from cfs.tree.operations import Code, Kind
from cfs.tree.outcome_errors import outcome_error
from cfs.tree.state import TreeState
from tests.cfs.building import mkdir, mv, op, put, rm, run, tree, whole
from transport.errors import OutcomeUnknown


def test_an_id_is_applied_once() -> None:
    """Applying a known id returns the stored result and changes nothing (docs/reference/guarantees.md, S3)."""
    state = TreeState()
    first = put("f", b"1")
    original = run(state, first, put("f", b"2"))[0]
    again = run(state, first)[0]
    assert again.repeated
    assert again.result == original.result
    assert again.changes == ()
    assert (state.cat("f"), state.revision, state.index) == (b"2", 2, 3)


def test_refused_operation_stays_refused() -> None:
    """A refused operation stays refused under its id, even if it would succeed now."""
    state = TreeState()
    early = put("d/f")
    run(state, early, mkdir("d"))
    again = run(state, early)[0]
    assert (again.repeated, again.result.code, again.result.index) == (True, Code.NO_SUCH_ENTRY, 1)


def test_outcomes_are_kept_by_index_distance() -> None:
    """Outcomes are kept for a fixed number of log indexes."""
    state = TreeState()
    first = put("f")
    run(state, first)
    state.advance(OUTCOMES)
    assert state.outcome(first.id) is not None
    state.advance(OUTCOMES + 1)
    assert state.outcome(first.id) is None


def test_late_retry_expires() -> None:
    """A retry with `since` that arrives after its outcome has been dropped is not applied."""
    state = TreeState()
    late = put("f", since=5)
    state.advance(5 + OUTCOMES)
    applied = run(state, late)[0]
    assert applied.result.code is Code.EXPIRED
    assert state.entry_count == 0
    assert isinstance(outcome_error(late, applied.result), OutcomeUnknown)


def test_operation_from_a_quarantined_history_expires() -> None:
    """An operation whose `since` is beyond the end of the log comes from a quarantined history and is not applied."""
    state = TreeState(window=10)
    run(state, put("a"), put("b"))
    for since in (3, 4, 1 << 63):  # the next index is 3
        applied = run(TreeState(state.image(), window=10), put("f", since=since))[0]
        assert (applied.result.code, applied.result.detail) == (Code.EXPIRED, 1), since
        error = outcome_error(put("f"), applied.result)
        assert isinstance(error, Expired)
        assert error.never
    assert run(state, put("f", since=2))[0].result.ok


def test_retry_is_never_applied_twice() -> None:
    """A retry with `since` returns the first outcome or EXPIRED, however late it arrives."""
    for distance in range(1, 30):
        state = TreeState(window=8)
        run(state, put("before"))
        write = put("f", since=1)
        assert run(state, write)[0].result.ok
        for _ in range(distance - 1):
            run(state, put("other"))
        again = run(state, write)[0]
        assert again.changes == (), distance
        assert again.repeated == (distance < 8), distance
        assert again.result.code is (Code.OK if distance < 8 else Code.EXPIRED)


def test_retry_without_since_is_detected_within_the_window() -> None:
    """Without `since`, as from old clients, a repeated id is detected only while its outcome is kept."""
    state = TreeState(window=8)
    write = put("f")
    run(state, write, *(put("other") for _ in range(6)))
    assert run(state, write)[0].repeated
    run(state, *(put("other") for _ in range(1)))
    assert run(state, write)[0].changes


def test_outcomes_beyond_the_window_are_dropped() -> None:
    """Outcomes in an image that are older than the window are dropped, so that all nodes have the same ones."""
    state = TreeState()
    first = put("f", since=0)
    run(state, first, *(put("other") for _ in range(20)))
    small = TreeState(state.image(), window=8)
    assert not run(small, first)[0].repeated


def test_a_retry_in_time_is_applied() -> None:
    """A retry at the very end of the window is still applied."""
    state = TreeState()
    state.advance(4 + OUTCOMES)
    assert run(state, put("f", since=5))[0].result.ok


def test_watch_from_a_revision() -> None:
    """All changes after a revision are returned in order, and none after the newest."""
    state = tree(mkdir("d"), put("d/f"), rm("d/f"))
    assert [(c.revision, c.op) for c in state.changes_since(1)] == [(2, "put"), (3, "rm")]
    assert state.changes_since(3) == []
    assert len(state.changes_since(0)) == 3
    assert [c.revision for c in state.changes_since(1, 1)] == [2]


def test_request_beyond_the_history_raises_compacted() -> None:
    """A request for changes that are no longer kept raises Compacted with the oldest available revision."""
    state = TreeState(history=2)
    run(state, put("a"), put("b"), put("c"))
    assert [c.path for c in state.changes_since(1)] == ["b", "c"]
    with pytest.raises(Compacted) as caught:
        state.changes_since(0)
    assert caught.value.oldest == state.oldest == 1


def test_history_is_empty_after_a_restore() -> None:
    """A state restored from an image has no earlier changes, because the history is not replicated."""
    state = TreeState(tree(put("a")).image())
    with pytest.raises(Compacted):
        state.changes_since(0)
    assert state.changes_since(1) == []


def test_ls_is_sorted() -> None:
    """Listings are sorted by path, with and without recursion."""
    state = tree(mkdir("b"), put("b/z"), mkdir("b/c"), put("b/c/f"), put("a"), put("b-x"))
    assert [e.path for e in state.ls()] == ["a", "b", "b-x"]
    assert [e.path for e in state.ls("b")] == ["b/c", "b/z"]
    assert [e.path for e in state.ls("", recursive=True)] == ["a", "b", "b-x", "b/c", "b/c/f", "b/z"]
    assert [e.path for e in state.ls("a")] == ["a"]


def test_read_errors() -> None:
    """Reads raise the equivalents of ENOENT, ENOTDIR and EISDIR."""
    state = tree(mkdir("d"), put("f"))
    for read, error in (
        ("x", NoSuchEntry),
        ("d/x", NoSuchEntry),
        ("f/x", NotDirectory),
        ("d", IsDirectory),
        ("", IsDirectory),
    ):
        with pytest.raises(error):
            state.cat(read)
    assert state.stat("").is_directory
    assert state.stat("").revision == 2


def test_deltas_update_an_image_to_the_state() -> None:
    """An image updated with all deltas equals the state's image."""
    state = tree(mkdir("d"), put("d/f", b"1"), put("g"))
    image = StateImage()
    image.update(state.take_delta())
    run(
        state,
        rm("g"),
        mv("d/f", "h"),
        put("d/f", b"2"),
        op(Kind.STAGE, "", b"chunk", staging=bytes(16)),
        put("no/where"),
    )
    first, _ = state.take_delta(), run(state, put("k"), rm("h"))
    image.update(first.merge(state.take_delta()))
    assert image == state.image()
    assert TreeState(image).digest() == state.digest()


def test_an_empty_delta_when_nothing_changed() -> None:
    """Without changes the delta is empty."""
    state = tree(put("f"))
    state.take_delta()
    delta = state.take_delta()
    assert (delta.entries, delta.outcomes, delta.staging) == ({}, {}, {})


def test_image_with_missing_directories_is_refused() -> None:
    """An image with entries that have no parent directory is refused."""
    image = tree(mkdir("d"), put("d/f")).image()
    del image.entries["d"]
    with pytest.raises(ValueError, match="d: has children"):
        TreeState(image)


def test_image_does_not_change() -> None:
    """Later changes to the state do not affect an image, so another thread may write it to disk."""
    state = tree(put("f", b"1"))
    image = state.image()
    run(state, put("f", b"2"), put("g"))
    assert whole(TreeState(image)) == {"f": b"1"}


def test_pages_form_the_whole_listing() -> None:
    """Together, the pages contain the whole listing in order, even if entries change in between."""
    random = Random(7)
    state = TreeState()
    names = ["a", "a-b", "a.b", "b", "c0", "a b"]
    for _ in range(400):
        path = "/".join(random.choices(names, k=random.randint(1, 3)))
        run(state, random.choice([mkdir(path), mkdir(path), put(path), rm(path, recursive=random.random() < 0.3)]))
        run(state, mv(path, random.choice(names) + "/moved"))
        where = random.choice(["", "a", "a-b", "b"])
        if state.get(where) is None:
            continue
        for recursive in (False, True):
            listed = state.ls(where, recursive)
            after = random.choice(["", "a/", "a/b/zz", "a-b/a", "nothing", *(e.path for e in listed)])
            wanted = [e for e in listed if e.path > after]
            assert state.page(where, recursive, after, 3) == wanted[:3]
            assert state.page(where, recursive, after, 10**6) == wanted


def test_page_of_a_large_directory_is_fast() -> None:
    """The cost of a page depends only on its own entries, so that no user can block a node's event loop."""
    entries = {"d": make_entry("d", DIRECTORY, b"", revision=1, created=1, mtime=0, writer=1)}
    for n in range(2, 20_000):
        entries[f"d/{n}"] = make_entry(f"d/{n}", FILE, b"", revision=n, created=n, mtime=0, writer=1)
    state = TreeState(StateImage(20_000, 20_000, entries=entries))
    state.page("", True, "", 1)
    began = process_time()
    for _ in range(100):
        assert len(state.page("", True, "d/5", 10)) == 10
    assert process_time() - began < 0.1  # sorting it a hundred times takes a second
