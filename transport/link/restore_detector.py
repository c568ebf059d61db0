"""Detects that a virtual machine was restored from a memory snapshot, by comparing ping counters with each peer.

A restored machine resumes exactly where the snapshot was taken, and even its clocks are set back. Unless the hypervisor
reports the restore, only the machine's peers have evidence of it. Each node therefore numbers its pings, and each peer
reports back the highest number it has received. If a peer reports a number that this process has not reached yet, the
process must have sent that ping before it was restored.

The ping format has no spare field, so this information is encoded in the 64-bit ping id. The upper half is the ping's
sequence number on this path, starting at 1. The lower half carries one of three values, depending on that number:

    number mod 4 = 0, 1   a random tag that identifies this path in the sending process
    number mod 4 = 2      the last tag received from the peer; 0 if none was received
    number mod 4 = 3      the highest sequence number of any ping received with that tag

Only pings that carry a tag update the highest received number. The values in the last two rows are evaluated together,
and only if they arrive in consecutive pings. Lost, late or reordered pings therefore never cause a false alarm. Pings
cannot be forged, because they are sent inside the session.
"""

from __future__ import annotations

WORD_BITS = 32
_WORD = (1 << WORD_BITS) - 1


class RestoreDetector:
    """Compares the ping counters of the two ends of one path.

    tag: a random number that identifies this path in this process.
    """

    __slots__ = ("_reported_top", "_tag", "_tag_matched_at", "_their_tag", "_their_top", "highest_sent")

    def __init__(self, tag: int) -> None:
        self.highest_sent = 0
        """The number of the last ping sent; 0 before the first one."""
        self._tag = tag & _WORD or 1
        self._their_tag = self._their_top = 0
        self._reported_top = 0  # the highest number received with the tag reported last
        self._tag_matched_at = -1  # the number of the peer's last ping that reported this node's tag

    def next_ping_id(self) -> int:
        """Return the id of the next ping, which combines its sequence number with a value for the peer to check."""
        self.highest_sent += 1
        turn = self.highest_sent & 3
        if turn < 2:
            word = self._tag
        elif turn == 2:
            word, self._reported_top = self._their_tag, self._their_top
        else:
            word = self._reported_top
        return self.highest_sent << WORD_BITS | word

    def receive_ping_id(self, ping: int) -> bool:
        """Process the id of a ping from the peer.

        Return True if the peer reports having received a ping that this process has not sent yet.
        """
        number, word = ping >> WORD_BITS, ping & _WORD
        turn = number & 3
        if turn < 2:
            if word != self._their_tag:
                self._their_tag, self._their_top = word, number
            elif number > self._their_top:
                self._their_top = number
        elif turn == 2:
            self._tag_matched_at = number if word == self._tag else -1
        elif self._tag_matched_at == number - 1:
            return word > self.highest_sent
        return False
