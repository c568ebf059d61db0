"""Limits how many bytes a member may multicast in one token visit.

Together, all members send at most `window_bytes` per token rotation, because the receivers' socket buffers must be able
to hold that much. They send less if the rotation would otherwise take too long. A single member sends at most
`max_visit_bytes` per visit. If several members have messages waiting, each gets a share of the window in proportion to
its backlog. Limits are in bytes, not packets.
"""

from __future__ import annotations

from transport.config import TotemConfig

_SLOW = 6
"""A rotation should take at most 1/_SLOW of the token timeout, regardless of the backlog."""
_LEAST_PART = 64
_FIRST_COPIES = 1 << 19  # bytes in the first rotation, counting the copy for each member

# All members stop sending new frames when this many have been numbered but not yet received by every member.
UNSTABLE_FRAMES = 16384


def initial_window(config: TotemConfig, others: int) -> int:
    """Return how many bytes all members together may send per rotation before the network speed is known."""
    return min(max(_FIRST_COPIES // max(others, 1), config.window_bytes // _LEAST_PART), config.window_bytes)


def next_window(config: TotemConfig, others: int, window: int, sent: int, took: float) -> int:
    """Return how many bytes all members together may send in the next token rotation.

    The limit shrinks when rotations are slow, because each member sends a separate copy to every other member. Data
    that three nodes send in 10 ms could take a 64-node ring long enough to trigger the token timeout.

    window: the limit for the last rotation, in bytes.
    sent:   bytes sent in the last rotation.
    took:   the duration of the last rotation in seconds.
    """
    share = config.token / _SLOW
    if took > share or 2 * sent >= window:
        window = min(round(min(sent * share / max(took, 1e-6), config.window_bytes)), 2 * window)
    else:
        window = max(window, initial_window(config, others))
    return min(max(window, config.window_bytes // _LEAST_PART), config.window_bytes)


def allowance(
    config: TotemConfig,
    window: int,
    sent_by_others: int,
    backlog_of_others: int,
    backlog: int,
    unstable_frames: int,
    unstable_bytes: int,
    least: int,
) -> int:
    """Return how many bytes this member may send while it holds the token, including retransmissions.

    window:            the limit for all members together in one rotation (see `next_window`).
    sent_by_others:    bytes that the other members sent in the last rotation.
    backlog_of_others: bytes queued at the other members.
    backlog:           bytes queued at this member.
    unstable_frames:   the number of frames not known to have reached every member. If there are too many, nothing new
                       may be sent, so that a slow member does not fill the other members' memory.
    unstable_bytes:    the total size of these frames.
    least:             the size of one frame. To prevent starvation, a member may always send this much, unless too many
                       frames are unstable.
    """
    if unstable_frames >= UNSTABLE_FRAMES or unstable_bytes >= 4 * config.window_bytes:
        return 0
    room = min(window - sent_by_others, config.max_visit_bytes)
    if backlog_of_others > 0 and backlog > 0:
        room = min(room, window * backlog // (backlog + backlog_of_others))
    return max(room, least)
