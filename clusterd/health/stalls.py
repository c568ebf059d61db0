"""Recognizes interruptions that longer timeouts would have bridged. Times are seconds on the caller's clock.

The cluster lengthens its timeouts by itself only for short stalls of the network, and only if totem.token is not set
(clusterd/reconfig/timeout_policy.py). What remains is the administrator's choice, because it slows every failover.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection, Mapping

from clusterd.config.defaults import FORMING
from clusterd.control.responses.status import Problem
from clusterd.health.problems import FENCING_TOKEN, NameOf, warning
from clusterd.text import join_names

TIMES, WINDOW = 3, 3600.0
LONGEST_ABSENCE = 20.0
"""A peer that stays away for longer has had an outage, which no timeout should hide."""
_HEADROOM = 1.5  # a lease lasts 0.8 of the timeout, and the token may rest for another eighth
_LONGEST_TOKEN = 30
_QUORUM = 0  # in place of a peer: this node's lease has expired, although no member has changed
_MAX_KEPT = 1000


class StallHistory:
    """Remembers when peers were lost and came back without a restart."""

    def __init__(self) -> None:
        self._members: dict[int, int] = {}
        self._absent: dict[int, tuple[int, float]] = {}  # peer -> its incarnation, and when it was lost
        self._lapsed_at: float | None = None
        self._was_quorate = False
        self._returns: deque[tuple[float, int, float]] = deque(maxlen=_MAX_KEPT)  # when, who, and the silence
        self._token = 0.0

    def on_members(self, members: Mapping[int, int], announced: Collection[int], token: float, now: float) -> None:
        """Record a new ring.

        members:   node -> incarnation, which changes when its daemon restarts.
        announced: the nodes that have left on purpose.
        """
        self._follow(token)
        for peer in self._members.keys() - members.keys() - set(announced):
            self._absent[peer] = self._members[peer], now
        for peer in sorted(self._absent.keys() & members.keys()):
            incarnation, since = self._absent.pop(peer)
            if incarnation == members[peer] and now - since <= LONGEST_ABSENCE:
                self._returns.append((now, peer, token + now - since))
        if members != self._members:
            self._members, self._lapsed_at, self._was_quorate = dict(members), None, False

    def on_verdict(self, quorate: bool, is_complete: bool, token: float, now: float) -> None:
        """Record a verdict. is_complete: True if all nodes are members, so that no other vote is needed."""
        self._follow(token)
        if quorate and self._lapsed_at is not None and now - self._lapsed_at <= LONGEST_ABSENCE:
            self._returns.append((now, _QUORUM, token + now - self._lapsed_at))
        if quorate or self._was_quorate:
            self._lapsed_at = now if is_complete and not quorate else None
        self._was_quorate = quorate

    def find_problem(self, token: float, name_of: NameOf, now: float) -> Problem | None:
        """Return a problem if an interruption has happened TIMES times within WINDOW, and within the last WINDOW."""
        self._follow(token)
        if self._returns and now - self._returns[-1][0] >= WINDOW:
            self._returns.clear()
        times: dict[int, list[float]] = {}
        for when, peer, _ in self._returns:
            times.setdefault(peer, []).append(when)
        often = [
            peer
            for peer, found in sorted(times.items())
            if now - found[-1] < WINDOW
            and any(b - a <= WINDOW for a, b in zip(found, found[TIMES - 1 :], strict=False))
        ]
        if not often or token >= _LONGEST_TOKEN:
            return None
        silence = max(seconds for _, peer, seconds in self._returns if peer in often)
        wanted = min(math.ceil(max(FENCING_TOKEN, _HEADROOM * silence)), _LONGEST_TOKEN)
        names = [name_of(peer) for peer in often if peer != _QUORUM]
        lost = f"contact with {join_names(names)}" if names else "the quorum"
        text = f"{lost} was lost {TIMES} times or more within an hour"
        text += f", for up to {silence:.1f} s and without a restart: a link or a host is stalling"
        fix = f"To tolerate such stalls (a failed node is then detected only after {wanted + FORMING:.1f} s)"
        return warning("stalls", None, text, f"{fix}: clusterctl config set totem.token {wanted}000", code="stalls")

    def _follow(self, token: float) -> None:
        """Forget the past once the timeout has grown."""
        if token > self._token:
            self._returns.clear()
        self._token = token
