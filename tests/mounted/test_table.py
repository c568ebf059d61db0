"""Checks every row of tests/mounted/table.py on a mount, in every state."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest

from tests.harness.mounts import ON_MOUNTS, Nodes, Watchdog
from tests.harness.waiting import wait_until
from tests.mounted import tree
from tests.mounted.calls import outcome
from tests.mounted.concurrency import wait_for_contents
from tests.mounted.row_checks import check_row, describe_outcome, expected_contents
from tests.mounted.table import ORDINARY, ROOT, ROOT_FILES, ROW_FILES, STATES, Row

pytestmark = ON_MOUNTS
_numbers = itertools.count()


@pytest.fixture(scope="module", params=STATES)
def state(request: pytest.FixtureRequest, nodes_of_session: Nodes) -> Iterator[str]:
    """Bring node 1 into each state. Its directory `rows` has ROW_FILES, created while it was writable."""
    with Watchdog(nodes_of_session, 60.0):
        nodes = nodes_of_session.repair()
        tree.make(nodes[1], ROOT_FILES)
        tree.make(nodes[1] / "rows", ROW_FILES)
        if request.param == "no primary":
            nodes.kill_others(1)
        if request.param == "no daemon":
            nodes.kill_daemon(1)
    yield request.param


@pytest.mark.parametrize("row", ORDINARY, ids=lambda row: row.text)
def test_a_call_in_a_directory(row: Row, state: str, watched: Nodes) -> None:
    """A call in a directory has the outcome and effect that its row specifies, also on another node."""
    wanted = row.outcomes[STATES.index(state)]
    if state != "primary":
        assert not (wrong := check_row(row, watched[1] / "rows", wanted, ROW_FILES, False, state)), wrong
        return
    name = f"row{next(_numbers)}"
    tree.make(watched[1] / name, ROW_FILES)
    assert not (wrong := check_row(row, watched[1] / name, wanted, ROW_FILES, True, state)), wrong
    wait_for_contents(watched[2] / name, expected_contents(row, ROW_FILES, True))


@pytest.mark.parametrize("row", ROOT, ids=lambda row: row.text)
def test_a_call_at_the_root(row: Row, state: str, watched: Nodes) -> None:
    """A call on a link, a special file or a private directory has the specified outcome and changes nothing."""
    root = watched[1]
    if state == "primary":  # it is empty for some seconds after a start
        wait_until((root / ".rrd").read_bytes, "this host's figures")
    before = {name: (root / name).read_bytes() for name in ("open.cfg", "priv/key", "nodes/n1/priv/key")}
    names = sorted(path.name for path in root.iterdir())
    assert not (wrong := describe_outcome(row, row.outcomes[STATES.index(state)], outcome(row.call, root), state)), (
        wrong
    )
    assert {name: (root / name).read_bytes() for name in before} == before
    assert sorted(path.name for path in root.iterdir()) == names
