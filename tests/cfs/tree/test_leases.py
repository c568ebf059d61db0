"""Tests leases: one holder at a time, a queue in log order, and increasing tokens (cfs/tree/leases.py)."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cfs.errors import Conflict, Denied, Exists, NoSpace
from cfs.tree import leases
from cfs.tree.leases import Action, LeaseRequest
from cfs.tree.operations import Code, Flag, Kind, Operation
from cfs.tree.outcome_errors import outcome_error
from cfs.tree.state import TreeState
from tests.cfs.building import mkdir, mv, op, put, rm, run, tree, whole
from transport.errors import WireError

PATH = "priv/lease/backup"
RAISE = op(Kind.RAISE, data=b"\2")


def session(number: int) -> bytes:
    return number.to_bytes(16, "big")


def request(action: Action, *numbers: int, path: str = PATH, writer: int = 1, text: str = "why") -> Operation:
    return op(Kind.LEASE, path, LeaseRequest(action, tuple(map(session, numbers)), text).encode(), writer=writer)


def acquire(number: int, writer: int = 1) -> Operation:
    return request(Action.ACQUIRE, number, writer=writer)


def release(*numbers: int) -> Operation:
    return request(Action.RELEASE, *numbers)


def queue_of(state: TreeState, path: str = PATH) -> list[tuple[int, int]]:
    """Return the session and the token of each entry in the queue."""
    entry = state.get(path)
    return [(int.from_bytes(p.session), p.token) for p in leases.parse_queue(entry.data)] if entry else []


def test_sessions_wait_in_order() -> None:
    """After a release the next session gets the lease with a greater token; the last release removes the file."""
    state = tree(RAISE, acquire(1), acquire(2), acquire(3))
    assert queue_of(state) == [(1, 2), (2, 0), (3, 0)]
    run(state, release(1))
    assert queue_of(state) == [(2, 5), (3, 0)]
    run(state, release(3), release(2))
    assert whole(state) == {"priv": None, "priv/lease": None}


def test_outcome_has_the_token() -> None:
    """A request's outcome contains the token, or 0 if the session must wait. A release returns the number of sessions
    released."""
    state = tree(RAISE)
    applied = run(state, acquire(1), acquire(2), acquire(2), release(1, 2, 3))
    assert [one.result.detail for one in applied] == [2, 0, 0, 2]


def test_one_session_has_one_place() -> None:
    """A session that requests a lease again keeps its place and token, without a new revision."""
    state = tree(RAISE, acquire(1))
    revision = state.revision
    assert run(state, acquire(1))[0].result.detail == 2
    assert (state.revision, queue_of(state)) == (revision, [(1, 2)])


def test_try_fails_if_the_lease_is_held() -> None:
    """TRY is refused while another session holds the lease, and leaves no entry in the queue."""
    state = tree(RAISE, acquire(1, writer=3))
    asked = request(Action.TRY, 2)
    result = run(state, asked)[0].result
    assert (result.code, queue_of(state)) == (Code.EXISTS, [(1, 2)])
    refused = outcome_error(asked, result)
    assert isinstance(refused, Exists)
    assert str(refused) == "lease backup: held by node 3"
    run(state, release(1))
    assert run(state, request(Action.TRY, 2))[0].result.ok


def test_lease_file_is_readable_text() -> None:
    """A lease's file shows its holder, node, time and purpose as text."""
    state = tree(RAISE, acquire(1), acquire(2, writer=7))
    assert state.cat(PATH).decode().splitlines() == [
        f"holds node 1 since 1970-01-01T00:00:00Z token 2 session {session(1).hex()}: why",
        f"waits node 7 since 1970-01-01T00:00:00Z token 0 session {session(2).hex()}: why",
    ]


def test_queue_and_number_of_leases_are_limited() -> None:
    """The length of each queue and the number of leases are limited."""
    state = tree(RAISE, *(acquire(number) for number in range(leases.MAX_QUEUE)))
    asked = acquire(1000)
    assert isinstance(outcome_error(asked, run(state, asked)[0].result), NoSpace)
    state = tree(RAISE, *(request(Action.ACQUIRE, 1, path=f"priv/lease/{n}") for n in range(leases.MAX_LEASES)))
    assert isinstance(outcome_error(asked, run(state, asked)[0].result), NoSpace)
    assert len(state.ls("priv/lease")) == leases.MAX_LEASES


@pytest.mark.parametrize(
    "operation",
    [
        put(PATH),
        put("priv/lease/new"),
        rm(PATH),
        rm("priv/lease", recursive=True),
        rm("priv", recursive=True),
        mkdir("priv/lease/directory"),
        mkdir("priv/lease/a/b", flags=Flag.PARENTS),
        mv(PATH, "away"),
        mv("file", "priv/lease/new"),
        op(Kind.WRITE, PATH, b"x"),
        op(Kind.SET_TIME, PATH),
    ],
)
def test_other_operations_cannot_change_a_lease(operation: Operation) -> None:
    """All other operations on a lease are refused, alone or in a transaction."""
    state = tree(RAISE, acquire(1), put("file"))
    before = state.digest()
    result = run(state, operation)[0].result
    assert result.code is Code.DENIED
    assert isinstance(outcome_error(operation, result), Denied)
    assert run(state, op(Kind.TRANSACTION, parts=(put("file", b"new"), operation)))[0].result.code is Code.DENIED
    assert state.digest() == before


def test_similar_paths_are_not_restricted() -> None:
    """Paths that only resemble lease paths are ordinary files, and `priv` without leases can be deleted."""
    state = tree(RAISE, acquire(1), mkdir("priv/leases"), put("priv/leases/a"), release(1), rm("priv", recursive=True))
    assert whole(state) == {}


def test_token_fences_a_former_holder() -> None:
    """A condition on the token holds while others queue up, and fails once the lease has a new holder."""
    state = tree(RAISE, acquire(1), acquire(2))
    write = {"parts": (put("result", b"of 1"),), "conditions": ((PATH, 2),)}
    assert run(state, op(Kind.TRANSACTION, **write))[0].result.ok
    run(state, release(1))
    late = op(Kind.TRANSACTION, **write)
    refused = outcome_error(late, run(state, late)[0].result)
    assert isinstance(refused, Conflict)
    assert str(refused) == "lease backup: held with token 5, expected token 2"
    run(state, release(2))
    assert not run(state, op(Kind.TRANSACTION, **write))[0].result.ok


def test_old_file_counts_as_a_free_lease() -> None:
    """A file that was written at level 1 at the path of a lease counts as a free lease."""
    state = tree(mkdir("priv/lease", flags=Flag.PARENTS), put(PATH, b"holds nothing\n"), RAISE)
    run(state, release(1), acquire(1))
    assert queue_of(state) == [(1, 5)]


@pytest.mark.parametrize("path", ["", "priv/lease", "priv/lease/a/b", "other", "priv/lease/..", "priv/lease/"])
def test_invalid_lease_paths_are_refused(path: str) -> None:
    """Requests for paths that cannot be leases are refused and create nothing."""
    state = tree(RAISE)
    assert not run(state, request(Action.ACQUIRE, 1, path=path))[0].result.ok
    assert whole(state) == {}


@given(st.binary(max_size=80))
def test_any_bytes_decode_or_raise_wire_error(data: bytes) -> None:
    """Any bytes are either rejected with WireError, or unchanged after decoding and encoding."""
    try:
        assert LeaseRequest.decode(data).encode() == data
    except WireError:
        assert run(tree(RAISE), op(Kind.LEASE, PATH, data))[0].result.code is Code.INVALID


@pytest.mark.slow
@given(st.text(max_size=300))
def test_any_text_survives_as_one_line(text: str) -> None:
    """Any text is stored as one line and read back unchanged."""
    asked = LeaseRequest(Action.ACQUIRE, (session(1),), leases.clean_text(text))
    state = tree(RAISE, op(Kind.LEASE, PATH, asked.encode()))
    assert [place.text for place in leases.parse_queue(state.cat(PATH))] == [leases.clean_text(text)]
