"""Keeps the outcomes of past operations in several small dicts, so that no single step slows down as they fill.

A single dict of 65,536 outcomes blocks the event loop for 5 to 13 ms whenever it is resized, copied or freed. Here only
the newest dict ever changes, so copies of a table share all others. An expired outcome stays in its dict, unseen, until
that whole dict has expired.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

PART = 4096  # outcomes per dict


class OutcomeTable(Mapping[bytes, bytes]):
    """A mapping from operation ids to encoded Results. It iterates in the order of their log indexes."""

    def __init__(self) -> None:
        self._parts: list[dict[bytes, bytes]] = [{}]  # oldest first
        self._last_indexes: list[int] = []  # the highest log index in each dict, except the newest
        self._expired_up_to = -1

    def __len__(self) -> int:
        return PART * len(self._last_indexes) + len(self._parts[-1]) - self._count_expired()

    def __iter__(self) -> Iterator[bytes]:
        for ident, _ in self.each_outcome():
            yield ident

    def each_outcome(self) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the ids with their outcomes. This is faster than `items`."""
        for part in self._parts:
            for ident, result in part.items():
                if index_of(result) > self._expired_up_to:
                    yield ident, result

    def __getitem__(self, ident: bytes) -> bytes:
        result = self.find(ident)
        if result is None:
            raise KeyError(ident)
        return result

    def find(self, ident: bytes) -> bytes | None:
        """Return the outcome of an operation, or None. This is faster than `get`."""
        for part in reversed(self._parts):
            result = part.get(ident)
            if result is not None:
                return result if index_of(result) > self._expired_up_to else None
        return None

    def add(self, ident: bytes, result: bytes) -> None:
        """Add an outcome. `find` must not know its id, and no other outcome may have a higher log index."""
        newest = self._parts[-1]
        newest.pop(ident, None)  # an expired outcome with this id would keep its place in the order
        newest[ident] = result
        if len(newest) >= PART:
            self._last_indexes.append(index_of(result))
            self._parts.append({})

    def expire(self, index: int) -> None:
        """Drop all outcomes up to and including this log index."""
        self._expired_up_to = max(self._expired_up_to, index)
        while self._last_indexes and self._last_indexes[0] <= index:
            del self._last_indexes[0]
            del self._parts[0]

    def copy(self) -> OutcomeTable:
        """Return an independent copy, in constant time. Another thread may use it while this table changes."""
        made = OutcomeTable()
        made._parts = [*self._parts[:-1], self._parts[-1].copy()]
        made._last_indexes = self._last_indexes.copy()
        made._expired_up_to = self._expired_up_to
        return made

    def owned_objects(self) -> list[object]:
        """Return the table's dicts. By dropping one at a time, a caller can free the table in small steps."""
        return list(self._parts)

    def _count_expired(self) -> int:
        """Return the number of expired outcomes that are still stored. All of them are in the oldest dict."""
        count = 0
        for result in self._parts[0].values():
            if index_of(result) > self._expired_up_to:
                break
            count += 1
        return count


def make_table(outcomes: Mapping[bytes, bytes]) -> OutcomeTable:
    """Return a new table with these outcomes. This takes constant time only if they are in a table already."""
    if isinstance(outcomes, OutcomeTable):
        return outcomes.copy()
    table = OutcomeTable()
    for ident, result in sorted(outcomes.items(), key=lambda item: index_of(item[1])):
        table.add(ident, result)
    return table


def index_of(result: bytes) -> int:
    """Return the log index of an encoded Result, without decoding the rest."""
    return int.from_bytes(result[1:9], "big")
