"""Tracks the web sessions that users have logged out of, until those sessions would have expired anyway.

Each node publishes its list as a status value, and merges the other nodes' lists into its own. This needs no quorum. A
node also stores the list on disk, so that a restart does not revive a session.

To limit its size, the list contains only the latest ended sessions of each user. Older entries are replaced by a cutoff
time. All of the user's sessions that began by that time count as ended.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from cfs.node_status.service import ValueChanged
from cfs.node_status.values import MAX_VALUE
from clusterd.auth.sessions import MAX_AGE, start_of
from clusterd.server.admission.member_query import INVALID, StatusValues
from transport.errors import QueueFull

KEY = "clusterd/ended-sessions"
"""The status value with a node's list."""
MAX_LISTED = 8
"""Sessions that are listed for each user."""
_KEPT = MAX_AGE + 600.0  # a node that is cut off renews tickets until then, and the clocks of the nodes may differ

Ended = dict[str, dict[str, float]]
"""User -> session -> Unix time of its end. A name without a dash stands for all sessions that had begun by then."""


class EndedSessions:
    """This node's list of ended sessions.

    values: this node's access to the status values.
    wall:   returns Unix time.
    save:   writes the list to disk.
    saved:  the list that was on disk at startup; None if there was none.
    """

    def __init__(
        self, values: StatusValues, wall: Callable[[], float], save: Callable[[bytes], None], saved: bytes | None = None
    ) -> None:
        self._values = values
        self._wall = wall
        self._save = save
        self._ended: Ended = {}
        self._add(saved or b"{}")

    def publish(self) -> None:
        """Publish this node's list of ended sessions to the other nodes."""
        if self._ended:
            self._values.set_value(KEY, _encode(self._ended))

    def end(self, user: str, session: str) -> None:
        """End a session on all connected nodes."""
        if self._add(_encode({user: {session: self._wall()}})):
            self._on_news()

    def has_ended(self, user: str, session: str) -> bool:
        ended = self._ended.get(user)
        return ended is not None and (session in ended or start_of(session) <= _limit_of(ended))

    def on_value_changed(self, event: ValueChanged) -> None:
        """Merge another node's list of ended sessions into this node's list."""
        if event.key != KEY or event.node == self._values.me:
            return
        if self._add(self._values.get_value(event.node, KEY) or b"{}"):
            with suppress(QueueFull):  # the other node has already sent its list to all
                self._on_news()

    def _on_news(self) -> None:
        self._save(_encode(self._ended))
        self.publish()

    def _add(self, data: bytes) -> bool:
        """Merge an encoded list of ended sessions into this node's list. Return True if it added anything new."""
        try:
            other = _decode(data)
        except INVALID:
            return False  # from a newer version
        expired = self._wall() - _KEPT
        before = _shorten(self._ended, expired)
        merged = {user: dict(sessions) for user, sessions in before.items()}
        for user, sessions in other.items():
            known = merged.setdefault(user, {})
            for session, ended in sessions.items():
                known[session] = max(ended, known.get(session, 0.0))
        self._ended = _shorten(merged, expired)
        return self._ended != before


def _encode(ended: Ended) -> bytes:
    return json.dumps(ended, sort_keys=True, separators=(",", ":")).encode()


def _decode(data: bytes) -> Ended:
    """Parse the list of ended sessions in a status value. Raises one of the errors in INVALID."""
    users: Any = json.loads(data)
    found: Ended = {}
    for user in list(users):
        found[user] = {session: float(users[user][session]) for session in list(users[user])}
        if not all(start_of(session) >= 0 and math.isfinite(ended) for session, ended in found[user].items()):
            raise ValueError("not a list of sessions")
    return found


def _limit_of(sessions: Mapping[str, float]) -> int:
    """Return a user's cutoff time, or -1 if there is none. Sessions that began by that time count as ended."""
    return max((start_of(session) for session in sessions if "-" not in session), default=-1)


def _shorten(ended: Ended, expired: float) -> Ended:
    """Trim the list of ended sessions to its size limits. Drop sessions that ended before the Unix time `expired`."""
    for most in (MAX_LISTED, 0):
        short = {user: _shorten_one(sessions, most, expired) for user, sessions in ended.items()}
        short = {user: sessions for user, sessions in short.items() if sessions}
        if len(_encode(short)) <= MAX_VALUE:
            return short
    latest = sorted(short, key=lambda user: (max(short[user].values()), user), reverse=True)
    while len(_encode(short)) > MAX_VALUE:
        del short[latest.pop()]
    return short


def _shorten_one(sessions: Mapping[str, float], most: int, expired: float) -> dict[str, float]:
    """Trim one user's list of ended sessions to `most` entries, replacing the oldest entries with a cutoff time."""
    latest = expired + 2 * _KEPT  # later ones come from a node with a wrong clock, and would stay for years
    kept = {session: ended for session, ended in sessions.items() if expired < ended and start_of(session) <= latest}
    limit = _limit_of(kept)
    single = sorted((one for one in kept if "-" in one), key=lambda one: (start_of(one), one))
    if len(single) > most:
        limit = max(limit, start_of(single[len(single) - most - 1]))
    if limit < 0:
        return kept
    covered = [kept[one] for one in kept if start_of(one) <= limit]
    return {f"{limit:x}": max(covered), **{one: kept[one] for one in single if start_of(one) > limit}}
