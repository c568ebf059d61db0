"""Tests the comparison of the members' trees at runtime (docs/reference/guarantees.md, S4)."""

from __future__ import annotations

import pytest

from cfs.replication import messages as wire
from cfs.replication.compare import COMPARE_INTERVAL
from cfs.tree.digest import make_entry
from cfs.tree.entries import FILE
from cfs.tree.entry_table import EntryTable
from cfs.tree.scrub import PART_ENTRIES, PARTS, Scrubber
from tests.cfs.cluster import Cluster
from tests.transport.security.world import ListLog


def settled(votes: int = 3, **options: object) -> Cluster:
    cluster = Cluster(1, votes, strict=False, **options)  # type: ignore[arg-type]
    assert cluster.run_until(cluster.settled, 5.0)
    return cluster


def corrupt_tree(cluster: Cluster, node: int) -> None:
    """Change the tree without the log, as a flipped bit or a different program version would."""
    tree = cluster.replica(node).state._tree
    tree.put(make_entry("spoilt", FILE, b"by nobody", revision=1, created=1, mtime=0, writer=node))


def digests(cluster: Cluster) -> set[bytes]:
    return {cluster.replica(n).state.digest() for n in cluster.nodes}


def test_different_tree_is_resynced() -> None:
    logs = {n: ListLog() for n in (1, 2, 3)}
    cluster = settled(log=lambda node: logs[node.id])
    corrupt_tree(cluster, 2)
    cluster.put(1, "after", b"x")
    cluster.run(0.5)
    assert len(digests(cluster)) == 2
    cluster.run(COMPARE_INTERVAL + 1.0)
    assert cluster.run_until(cluster.settled, 5.0)
    assert len(digests(cluster)) == 1
    assert cluster.replica(2).state._tree.get("spoilt") is None
    assert cluster.replica(2).state._tree.get("after") is not None
    assert any("at the same log index" in line for line in logs[2].lines)
    assert any("on node 2 differs" in line for line in logs[3].lines)


def test_comparing_node_can_be_the_different_one() -> None:
    cluster = settled()
    corrupt_tree(cluster, 1)
    cluster.put(3, "after", b"x")
    cluster.run(COMPARE_INTERVAL + 1.5)
    assert cluster.run_until(cluster.settled, 5.0)
    assert digests(cluster) == {cluster.replica(3).state.digest()}
    assert cluster.replica(1).state._tree.get("spoilt") is None


def test_lower_node_wins_a_tie() -> None:
    cluster = settled(2)
    corrupt_tree(cluster, 2)
    cluster.put(1, "after", b"x")
    cluster.run(COMPARE_INTERVAL + 1.5)
    assert cluster.run_until(cluster.settled, 5.0)
    assert len(digests(cluster)) == 1
    assert cluster.replica(2).state._tree.get("spoilt") is None


def flip_bit(cluster: Cluster, node: int, path: str) -> None:
    """Flip a bit of an entry's data in memory."""
    entry = cluster.replica(node).state._tree.entries[path]
    entry.data = bytes([entry.data[0] ^ 4]) + entry.data[1:]


def test_node_with_a_flipped_bit_is_resynced() -> None:
    """A node that finds a flipped bit in its memory is resynced, even if it is the lower of two nodes, which otherwise
    wins a tie."""
    for votes in (2, 3):
        logs = {n: ListLog() for n in (1, 2, 3)}
        cluster = settled(votes, log=lambda node, logs=logs: logs[node.id])
        cluster.put(2, "kept", b"as written")
        cluster.run(0.5)
        flip_bit(cluster, 1, "kept")
        assert len(digests(cluster)) == 1
        cluster.put(2, "after", b"x")
        cluster.run(COMPARE_INTERVAL + 1.5)
        assert cluster.run_until(cluster.settled, 5.0)
        kept = [cluster.replica(n).state._tree.entries["kept"].data for n in cluster.nodes]
        assert kept == [b"as written"] * votes
        assert any("kept is corrupt in memory" in line for line in logs[1].lines)
        assert not any("corrupt in memory" in line for line in logs[2].lines)


def test_one_comparison_scrubs_several_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The parts after the first one are checked in later turns."""
    monkeypatch.setattr("cfs.tree.scrub.PART_ENTRIES", 1)
    logs = ListLog()
    cluster = settled(1, log=lambda node: logs)
    for number in range(PARTS):
        cluster.put(1, f"f{number}", b"as written")
    cluster.run(0.5)
    flip_bit(cluster, 1, list(cluster.replica(1).state.copy_entries())[-1])
    cluster.run(COMPARE_INTERVAL + 1.5)
    assert any("corrupt in memory" in line for line in logs.lines)


def test_single_node_reports_a_flipped_bit() -> None:
    """A node without other members reports a flipped bit and continues, because only a restart can fix it."""
    logs = ListLog()
    cluster = settled(1, log=lambda node: logs)
    cluster.put(1, "kept", b"as written")
    cluster.run(0.5)
    flip_bit(cluster, 1, "kept")
    cluster.put(1, "after", b"x")
    cluster.run(COMPARE_INTERVAL + 1.5)
    assert any("restart clusterd to load it from disk" in line for line in logs.lines)
    assert cluster.settled()


def test_large_tree_is_scrubbed_in_parts() -> None:
    """Every call checks a small part of the tree, and the cycle continues while entries change."""
    tree = EntryTable()
    for number in range(2 * PART_ENTRIES + 10):
        tree[f"f{number}"] = make_entry(f"f{number}", FILE, b"x", revision=1, created=1, mtime=0, writer=1)
    paths = list(tree)
    scrub = Scrubber()
    assert scrub.check_next_part(tree) is None
    tree[paths[0]].data = tree[paths[PART_ENTRIES + 5]].data = b"y"
    del tree[paths[PART_ENTRIES]], tree[paths[PART_ENTRIES + 1]]
    assert scrub.check_next_part(tree) == paths[PART_ENTRIES + 5]
    assert scrub.check_next_part(tree) is None
    assert scrub.check_next_part(tree) == paths[0]
    assert Scrubber().check_next_part(EntryTable()) is None


@pytest.mark.slow
def test_idle_cluster_does_not_compare() -> None:
    cluster = settled()
    cluster.put(1, "once", b"x")
    cluster.run(2 * COMPARE_INTERVAL)
    before = (
        cluster.counts.get("messages", 0),
        [len(node.ring.messages) for node in cluster.nodes.values() if node.ring],
    )
    cluster.run(10 * COMPARE_INTERVAL)
    after = cluster.counts.get("messages", 0), [len(node.ring.messages) for node in cluster.nodes.values() if node.ring]
    assert before == after
    assert any(
        isinstance(wire.decode(sent.payload)[1], wire.Tree)
        for node in cluster.nodes.values()
        if node.ring
        for sent in node.ring.messages
    )


@pytest.mark.slow
def test_equal_trees_are_not_resynced() -> None:
    cluster = settled()
    for number in range(60):
        cluster.put(1 + number % 3, f"f{number}", b"x")
        cluster.run(COMPARE_INTERVAL / 20)
        assert all(cluster.replica(n).status().state == "synced" for n in cluster.nodes)
