"""Ensures that each TOTP code works only once across all connected nodes, with or without quorum.

To use a code, a node creates a claim, which consists of the code's time step and a random id. Each node keeps a list
with every user's latest claim. It publishes this list as a status value, stores it on disk, and merges in the other
nodes' lists. A claim is replaced only by a claim for a later step. A node accepts a code once its claim appears in the
lists of all members. If two nodes claim the same step, at most one succeeds, because each keeps the claim it saw first.

Limitation: nodes that are cut off from each other may each accept the same code.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import time
from collections.abc import Callable
from typing import Any

from cfs.node_status.service import ValueChanged
from clusterd.auth.totp import STEP
from clusterd.server.admission.member_query import INVALID, StatusValues
from transport.errors import QueueFull, Refused
from transport.ids import NodeId

KEY = "clusterd/used-codes"
"""The status value with a node's list."""
MAX_USERS = 400
"""Users whose latest claim is kept. More would not fit into a status value."""
TIMEOUT = 5.0
"""Seconds to wait for the other members and for the disk."""
MAX_AHEAD = 3600.0
"""Seconds by which a claim may be ahead of this node's clock. A later one would lock its user out for too long."""
_RECHECK = 0.2  # seconds; no event reports that a member has left

Claims = dict[str, tuple[int, str]]
"""User -> the time step of their latest code, and the name of its use."""


class UsedCodes:
    """This node's list of used TOTP codes.

    values: this node's access to the status values.
    save:   writes the list to disk, and then calls its second argument.
    saved:  the list that was on disk at startup; None if there was none.
    wall:   returns Unix time.
    """

    def __init__(
        self,
        values: StatusValues,
        save: Callable[[bytes, Callable[[], None]], None],
        saved: bytes | None = None,
        wall: Callable[[], float] = time.time,
    ) -> None:
        self._values = values
        self._save = save
        self._wall = wall
        self._claims = _decode(saved or b"")
        self._saved = self._claims
        self._news = asyncio.Event()

    def publish(self) -> None:
        """Send the used codes to the other nodes.

        An empty list is sent too, because a node of version 0.4.0 does not wait for a member that has sent none.
        """
        self._values.set_value(KEY, json.dumps(self._claims, separators=(",", ":")).encode())

    async def claim(self, user: str, step: int) -> bool:
        """Mark a user's TOTP codes up to this time step as used.

        Return False if the code for this step or a later one was already used. Raises Refused if a member does not
        answer. A failing disk delays the result, but does not cause an error.
        """
        claim = (step, os.urandom(8).hex())
        self._add({user: claim})
        deadline = self._values.loop.time() + TIMEOUT
        while True:
            others = [node for node in self._values.names() if node != self._values.me]
            shown = {node: self._claims_of(node).get(user, (0, "")) for node in others}
            if self._claims.get(user) != claim or any(one != claim and one[0] >= step for one in shown.values()):
                return False
            silent = [node for node, one in shown.items() if one != claim]
            late = self._values.loop.time() >= deadline
            if not silent and (late or self._saved.get(user) == claim):
                return True
            if late:
                names = ", ".join(self._values.names()[node] for node in silent)
                raise Refused(f"{names} did not confirm that the code is unused: try again with the next code")
            self._news.clear()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._news.wait(), min(_RECHECK, TIMEOUT))

    def on_value_changed(self, event: ValueChanged) -> None:
        """Merge another node's list of used codes into this node's list."""
        if event.key == KEY and event.node != self._values.me:
            with contextlib.suppress(QueueFull):  # without this node's answer, the other one refuses the code
                self._add(self._claims_of(event.node))
            self._news.set()

    def _claims_of(self, node: NodeId) -> Claims:
        return self._without_future(_decode(self._values.get_value(node, KEY)))

    def _without_future(self, claims: Claims) -> Claims:
        last = (self._wall() + MAX_AHEAD) / STEP
        return {user: claim for user, claim in claims.items() if claim[0] <= last}

    def _add(self, claims: Claims) -> None:
        known = self._without_future(self._claims)
        later = {user: claim for user, claim in claims.items() if claim[0] > known.get(user, (0, ""))[0]}
        latest = sorted((known | later).items(), key=lambda item: (item[1][0], item[0]))
        merged = dict(latest[-MAX_USERS:])
        if merged == self._claims:
            return

        def on_saved() -> None:
            self._saved = merged
            self._news.set()

        self._claims = merged
        self._save(json.dumps(merged).encode(), on_saved)
        self.publish()


def _decode(data: bytes) -> Claims:
    """Parse the used TOTP codes in a status value or state file. Return an empty mapping if the data is invalid."""
    try:
        users: Any = json.loads(data)
        return {str(user)[:32]: (int(users[user][0]), str(users[user][1])[:16]) for user in list(users)}
    except (*INVALID, IndexError):
        return {}
