"""Tracks the quorum verdict that corosync's services report: whether the active ring has enough votes.

clusterd's own clients receive a stricter verdict (docs/reference/quorum.md, "Quorum for corosync's programs").
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from clusterd.compat.service import Credentials
from clusterd.node.events import NodeEvent
from quorum.events import Verdict

if TYPE_CHECKING:
    from clusterd.compat.programs import CompatServices

MAX_MESSAGE = 65536
"""The size of the largest message. Those with all members of a ring are much shorter."""


class VerdictService:
    """The base class of the `quorum` and `votequorum` services.

    verdict: the latest quorum state of the active ring. `on_ring_active` replaces it when a new ring becomes active.
    """

    def __init__(self, programs: CompatServices) -> None:
        self.programs = programs
        self.verdict = programs.node.votequorum.status().verdict

    def check_access(self, credentials: Credentials) -> int:
        return self.programs.check_access(credentials)

    def is_quorate(self) -> bool:
        """Return True if the ring has enough votes now. The result is current even if this process was just paused."""
        self.programs.handlers.views.quorum()  # the node first handles what was due during a pause
        return self.verdict.by_votes and self.programs.node.votequorum.status().verdict.by_votes

    def on_event(self, event: NodeEvent) -> None:
        if not isinstance(event, Verdict):
            return
        if not event.ring_active:  # programs still know the previous ring
            event = replace(self.verdict, by_votes=event.by_votes)
        if event.ring_id == self.verdict.ring_id:
            before, self.verdict = self.verdict, event
            self.on_verdict(before)

    def on_verdict(self, before: Verdict) -> None:
        """Notify programs that the quorum state has changed within the same ring.

        before: the previous quorum state.
        """
        raise NotImplementedError
