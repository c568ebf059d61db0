"""Tests the repair and the recovery of damaged stores (docs/reference/guarantees.md, S7)."""

from __future__ import annotations

import pytest

from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from tests.sim.stories.test_arbiter import reconnect, with_arbiter, write_alone


def rot_last_record(s: StoryCluster, node: int) -> None:
    disk = s.stage.hosts[node].storage.store
    assert disk.rot(disk.peek().end.index)
    if s.stage.hosts[node].node is None:  # nothing has that record any more
        s.stage.history.disk_losses.append((s.stage.clock.now, node))


def test_all_nodes_repair_their_disks_from_memory(story: Story) -> None:
    """A write during the repair is acknowledged, and all writes survive a power failure."""
    s = story(3)
    s.formed()
    before = s.acked(1, "before")
    s.run(0.1)
    for node in (1, 2, 3):
        rot_last_record(s, node)
    during = s.write(2, "during")
    for host in s.stage.hosts.values():
        host.do(lambda node, host=host: node.repair_store("rotten", host.now()))  # type: ignore[misc]
    s.run(0.5)
    s.power_off(1, 2, 3)
    s.formed(1, 2, 3)
    assert s.on_disk(before) == s.on_disk(during) == {1, 2, 3}


@pytest.mark.slow
def test_the_only_current_store_is_recovered_although_it_is_damaged(story: Story) -> None:
    """The older store neither leads by itself, nor can it be chosen by mistake."""
    s = with_arbiter(story)
    readable = write_alone(s)
    s.acked(1, "last")
    s.kill(1)
    rot_last_record(s, 1)
    reconnect(s)
    s.start(1)
    s.run(8.0)
    assert (s.writable(1), s.writable(2)) == (False, False)
    assert s.recover(2).startswith("node 1 has later writes")
    assert s.recover(1) == ""
    s.formed()
    assert s.on_disk(readable) == {1, 2}


def test_a_recovered_store_leads_although_its_disk_is_slow(story: Story) -> None:
    """Its first report is that of a lost store, because the members do not wait that long."""
    recover_slowly(story, narrow=False)


@pytest.mark.slow
def test_a_recovered_store_leads_although_another_primary_has_opened_meanwhile(story: Story) -> None:
    recover_slowly(story, narrow=True)


def recover_slowly(story: Story, narrow: bool) -> None:
    s = story(4 if narrow else 2, administered=("set-expected",))
    s.formed()
    if narrow:
        s.kill(2)
        s.run(2.0)
    readable = s.acked(1, "readable")
    s.acked(1, "last")
    s.run(0.1)
    s.kill(*((1, 3, 4) if narrow else (1, 2)))
    for node in (1,) if narrow else (1, 2):
        rot_last_record(s, node)
    s.start(1, 2)
    s.run(3.0)
    if narrow:
        assert s.expected(1, 2, for_good=True) == ""
        s.run(1.0)
    s.hang_disk(1)
    s.stage.clock.after(2.5, lambda: s.hang_disk(1, hung=False))
    assert s.recover(1) == ""
    s.ready(1, 2)
    assert s.on_disk(readable) >= {1, 2}
