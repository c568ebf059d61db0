"""Publishes the state of each node's links, so that every node can show the whole network.

A report has one row for each path. Its size is bounded: 64 nodes with 8 links each need 5.5 KiB. A changed state is
published within INTERVAL, and other figures, such as latencies, every REFRESH seconds. A large cluster
multiplies both times (report_rate.py).
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Literal, NamedTuple, cast, get_args

from transport.errors import Refused
from transport.link.status import PathRow

KEY = "clusterd/links"
"""The status value with a node's report."""
INTERVAL, REFRESH = 1.0, 30.0
State = Literal["up", "down", "disabled"]
_STATES: tuple[State, ...] = get_args(State)
_ACTIVE = 0x80
_ROW = struct.Struct("!HBBBHI")
"""Peer, link, state and whether it carries data, loss in percent, latency in units of 10 us, Unix time of the state."""
_UNKNOWN = 0xFFFF  # latency


class ReportedLink(NamedTuple):
    """A network path from the reporting node to a peer.

    since: the Unix time at which the path entered its current state.
    """

    peer: int
    link: int
    state: State
    active: bool
    loss: float
    latency_s: float | None
    since: int


def encode(rows: Iterable[PathRow], unix_time: Callable[[float], float]) -> bytes:
    """Encode a link report: one byte with the row size, followed by the rows.

    unix_time: converts a row's `since` field to Unix time.
    """
    return bytes([_ROW.size]) + b"".join(
        _ROW.pack(
            row.peer,
            row.link,
            _STATES.index(cast("State", row.state)) | (_ACTIVE if row.active else 0),
            round(row.loss * 100),
            _UNKNOWN if row.latency_s is None else min(round(row.latency_s * 1e5), _UNKNOWN - 1),
            max(0, int(unix_time(row.since))) & 0xFFFFFFFF,
        )
        for row in rows
    )


def decode(data: bytes) -> list[ReportedLink]:
    """Decode a report. Ignore fields that later versions have appended to the rows. Skip invalid rows."""
    width = data[0] if data else 0
    found = []
    for start in range(1, len(data) - width + 1, width) if width >= _ROW.size else ():
        peer, link, state, loss, latency, since = _ROW.unpack_from(data, start)
        if state & ~_ACTIVE < len(_STATES):
            seconds = None if latency == _UNKNOWN else latency / 1e5
            found.append(
                ReportedLink(peer, link, _STATES[state & ~_ACTIVE], bool(state & _ACTIVE), loss / 100, seconds, since)
            )
    return found


class LinkReport:
    """Publishes the state of this node's links to the other nodes.

    rows:      returns the current state of all network paths.
    unix_time: converts a time on the protocol cores' clock to Unix time.
    set_value: sets a status value. It may raise Refused.
    """

    def __init__(
        self,
        rows: Callable[[], list[PathRow]],
        unix_time: Callable[[float], float],
        set_value: Callable[[str, bytes], None],
    ) -> None:
        self._rows = rows
        self._unix_time = unix_time
        self._set_value = set_value
        self._states: list[tuple[int, int, str, bool]] = []
        self._refresh_at = 0.0

    def publish_if_due(self, now: float, slowdown: int = 1) -> None:
        """Publish the report if a state has changed, or after `slowdown` times REFRESH seconds."""
        rows = self._rows()
        states = [(row.peer, row.link, row.state, row.active) for row in rows]
        if states != self._states or now >= self._refresh_at:
            with suppress(Refused):  # this node's other status values have used up the available space
                self._set_value(KEY, encode(rows, self._unix_time))
                self._states = states
                self._refresh_at = now + slowdown * REFRESH
