"""Tests which node's files of pmxcfs the cluster takes over."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.admin.importing.lockstep import RUN, Lockstep, Report, Stage
from clusterd.admin.importing.old_config import convert
from clusterd.admin.importing.to_clusterd import ToClusterd
from clusterd.config.schema import NodeSelector, load_config
from clusterd.state.node_paths import NodePaths
from tests.clusterd.admin.importing.old_host import KEYS, OLD, Steps

Tree = tuple[int, int] | None


def provides_files(place: Path, me: int, trees: dict[int, Tree], serving: int = 0) -> bool:
    """Return True if this node would provide the files. serving: a node on which clusterd already has them."""
    lockstep = Lockstep(me, trees.keys() - {me}, bytes(128), "clusterd", "0" * RUN)
    config = load_config(convert(OLD, KEYS, {}), NodeSelector(id=me))
    node = ToClusterd(NodePaths(place / "corosync.conf", place), lockstep, config, {}, (), Steps())
    lockstep.add_facts(tree=trees[me])
    lockstep.reports = {
        other: Report("1" * RUN, 1, "clusterd", Stage.STOPPED, {"tree": tree, "serves": other == serving})
        for other, tree in trees.items()
        if other != me
    }
    return node.provides_files()


@pytest.mark.parametrize(
    "one, two, newest",
    [
        ((20, 5), (22, 1), 2),  # the version counts
        ((20, 5), (20, 6), 2),  # then the time of the last change
        ((20, 5), (20, 5), 1),  # then the lower id
        (None, (1, 1), 2),
        (None, None, 0),  # a cluster without pmxcfs
    ],
)
def test_exactly_one_node_provides_the_newest_files(tmp_path: Path, one: Tree, two: Tree, newest: int) -> None:
    """The rule is that of pmxcfs."""
    trees = {1: one, 2: two}
    assert [node for node in trees if provides_files(tmp_path, node, trees)] == [newest] * bool(newest)


def test_a_node_that_continues_late_does_not_replace_newer_files(tmp_path: Path) -> None:
    """The others may have changed the files since."""
    assert not provides_files(tmp_path, 1, {1: (30, 1), 2: (20, 1)}, serving=2)
