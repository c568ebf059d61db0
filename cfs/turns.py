"""Splits long computations into turns, so that the ring can be served between them.

Building a tree of 262,144 entries takes a second. This exceeds the token timeout, so a node that built the tree in one
go would be expelled from the ring. Such work is therefore written as a generator that yields about every millisecond.
The caller runs one turn per iteration of the event loop. The result is valid only when the work is complete.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeVar

T = TypeVar("T")

Turns = Generator[None, None, T]
"""A computation that yields after each turn and returns its result. The caller may abandon it after any turn."""

ENTRIES = 125  # entries added to a tree, or records added to a log, per turn; about 0.5 ms at 2.3 GHz
VISITED = 400  # entries or other objects visited or freed per turn
APPLIED = 48  # small operations applied per turn; about 3 ms at 2 GHz, with the answers to their clients
SENT = 16  # maximum number of items per chunk of a transfer
ARRIVING = 32  # a transfer pauses while this many of its items are in flight, because all may arrive at once
TRANSFERRED = 48  # small items of a transfer sent per turn; the token's holder receives its own chunks at once
PAUSE = 0.001  # seconds between two turns, to leave time for the ring


def run_to_end(turns: Turns[T]) -> T:
    """Run all turns at once and return the result. Use this only in tests or before the event loop starts."""
    while True:
        try:
            next(turns)
        except StopIteration as end:
            made: T = end.value
            return made
