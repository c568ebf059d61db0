"""Inserts large files into SQLite in parts, because no other thread can run while SQLite copies a bound value."""

from __future__ import annotations

import sqlite3

from cfs.io.background import paced
from cfs.limits import INLINE_BYTES
from cfs.tree.chunked_bytes import Content


def is_small(data: Content) -> bool:
    """Return True if the data may be bound as one value."""
    return isinstance(data, bytes) and len(data) <= INLINE_BYTES


def insert_in_parts(sql: sqlite3.Connection, verb: str, table: str, row: tuple[object, ...], data: Content) -> None:
    """Insert a row whose last column is `data`. The caller must have begun a transaction.

    Cache spilling is disabled until all parts are written; otherwise, SQLite would first write the placeholder zeros to
    disk.

    verb: INSERT, or INSERT OR REPLACE.
    row:  the values of the other columns.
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
