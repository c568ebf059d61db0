"""Quarantining the data of a former cluster."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest

from cfs.io.discarded import FOLDER, list_discarded
from cfs.log.disk_requests import AppendLog, ReplaceStore
from cfs.log.records import START, Lineage
from cfs.tree.entries import StateImage
from clusterd.admin.cluster.join_belongings import Belongings, read_belongings
from clusterd.config.schema import ClusterConfig
from clusterd.state import last_config, old_cluster
from clusterd.state.node_paths import NodePaths
from tests.cfs.building import mkdir, put, records
from tests.cfs.disks import RealDisk
from tests.clusterd.config.samples import BASE, config_of, node, nodelist
from transport.checksum import append_checksum


def config(nodes: int, standalone: bool = False) -> ClusterConfig:
    text = BASE + nodelist(*map(node, range(1, nodes + 1)))
    return config_of(text.replace("totem {", "totem {\n  standalone: yes", 1) if standalone else text)


@pytest.mark.parametrize(
    ("last", "now", "kept"),
    [
        (config(1, standalone=True), config(3), False),  # listed by hand in a cluster
        (config(1, standalone=True), config(1), True),  # `create` keeps the tree
        (config(1), config(3), True),  # a cluster of one grows
        (config(3), config(3), True),
    ],
    ids=["listed", "created", "grown", "restarted"],
)
def test_the_tree_of_a_listed_standalone_host_is_quarantined(
    tmp_path: Path, last: ClusterConfig, now: ClusterConfig, kept: bool
):
    """The tree of a standalone host is quarantined when a cluster lists the host, as the histories would conflict."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path / "state", str(tmp_path / "socket"))
    old = place.state / "store" / "gen-00000001"
    old.mkdir(parents=True)
    (old / "log").write_text("")
    (place.state / last_config.NAME).write_bytes(append_checksum(last_config.encode(last)))
    old_cluster.quarantine_standalone_tree(place, now, logging.getLogger("oldstate"))
    assert old.exists() is kept
    assert len(list((place.state / "store" / FOLDER).glob("*/store/log"))) == (0 if kept else 1)
    assert [item.planned for item in list_discarded(place.state / "store")] == ([] if kept else [True])


def test_an_interrupted_start_names_no_quarantined_store(tmp_path: Path, caplog: pytest.LogCaptureFixture):
    """If the store has already been moved, the next start deletes the standalone configuration and logs nothing."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path / "state", str(tmp_path / "socket"))
    (place.state / "store").mkdir(parents=True)
    (place.state / last_config.NAME).write_bytes(append_checksum(last_config.encode(config(1, standalone=True))))
    old_cluster.quarantine_standalone_tree(place, config(3), logging.getLogger("oldstate"))
    assert not (place.state / last_config.NAME).exists()
    assert caplog.messages == []


def test_a_tree_that_is_only_in_the_log_is_described(tmp_path: Path):
    """A tree without a database is described from its log: a database is written only after thousands of writes."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path / "var", str(tmp_path / "socket"))
    root = place.state / "store"
    disk = RealDisk(root)
    disk.open()
    disk.execute(ReplaceStore(1, StateImage(), START, Lineage()))
    disk.execute(AppendLog(2, tuple(records([put("a"), put("b"), put("a", b"new")])), 3, True))
    disk.close()
    ident = old_cluster.quarantine_store(place, "it has joined another cluster")
    (found,) = list_discarded(root)
    assert (found.id, found.kind, found.entries, found.revisions) == (ident, "store", 2, (1, 3))
    assert found.indexes == (0, 3)


def test_guests_are_found_while_no_daemon_runs(tmp_path: Path):
    """A joining host distinguishes its guests from those of its former cluster, even if its daemon is stopped."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path / "var", str(tmp_path / "socket"))
    assert read_belongings(place, {"hp4"}) == Belongings()
    disk = RealDisk(place.state / "store")
    disk.open()
    disk.execute(ReplaceStore(1, StateImage(), START, Lineage()))
    folders = [mkdir("nodes"), mkdir("nodes/hp4"), mkdir("nodes/hp4/lxc")]
    folders += [mkdir("nodes/hp1"), mkdir("nodes/hp1/qemu-server")]
    made = records([*folders, put("nodes/hp4/lxc/101.conf"), put("nodes/hp1/qemu-server/102.conf"), put("storage.cfg")])
    disk.execute(AppendLog(2, tuple(made), len(made), True))
    disk.close()
    own = read_belongings(place, {"hp4", "web"})
    assert (list(own.guests), own.others) == ([101], ("102 of hp1",))


def test_a_store_on_another_disk_is_refused(tmp_path: Path):
    """A host whose store is on another disk cannot join, because the store cannot be moved atomically."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path / "var", str(tmp_path / "socket"))
    (place.state / "store").mkdir(parents=True)
    assert old_cluster.check_movable(place) is None
    (place.state / "store").rename(tmp_path / "disk")
    (place.state / "store").symlink_to(tmp_path / "disk")
    assert "is a link; replace it with its target" in (old_cluster.check_movable(place) or "")
