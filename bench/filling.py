"""Creates a large tree quickly, by inserting rows into the databases of stopped daemons.

All stores must start with the same tree, to which nothing has been written. They are identical afterwards. Only the
table of outcomes is filled by real writes, because each outcome needs a record in the log.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from bench.place import Trouble
from cfs.io.database import Database
from cfs.io.generations import generation_path, read_current
from cfs.limits import OUTCOMES, Limits
from cfs.tree.digest import TreeDigest, make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry, StateDelta
from clusterd.client import AsyncClient

SIZE = 100  # bytes of a file
WIDE = "wide"
"""A directory with many files."""
_DIRECTORIES = 512
_WRITERS = 128


def entries(count: int) -> dict[str, Entry]:
    """Return `count` entries (files and their directories), as if created by revisions 1 to `count`."""
    made: dict[str, Entry] = {}
    for number in range(1, count + 1):
        directory = number <= _DIRECTORIES
        path = f"d{number}" if directory else f"d{number % _DIRECTORIES + 1}/file-{number}.conf"
        data = b"" if directory else (b"%d " % number * SIZE)[:SIZE]
        kind = DIRECTORY if directory else FILE
        made[path] = make_entry(path, kind, data, revision=number, created=number, mtime=number, writer=1)
    return made


def one_directory(count: int, first: int = 1) -> dict[str, Entry]:
    """Return WIDE with this many files, as if created by the revisions from `first` on."""
    made = {WIDE: make_entry(WIDE, DIRECTORY, b"", revision=first, created=first, mtime=first, writer=1)}
    for number in range(first + 1, first + 1 + count):
        path, data = f"{WIDE}/file-{number}.conf", (b"%d " % number * SIZE)[:SIZE]
        made[path] = make_entry(path, FILE, data, revision=number, created=number, mtime=number, writer=1)
    return made


def fill(stores: list[Path], tree: dict[str, Entry], limits: Limits | None = None) -> None:
    """Insert the entries into all stores.

    stores: the store directories of all nodes.
    limits: the new limits of the tree, which no command can change yet; None keeps the current ones.
    Raises Trouble if a store already has files.
    """
    for store in stores:
        number = read_current(store)
        if number is None:
            raise Trouble(f"{store}: cannot be filled: not a valid store")
        database = Database(generation_path(store, number) / "tree.db")
        try:
            found = database.load()
            if found.state.revision:
                raise Trouble(f"{store}: has files already")
            revision = len(tree)
            digest = TreeDigest(tree.values()).digest(revision)
            index = found.position.index
            delta = StateDelta(index, revision, digest, limits or found.state.limits, dict(tree), {}, 0, {})
            database.update(delta, found.position, found.lineage)
        finally:
            database.close()


def fill_outcomes(socket: str) -> None:
    """Write through this daemon until the table of outcomes is full on all nodes. Raises ClientError."""

    async def write(client: AsyncClient, number: int) -> None:
        for _ in range(OUTCOMES // _WRITERS):
            await client.put(f"outcome-{number}", b"")

    async def write_all() -> None:
        async with AsyncClient(socket, name="bench") as client:
            await asyncio.gather(*(write(client, number) for number in range(_WRITERS)))

    asyncio.run(write_all())
