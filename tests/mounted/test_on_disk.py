"""The table's calls in an ordinary directory.

The mount must answer as a disk does, except where a row has a different outcome for disks. This also checks that each
call does what its row says.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mounted import tree
from tests.mounted.calls import outcome
from tests.mounted.row_checks import check_row, describe_outcome
from tests.mounted.table import ORDINARY, ROOT, ROW_FILES, Row

ONLY_ROOT = ("device", "chown to another user", "chown to another group")
OF_THE_MOUNT = ("mode of a file", "mode of a directory")  # determined by the path on a mount, but stored on a disk
AS_ROOT = [pytest.mark.system, pytest.mark.needs("root")]
ROWS = [
    pytest.param(row, id=row.text, marks=AS_ROOT if row.text in ONLY_ROOT else ())
    for row in ORDINARY
    if row.text not in OF_THE_MOUNT
]


@pytest.mark.parametrize("row", ROWS)
def test_a_call_on_a_disk(row: Row, tmp_path: Path) -> None:
    """A call on a disk behaves as on a mount with a primary, unless its row has a different outcome for disks."""
    tree.make(tmp_path, ROW_FILES)
    if row.disk is None:
        wrong = check_row(row, tmp_path, row.outcomes[0], ROW_FILES, True, "on a disk")
    else:
        wrong = describe_outcome(row, row.disk, outcome(row.call, tmp_path), "on a disk")
    assert not wrong, wrong


def test_every_row_has_a_unique_text() -> None:
    """No two rows have the same text, so that a failure identifies its row."""
    texts = [row.text for row in ORDINARY + ROOT]
    assert len(texts) == len(set(texts))


def test_a_wrong_outcome_is_described(tmp_path: Path) -> None:
    """The description of a failure names the call, the state, both outcomes and the wrong changes."""
    tree.make(tmp_path, ROW_FILES)
    row = next(row for row in ORDINARY if row.text == "unlink")
    text = check_row(row, tmp_path, row.outcomes[1], ROW_FILES, False, "no primary")
    assert text == "unlink, no primary: ok, not EROFS\nunlink, no primary: ok, and then\n'file' is missing"
