"""Tracks the addresses from which each user has logged in.

At these addresses, failed logins by other people do not delay the user. Each node stores its list on disk and publishes
it as a status value. The list contains only digests of addresses.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable
from typing import Any

from clusterd.auth.rate_limit import counted_address, short_digest
from clusterd.server.admission.member_query import INVALID, StatusValues

KEY = "clusterd/known-addresses"
"""The status value with a node's list: for each user, the digests of their latest addresses."""
MAX_PER_USER = 8
MAX_USERS = 150
"""Users whose addresses are kept. More would not fit into a status value."""


class KnownAddresses:
    """The addresses from which users have logged in on any connected node.

    values: this node's access to the status values.
    save:   writes the list to the disk.
    saved:  the list that was on the disk at the start; None if there was none.
    """

    def __init__(self, values: StatusValues, save: Callable[[bytes], None], saved: bytes | None = None) -> None:
        self._values = values
        self._save = save
        self._users: dict[str, list[str]] = {}  # both levels are ordered by the last login
        with contextlib.suppress(*INVALID):
            users: Any = json.loads(saved or b"")
            self._users = {user: [str(one) for one in users[user]] for user in list(users)}
        self._encoded = json.dumps(self._users).encode()

    def encode(self) -> bytes:
        """Return this node's list of known addresses, encoded for publication as a status value."""
        return self._encoded

    def add(self, user: str, address: str) -> None:
        """Record a successful login."""
        name, digest = short_digest(user), _digest(user, address)
        others = [one for one in self._users.pop(name, []) if one != digest]
        self._users[name] = [*others, digest][-MAX_PER_USER:]
        if len(self._users) > MAX_USERS:
            del self._users[next(iter(self._users))]
        if (encoded := json.dumps(self._users).encode()) != self._encoded:
            self._encoded = encoded
            self._save(encoded)

    def is_known(self, user: str, address: str) -> bool:
        """Return True if this user has logged in from this address."""
        values, wanted = self._values, f'"{_digest(user, address)}"'.encode()
        others = (values.get_value(node, KEY) for node in values.names() if node != values.me)
        return any(wanted in data for data in (self._encoded, *others))  # strangers cause this, so nothing is parsed


def _digest(user: str, address: str) -> str:
    return short_digest(f"{user} from {counted_address(address)}")
