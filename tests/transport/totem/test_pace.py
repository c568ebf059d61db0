"""Tests the limits on the joins of a large cluster (transport/totem/pace.py)."""

from __future__ import annotations

from random import Random

import pytest

from transport.config import TotemConfig
from transport.core import SilentLog
from transport.totem.context import RingContext
from transport.totem.gather import BURST
from transport.totem.merge_detection import ANNOUNCE_DELAY, MergeDetection
from transport.totem.pace import FEW, join_gap
from transport.totem.packing import Backlog
from transport.totem.srp import Srp
from transport.totem.views import Views


def context(nodes: int) -> RingContext:
    votes = dict.fromkeys(range(1, nodes + 1), 1)
    return RingContext(1, 1, TotemConfig(), votes, Random(1).randbytes, SilentLog(), Backlog(1 << 20, 1 << 20))


def gather_with_a_changing_row(nodes: int) -> tuple[list[tuple[int, ...]], Srp]:
    """Change the row of the last node every 10 ms for a second. Return the receivers of each join, and the node."""
    ctx, sent = context(nodes), list[tuple[int, ...]]()
    srp = Srp(nodes, ctx.config, ctx.nodes, ctx.entropy, 0.0, SilentLog(), 0, 1)
    srp.start(0.0)
    for step in range(100):
        now = step / 100
        srp.set_reachable(frozenset(range(1, nodes - step % 2)), now)
        srp.handle_timeout(now)
        while (send := srp.poll_transmit(now)) is not None:
            sent.append(send.to)
    return sent, srp


def test_a_small_cluster_sends_every_change():
    sent, _ = gather_with_a_changing_row(FEW)
    assert len(sent) >= 50 and {len(to) for to in sent} == {FEW - 1}


def test_a_large_cluster_sends_one_join_per_gap():
    """However often the row changes, all nodes get few joins, and the graph is searched rarely."""
    sent, srp = gather_with_a_changing_row(64)
    to_all = [to for to in sent if len(to) == 63]
    assert BURST < len(to_all) <= BURST + 1 / join_gap(context(64))
    assert srp._membership.views.searches < 25


def test_the_representative_gets_the_repetitions():
    """A lost join does not delay the ring by a whole gap."""
    sent, _ = gather_with_a_changing_row(64)
    assert {to for to in sent if len(to) < 63} == {(1,)}


@pytest.mark.parametrize(("row", "is_urgent"), [(range(2, 32), False), (range(2, 33), True), (range(3, 32), True)])
def test_only_a_row_that_differs_from_the_ring_is_announced_at_once(row: range, is_urgent: bool):
    """Other announcements leave the first moments of a large ring to the barrier, but they do follow."""
    ctx, views, members = context(32), Views(1, 1, 1, 1, 0.0), tuple(range(1, 32))
    views.own.row = frozenset(row)
    merging = MergeDetection(ctx, views)
    merging.on_installed(members, False, 0.0)
    assert bool(merging.announcement_targets(members, ANNOUNCE_DELAY)) == is_urgent
    assert is_urgent or merging.announcement_targets(members, 4.0) == set(row)


def test_announcements_keep_a_gap():
    ctx, views = context(32), Views(1, 1, 1, 1, 0.0)
    views.own.row = frozenset(range(2, 33))
    merging = MergeDetection(ctx, views)
    merging.on_installed((1,), False, 0.0)
    assert merging.announcement_targets((1,), 0.1)
    merging.on_view_changed(0.1)
    due = merging.next_timeout()
    assert due == 0.1 + join_gap(ctx)
    assert not merging.announcement_targets((1,), due - 0.01)
    assert merging.announcement_targets((1,), due)
