"""Counts wrong passwords and TOTP codes across the cluster, and computes the resulting login delays.

Wrong passwords delay further logins from the same address (`Failures` in rate_limit.py). A cluster-wide delay starts
only when FREE_ADDRESSES addresses have sent wrong passwords within a day. Each further address doubles that delay. It
does not apply to a user at an address from which that user has logged in before.

The daemon publishes a node's counts as a status value once a minute, regardless of how many attempts fail. Between
these updates, each node may independently allow the full number of attempts.

Invariant: each table of counts has at most MAX_COUNTS rows.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Literal, get_args

from clusterd.auth.rate_limit import MAX_WAIT, Failures, doubled_wait, short_digest
from clusterd.server.admission.member_query import INVALID, StatusValues
from transport.ids import MAX_RING_MEMBERS

KEY = "clusterd/wrong-passwords"
"""The status value with a node's counts: table -> digest of the name -> [failures, Unix time of the last one]."""
FREE_ADDRESSES = 10
"""Number of guessing addresses from which on all unknown addresses have to wait."""
REMEMBERED = 86400.0
"""Seconds for which an address counts as guessing."""
MAX_COUNTS = 200

Table = Literal["addresses", "known", "codes"]
"""The kinds of counts: wrong passwords by address, those of a user at a known address, or wrong codes by user."""
Counts = dict[Table, dict[str, Failures]]


class Guesses:
    """Counts the wrong passwords and TOTP codes that all connected nodes have received.

    values: this node's access to the status values.
    wall:   returns Unix time.
    """

    def __init__(self, values: StatusValues, wall: Callable[[], float]) -> None:
        self._values = values
        self._wall = wall
        self._own: Counts = {table: {} for table in get_args(Table)}

    def encode(self) -> bytes:
        """Encode this node's failure counts for publication as a status value. May be called on any thread."""
        return json.dumps(self._own, separators=(",", ":")).encode()

    def count(self, table: Table, name: str) -> None:
        """Count a failed attempt for `name`. If the table is full, first evict the row with the fewest failures."""
        now, key = self._wall(), short_digest(name)
        rows = {other: one for other, one in self._own[table].items() if _is_live(one, now)}
        before = rows.pop(key, Failures()).left_at(now)
        if len(rows) >= MAX_COUNTS:
            del rows[min(rows, key=lambda other: rows[other].left_at(now))]
        self._own = {**self._own, table: {**rows, key: Failures(before.failures + 1, now)}}

    def total(self, table: Table, name: str) -> Failures:
        """Return the unexpired failures for `name` on all connected nodes: their sum and the time of the last one."""
        now, key = self._wall(), short_digest(name)
        found = [rows.get(key, Failures()).left_at(now) for rows in self._all(table)]
        return Failures(sum(one.failures for one in found), max(one.time for one in found))

    def guessing_addresses(self) -> Failures:
        """Return how many addresses have recently sent wrong passwords, and the time of the last failure."""
        now = self._wall()
        live = [(key, one) for rows in self._all("addresses") for key, one in rows.items() if _is_live(one, now)]
        return Failures(len({key for key, _ in live}), max((one.time for _, one in live), default=0.0))

    def common_wait(self) -> float:
        """Return the remaining cluster-wide login delay in seconds.

        The delay applies only at addresses from which the user has not logged in before.
        """
        addresses, last = self.guessing_addresses()
        return doubled_wait(addresses - FREE_ADDRESSES, last, self._wall())

    def _all(self, table: Table) -> list[dict[str, Failures]]:
        values = self._values
        others = (_decode(values.get_value(node, KEY)) for node in values.names() if node != values.me)
        return [counts.get(table, {}) for counts in (self._own, *others)]


def _is_live(one: Failures, now: float) -> bool:
    return -MAX_WAIT <= now - one.time < REMEMBERED


@lru_cache(MAX_RING_MEMBERS)
def _decode(data: bytes) -> Counts:
    """Parse the failure counts in a status value. Return an empty mapping if the value is invalid."""
    try:
        tables: Any = json.loads(data)
        return {
            table: {key: Failures(int(tables[table][key][0]), float(tables[table][key][1])) for key in tables[table]}
            for table in get_args(Table)
        }
    except (*INVALID, IndexError):
        return {}
