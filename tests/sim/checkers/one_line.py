"""Checks that the epochs of the store form a single sequence (Q5).

tests/sim/local_socket.py checks that only quorate nodes accept writes.
"""

from __future__ import annotations

from itertools import pairwise

from cfs.log.records import EpochKind
from tests.sim.history import History, Violation, ancestors, founder, is_lasting


def check(history: History) -> int:
    """Check that epochs with acknowledged writes descend from each other, unless they are narrow or forced (Q5).

    An epoch that claims a majority must have been opened by a data majority, and one with the arbiter's vote by half of
    the data. Return the number of epochs.
    """
    used = {ack.epoch for ack in history.durable}
    epochs = history.epochs
    line = sorted(ring for ring in used if ring in epochs and is_lasting(epochs[ring]))
    for older, newer in pairwise(sorted(line, key=lambda ring: (founder(epochs, ring), ring))):
        if founder(epochs, older) != founder(epochs, newer):
            continue  # a manual recovery starts a new line, however the others continue
        if older not in ancestors(history.epochs, newer):
            at = max(ack.at for ack in history.durable if ack.epoch == newer)
            raise Violation(at, "Q5", f"epoch {newer} acknowledged writes and does not descend from {older}")
    for ring in line:
        epoch = history.epochs[ring]
        lists = [dict(votes) for votes in history.voter_sets.get(epoch.voter_set, ())]
        half = epoch.kind is EpochKind.WITNESSED
        if lists and not any(
            2 * sum(votes.get(n, 0) for n in epoch.holders) + half > sum(votes.values()) for votes in lists
        ):
            at = min(ack.at for ack in history.durable if ack.epoch == ring)
            text = f"epoch {ring} claims {'half of the data' if half else 'a majority'}, but was opened by "
            text += f"{epoch.holders} of {lists}"
            raise Violation(at, "Q5", text)
    return len(line)
