"""Moves of directories with their content (clusterd/server/handlers/tree_operations.py)."""

from __future__ import annotations

import pytest

from cfs.errors import NotEmpty
from cfs.tree.operations import MAX_PARTS, Code, Kind, Operation
from cfs.tree.state import TreeState
from clusterd.server.handlers.tree_operations import whole_move
from tests.cfs.building import mkdir, mv, op, put, run, tree, whole
from transport.errors import BadArgument


def house(*more: Operation) -> TreeState:
    made = [mkdir("a"), mkdir("a/b", time=7), put("a/b/c", b"c", time=8), put("a/f", b"f"), mkdir("e"), mkdir("full")]
    return tree(op(Kind.RAISE, data=b"\2"), *made, put("full/x"), *more)


MOVED = {"b": None, "b/c": b"c", "f": b"f"}


@pytest.mark.parametrize("to", ["new", "e", "full/new"])
def test_a_directory_is_moved_with_its_content(to: str) -> None:
    """Files keep their inodes, and all entries keep their times."""
    state = house()
    inode = state.stat("a/b/c").created
    assert run(state, whole_move(state, mv("a", to)))[0].result.ok
    assert {path[len(to) + 1 :]: data for path, data in whole(state).items() if path.startswith(f"{to}/")} == MOVED
    assert state.get("a") is None
    assert (state.stat(f"{to}/b/c").created, state.stat(f"{to}/b/c").mtime, state.stat(f"{to}/b").mtime) == (
        inode,
        8,
        7,
    )


@pytest.mark.parametrize(("path", "to"), [("a", "full"), ("missing", "new"), ("a", "missing/new"), ("a", "a")])
def test_a_refused_move_changes_nothing(path: str, to: str) -> None:
    """Moving a directory onto itself is accepted, but has no effect."""
    state = house()
    before = whole(state)
    run(state, whole_move(state, mv(path, to)))
    assert whole(state) == before


def test_a_file_created_during_the_move_is_not_lost() -> None:
    """If a file is created in the directory during the move, the move is refused and can be repeated."""
    state = house()
    move = whole_move(state, mv("a", "new"))
    run(state, put("a/b/late"))
    assert run(state, move)[0].result.code is Code.NOT_EMPTY
    assert state.cat("a/b/c") == b"c"


def test_a_directory_cannot_be_moved_into_itself() -> None:
    """Moving a directory into itself raises BadArgument."""
    with pytest.raises(BadArgument):
        whole_move(house(), mv("a", "a/b/new"))


def test_a_directory_that_is_too_large_cannot_be_moved_at_once() -> None:
    """No single operation may block all nodes."""
    state = house(*(put(f"a/b/{number}") for number in range(MAX_PARTS)))
    with pytest.raises(NotEmpty, match="move it in parts"):
        whole_move(state, mv("a", "new"))


def test_other_operations_are_unchanged() -> None:
    """Moves of files and of empty directories, and all other operations, are not converted."""
    state = house()
    for operation in (mv("e", "new"), mv("a/f", "new"), put("new"), op(Kind.DELETE, "a")):
        assert whole_move(state, operation) is operation
