"""Decides when a node that is shutting down may leave the ring."""

from __future__ import annotations

from cfs.replica import Replica
from clusterd.node.channels import Outbox
from clusterd.node.lame_duck import LONGEST
from transport.core import earliest
from transport.ids import RingId
from transport.totem.srp import Srp

GOODBYE_WAIT = 0.2
"""Maximum seconds to wait for the last messages to be sent and, with allow_downscale, received by all members."""
OUTCOMES_WAIT = 0.05
"""Maximum seconds to wait for the outcomes of pending writes. They usually arrive within milliseconds, and leaving
takes less than 0.1 s in total."""
LEAVE_TIMEOUT = GOODBYE_WAIT + LONGEST
"""Maximum seconds until the process may exit, if the other members have to wait for the arbiter (lame_duck.py)."""


class RingLeave:
    """Tracks this node's clean departure from the ring."""

    def __init__(self, replica: Replica, farewell: bool, now: float) -> None:
        """Start leaving the ring.

        farewell: True to wait until all members have received this node's last message, which makes them stop counting
                  its votes.
        """
        self._replica = replica
        self._farewell = farewell
        self._last_message: tuple[RingId, int] | None = None  # its ring and sequence number
        self._outcomes_until: float | None = now + OUTCOMES_WAIT
        self._goodbye_at = now + GOODBYE_WAIT

    def next_timeout(self) -> float | None:
        return earliest(self._outcomes_until, self._goodbye_at)

    def handle_timeout(self, now: float) -> bool:
        """Handle a timeout while leaving the ring. Return True if this node must leave without further waiting.

        Store requests that are still pending after OUTCOMES_WAIT seconds fail.
        """
        if self._outcomes_until is not None and now >= self._outcomes_until:
            self._outcomes_until = None
            self._replica.on_left(now)
        return now >= self._goodbye_at

    def may_leave(self, srp: Srp, outbox: Outbox) -> bool:
        """Return True if this node may leave the ring: all its messages have been sent and no write is pending.

        If `farewell` was set, all members must also have received the messages.
        """
        if srp.backlog_bytes or outbox.waiting or self._replica.has_pending:
            return False
        # If the leave notice overtook this node's last message, the ring would end without that message.
        if self._last_message is None or self._last_message[0] != srp.ring_id:
            self._last_message = srp.ring_id, srp.seq
        later = srp.seq - self._last_message[1]  # under steady traffic, some member always lacks the newest message
        return not self._farewell or all(srp.lag(member) <= later for member in srp.members)
