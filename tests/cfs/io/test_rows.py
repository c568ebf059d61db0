"""Rows reach SQLite complete and in order, however they are grouped."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from cfs.io.rows import insert_rows
from cfs.limits import INLINE_BYTES


@pytest.mark.parametrize("sizes", [[], [3] * 211, [1, INLINE_BYTES + 1, 2, INLINE_BYTES, 0, 3 * INLINE_BYTES]])
def test_small_and_large_rows_keep_their_order(sizes: list[int]) -> None:
    """The history deletes its oldest versions by their row ids."""
    contents = [bytes([number]) * size for number, size in enumerate(sizes)]
    with closing(sqlite3.connect(":memory:")) as sql:
        sql.execute("CREATE TABLE files (id INTEGER PRIMARY KEY, data BLOB)")
        insert_rows(sql, "INSERT OR FAIL", "files", [((None,), data) for data in contents])
        assert [row[0] for row in sql.execute("SELECT data FROM files ORDER BY id")] == contents
