"""Inserts file contents into SQLite without delaying other threads.

Small files are inserted several per statement, because the thread must compete for the GIL after each statement. Large
files are inserted in parts, because no other thread can run while SQLite copies a bound value.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable

from cfs.io.background import paced
from cfs.limits import INLINE_BYTES
from cfs.tree.chunked_bytes import Content

_ROWS = (64, 8, 1)  # inserted by one statement; few sizes, because each cached statement keeps its last values

Columns = tuple[object, ...]


def insert_rows(
    sql: sqlite3.Connection, verb: str, table: str, rows: Iterable[tuple[Columns, Content]], rest: float = 0.0
) -> None:
    """Insert rows in the given order. The caller must have begun a transaction.

    verb: INSERT OR FAIL, or INSERT OR REPLACE.
    rows: one pair per row: the values of the leading columns, and the file content, which goes into the last column.
    rest: see `paced`.
    """
    values: list[object] = []
    count = size = 0
    for row, data in paced(rows, rest):
        is_small = isinstance(data, bytes) and len(data) <= INLINE_BYTES
        if is_small:
            values += *row, data
            count, size = count + 1, size + len(data)
        if not is_small or count == _ROWS[0] or size >= INLINE_BYTES:
            _insert_together(sql, verb, table, values, count)
            values, count, size = [], 0, 0
        if not is_small:
            _insert_in_parts(sql, verb, table, row, data)
    _insert_together(sql, verb, table, values, count)


def _insert_together(sql: sqlite3.Connection, verb: str, table: str, values: list[object], count: int) -> None:
    columns, done = len(values) // max(1, count), 0
    row = f"({','.join('?' * columns)})"
    for rows in _ROWS:
        while count - done >= rows:
            statement = f"{verb} INTO {table} VALUES {','.join([row] * rows)}"
            sql.execute(statement, values[done * columns : (done + rows) * columns])
            done += rows


def _insert_in_parts(sql: sqlite3.Connection, verb: str, table: str, row: Columns, data: Content) -> None:
    """Insert one large row as a zero-filled blob, then write its content in parts.

    Cache spilling is disabled during the insert. Otherwise, SQLite would write the zeros to disk before the content.
    """
    sql.execute("PRAGMA cache_spill = 0")
    try:
        made = sql.execute(f"{verb} INTO {table} VALUES ({'?,' * len(row)} zeroblob(?))", (*row, len(data)))
        assert made.lastrowid is not None
        with sql.blobopen(table, "data", made.lastrowid) as blob:
            for start in paced(range(0, len(data), INLINE_BYTES)):
                blob.write(data[start : start + INLINE_BYTES])
    finally:
        sql.execute("PRAGMA cache_spill = 1")
