"""Rotations of the cluster key on whole nodes in memory."""

import pytest

from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.key_rotation import DROP_OLD_KEY
from tests.clusterd.memory import MemoryCluster, config_text


def live_generations(memory: MemoryCluster, n: int) -> list[int]:
    return [key.generation for key in memory.hosts[n].node.endpoint.security._keyring.live()]


def rotate_key(memory: MemoryCluster, n: int) -> bytes:
    made: list[bytes] = []
    memory.run_action(n, lambda: made.append(memory.hosts[n].node.rotate_key(memory.now)))
    return made[0]


def objections_to(memory: MemoryCluster, n: int, change_id: bytes) -> tuple[str, ...]:
    (found,) = [e for e in memory.hosts[n].events if isinstance(e, ChangeConcluded) and e.change_id == change_id]
    return found.reasons


def make_cluster(nodes: int = 3) -> MemoryCluster:
    memory = MemoryCluster(nodes)
    memory.run(3.0)
    assert all(host.node.quorate(memory.now) for host in memory.hosts.values())
    return memory


@pytest.mark.slow
def test_a_rotation_replaces_the_key_on_all_nodes():
    """All nodes use the new key after a rotation, and retire the old one 30 seconds later."""
    memory = make_cluster()
    change = rotate_key(memory, 1)
    memory.run(2.0)
    assert objections_to(memory, 1, change) == ()
    assert all(live_generations(memory, n) == [1, 2] for n in (1, 2, 3))
    memory.run(DROP_OLD_KEY)
    assert all(live_generations(memory, n) == [2] for n in (1, 2, 3))


def test_a_failed_rotation_does_not_block_the_next():
    """After a rotation has failed because a member died, another member can rotate the key immediately."""
    memory = make_cluster()
    memory.hosts[3].node.agreement._judge = lambda *_: None
    change = rotate_key(memory, 1)
    memory.run(0.3)
    memory.kill(3)
    memory.run(3.0)
    assert "membership" in objections_to(memory, 1, change)[0]
    assert live_generations(memory, 1) == [1]
    change = rotate_key(memory, 2)
    memory.run(3.0)
    assert objections_to(memory, 2, change) == ()
    assert live_generations(memory, 1) == live_generations(memory, 2) == [1, 3]


@pytest.mark.slow
def test_simultaneous_rotations_do_not_split_the_cluster():
    """After two simultaneous rotations all nodes use the same key, and a later rotation works."""
    memory = make_cluster()
    first, second = rotate_key(memory, 1), rotate_key(memory, 2)
    memory.run(12.0)
    assert objections_to(memory, 1, first) or objections_to(memory, 2, second)
    keys = {memory.hosts[n].node.endpoint.security.current_key for n in (1, 2, 3)}
    assert len(keys) == 1
    memory.run(DROP_OLD_KEY)
    change = rotate_key(memory, 2)
    memory.run(12.0)
    assert objections_to(memory, 2, change) == ()
    assert len({memory.hosts[n].node.endpoint.security.current_key for n in (1, 2, 3)}) == 1


def test_a_removal_rotates_the_cluster_key():
    """The remaining nodes replace the cluster key once the removed node has left the ring.

    See docs/reference/guarantees.md, X2.
    """
    memory = make_cluster()
    text = config_text(2, version=2)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(text, memory.now))
    memory.run(1.0)
    memory.kill(3)
    memory.run(6.0)
    assert [memory.hosts[n].node.endpoint.security.current_key.generation for n in (1, 2, 3)] == [2, 2, 1]


@pytest.mark.slow
def test_the_key_is_replaced_after_each_of_two_removals():
    """After two removals in a row the cluster uses a key that neither of the removed nodes has."""
    memory = make_cluster(4)
    for left in (3, 2):
        text = config_text(left, version=10 - left)
        memory.run_action(1, lambda text=text: memory.hosts[1].node.change_config(text, memory.now))
        memory.run(1.0)
        memory.kill(left + 1)
        memory.run(5.0)
    memory.run(DROP_OLD_KEY + 5.0)
    current = [memory.hosts[n].node.endpoint.security.current_key.generation for n in (1, 2)]
    assert current[0] == current[1] >= 3


@pytest.mark.slow
def test_a_member_that_was_off_during_a_removal_causes_a_rotation():
    """When a member that was off during a removal returns, the key is replaced again, because the removed node may have
    got it from that member (docs/reference/guarantees.md, X2)."""
    memory = make_cluster(5)
    memory.kill(4)
    memory.kill(5)
    memory.run(3.0)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(config_text(4, version=2), memory.now))
    memory.run(3.0)
    before = memory.hosts[1].node.endpoint.security.current_key.generation
    memory.boot(4)
    memory.run(DROP_OLD_KEY + 5.0)
    assert 5 not in memory.hosts[4].node.active_config.config.transport.nodes
    assert [memory.hosts[n].node.endpoint.security.current_key.generation for n in (1, 2, 3, 4)] == [before + 1] * 4


def test_a_false_report_of_a_high_generation_is_ignored():
    """Rotations still work after a member has reported that a removed node holds an impossibly high generation."""
    memory = make_cluster()
    rotation = memory.hosts[1].node.key_rotation
    rotation.on_key_outside((1 << 64) - 1, memory.now)
    assert not rotation.is_due
    change = rotate_key(memory, 1)
    memory.run(2.0)
    assert objections_to(memory, 1, change) == () and live_generations(memory, 1) == [1, 2]


def test_the_key_of_a_failed_rotation_does_not_block_the_next():
    """A member drops the key of a failed rotation when the next one is proposed."""
    for stale in (2, 9):
        memory = make_cluster()
        memory.hosts[3].node.endpoint.security._keyring.merge_received(stale, b"x" * 32, False)
        change = rotate_key(memory, 1)
        memory.run(3.0)
        assert objections_to(memory, 1, change) == ()
        assert all(live_generations(memory, n) == [1, 2] for n in (1, 2, 3))


@pytest.mark.parametrize("dropped", [1, 2])
def test_the_first_of_two_simultaneous_rotations_succeeds(dropped: int):
    """Of two simultaneous rotations the first one succeeds, and all members drop the key of the second.

    dropped: the highest key generation that the second node has used and dropped. It determines the number of its key.
    """
    memory = make_cluster()
    memory.hosts[2].node.active_config._last_generation = dropped
    first, second = rotate_key(memory, 1), rotate_key(memory, 2)
    memory.run(12.0)
    assert objections_to(memory, 1, first) == () and objections_to(memory, 2, second)
    assert all(live_generations(memory, n) == [1, 2] for n in (1, 2, 3))
