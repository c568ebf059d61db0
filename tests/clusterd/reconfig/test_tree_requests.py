"""Recognition of operations on the tree that request a configuration change (clusterd/reconfig/tree_requests.py)."""

from __future__ import annotations

import pytest

from cfs.errors import Conflict, Denied, NoSuchEntry, NotDirectory
from cfs.tree.operations import Flag, Kind, Operation
from cfs.tree.state import TreeState
from clusterd.control.errors import ConfigRefused
from clusterd.paths import CONFIGURATION
from clusterd.reconfig import tree_requests
from clusterd.reconfig.tree_requests import KEPT_FROM, ConfigRequest, may_change_config
from clusterd.records.prepared import MAX_TEXT
from tests.cfs.building import mkdir, mv, op, put, rm, run, tree

NEW = f"{CONFIGURATION}.new"


def request_of(state: TreeState, operation: Operation, active: bytes = b"version 1") -> ConfigRequest | None:
    return tree_requests.find_request(state, operation, active)


def transaction(*parts: Operation, conditions: tuple[tuple[str, int], ...] = ()) -> Operation:
    return op(Kind.TRANSACTION, parts=parts, conditions=conditions)


@pytest.fixture
def state() -> TreeState:
    """Return a tree at revision 2 that contains the active configuration and the next one."""
    return tree(put(CONFIGURATION, b"version 1"), put(NEW, b"version 2"))


def requested_text(state: TreeState, operation: Operation) -> bytes | None:
    """Return the text that an operation requests, and check that the operation stores it in the tree."""
    asked = request_of(state, operation)
    if asked is None:
        return None
    assert run(state, asked.operation)[0].result.ok
    assert state.cat(CONFIGURATION) == asked.text
    return asked.text


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        (put(CONFIGURATION, b"version 3"), b"version 3"),
        (put(CONFIGURATION, b"version 3", condition=1), b"version 3"),
        (op(Kind.WRITE, CONFIGURATION, b"3", offset=8), b"version 3"),
        (op(Kind.WRITE, CONFIGURATION, b"3", flags=Flag.APPEND), b"version 13"),
        (mv(NEW, CONFIGURATION), b"version 2"),
        (transaction(put("h", b"version 3"), mv("h", CONFIGURATION)), b"version 3"),
        (
            transaction(
                put(f"{CONFIGURATION}.bak", b"version 1"), mv(NEW, CONFIGURATION), conditions=((CONFIGURATION, 1),)
            ),
            b"version 2",
        ),
    ],
)
def test_the_complete_new_text_is_requested(state: TreeState, operation: Operation, expected: bytes) -> None:
    """A request contains the complete new text, whether the file is replaced, partly changed or renamed."""
    assert may_change_config(operation)
    assert requested_text(state, operation) == expected


@pytest.mark.parametrize(
    "operation", [put(NEW), mv(NEW, f"{CONFIGURATION}.bak"), put("d"), op(Kind.SET_TIME, CONFIGURATION), rm(NEW)]
)
def test_changes_of_other_files_are_not_requests(operation: Operation) -> None:
    """Changing the file's time, or neighboring files such as corosync.conf.new, is not a request."""
    assert not may_change_config(operation)


@pytest.mark.parametrize(
    "operation",
    [
        rm(CONFIGURATION),
        mv(CONFIGURATION, "away"),
        transaction(rm(CONFIGURATION), mkdir(CONFIGURATION)),
        transaction(rm(CONFIGURATION), mv(NEW, CONFIGURATION)),
        transaction(mv(CONFIGURATION, f"{CONFIGURATION}.bak"), mv(NEW, CONFIGURATION)),
    ],
)
def test_the_file_cannot_be_removed(state: TreeState, operation: Operation) -> None:
    """An operation that removes the file is refused, even if it then puts another file in its place."""
    with pytest.raises(Denied, match="rename a new file over it"):
        request_of(state, operation)


def test_an_invalid_operation_requests_nothing(state: TreeState) -> None:
    """An operation that the store would refuse raises the store's error."""
    for operation, error in (
        (mv("nothing", CONFIGURATION), NoSuchEntry),
        (put(CONFIGURATION, b"x", condition=7), Conflict),
        (put(f"{CONFIGURATION}/x"), NotDirectory),
    ):
        with pytest.raises(error):
            request_of(state, operation)
    with pytest.raises(ConfigRefused, match="too large"):
        request_of(state, put(CONFIGURATION, bytes(MAX_TEXT + 1)))


def test_a_request_is_completed_even_if_the_file_has_changed_already(state: TreeState) -> None:
    """The operation of an agreed request succeeds if another member has already written the new text."""
    asked = [
        request_of(state, op(Kind.WRITE, CONFIGURATION, b"3", flags=Flag.APPEND)),
        request_of(state, put(CONFIGURATION, b"version 13", condition=1)),
        request_of(state, transaction(put(CONFIGURATION, b"version 13"), conditions=((CONFIGURATION, 1),))),
    ]
    run(state, put(CONFIGURATION, b"version 13"))
    for one in asked:
        assert one is not None
        assert run(state, one.operation)[0].result.ok
        assert state.cat(CONFIGURATION) == b"version 13"


@pytest.mark.parametrize("operation", [mv(NEW, CONFIGURATION), transaction(mv(NEW, CONFIGURATION))])
def test_a_file_changed_after_the_request_is_not_renamed(state: TreeState, operation: Operation) -> None:
    """If corosync.conf.new changes while its old text is agreed on, it is not renamed to corosync.conf."""
    asked = request_of(state, operation)
    assert asked is not None
    run(state, put(NEW, b"version 9"))
    assert not run(state, asked.operation)[0].result.ok
    assert (state.cat(CONFIGURATION), state.cat(NEW)) == (b"version 1", b"version 9")


def test_a_change_based_on_an_outdated_file_is_refused() -> None:
    """A change that is based on an outdated copy raises Conflict, but a complete new text does not."""
    state = tree(op(Kind.RAISE, data=bytes((KEPT_FROM,))), put(CONFIGURATION, b"version 1"))
    for operation in (
        put(CONFIGURATION, b"version 3", condition=1),
        op(Kind.WRITE, CONFIGURATION, b"3", offset=8),
        transaction(put(CONFIGURATION, b"version 3"), conditions=((CONFIGURATION, 1),)),
    ):
        with pytest.raises(Conflict, match="read it again"):
            request_of(state, operation, active=b"version 2")
    assert request_of(state, put(CONFIGURATION, b"version 3"), active=b"version 2") is not None


@pytest.mark.parametrize(
    "operation",
    [
        put(CONFIGURATION, b"version 2", condition=1),
        op(Kind.WRITE, CONFIGURATION, b"2", offset=8, condition=1),
        mv(NEW, CONFIGURATION, flags=Flag.NO_REPLACE),
        transaction(put(CONFIGURATION, b"version 2"), rm(NEW), conditions=((CONFIGURATION, 1),)),
        transaction(put(CONFIGURATION, b"version 2", condition=1), rm(NEW)),
    ],
)
@pytest.mark.parametrize("followed", [False, True])
def test_a_repeated_request_for_the_active_text_succeeds(
    state: TreeState, operation: Operation, followed: bool
) -> None:
    """A request can be retried if the daemon died after the text became active, whether or not the copy is updated."""
    run(state, op(Kind.RAISE, data=bytes((KEPT_FROM,))))
    if followed:
        run(state, put(CONFIGURATION, b"version 2"))
    elif operation.flags & Flag.NO_REPLACE:
        run(state, rm(CONFIGURATION))
    asked = request_of(state, operation, active=b"version 2")
    assert asked is not None
    assert asked.text == b"version 2"
    assert run(state, asked.operation)[0].result.ok
    assert state.cat(CONFIGURATION) == b"version 2"


def test_conditions_on_other_files_always_count(state: TreeState) -> None:
    """A request for the active text is refused if its condition on another file does not hold."""
    run(state, put(CONFIGURATION, b"version 2"))
    for operation in (
        transaction(put(CONFIGURATION, b"version 2"), conditions=((CONFIGURATION, 1), (NEW, 7))),
        transaction(put(CONFIGURATION, b"version 2", condition=1), put(NEW, condition=7)),
    ):
        with pytest.raises(Conflict):
            request_of(state, operation, active=b"version 2")


def test_a_directory_of_that_name_can_be_removed() -> None:
    """A directory named corosync.conf, which older versions allowed, can be removed."""
    assert request_of(tree(mkdir(CONFIGURATION)), rm(CONFIGURATION)) is None
