"""Finding a configuration for local mode, and the trees that it serves."""

from __future__ import annotations

import os
import pwd
from pathlib import Path

import pytest

from cfs.limits import FILES_LEVEL
from cfs.log.disk_requests import StoreHealth, StoreImage
from cfs.log.records import EpochKind, EpochRecord, Lineage, LogPosition, VoterSet
from cfs.tree.entries import StateImage
from cfs.tree.operations import ID_BYTES, Kind, Operation
from clusterd.config.parser import ConfigError, Problem
from clusterd.config.schema import ClusterConfig
from clusterd.daemon import local_mode
from clusterd.daemon.local_mode import LocalMode
from clusterd.node.build import local_mode_config
from clusterd.state import last_config
from tests.clusterd.config.samples import config_of, three
from tests.clusterd.daemon.test_event_log import Lines
from tests.clusterd.memory import MemoryCluster, config_text
from transport.checksum import append_checksum
from transport.errors import Refused
from transport.ids import NO_RING, RingId

FILE = "corosync.conf"


def broken() -> ClusterConfig:
    raise ConfigError(FILE, [Problem(3, "Missing closing brace"), Problem(4, "No cluster_name")])


def find(state: Path, node: str | None = None) -> tuple[ClusterConfig, tuple[str, ...], bool]:
    """Find a configuration while corosync.conf is invalid."""
    return local_mode.find_config(broken, state, node, "hp7.example.org", Lines())


def test_a_valid_configuration_is_used(tmp_path: Path):
    """A valid corosync.conf is used without any assumptions."""
    config = config_of(three())
    assert local_mode.find_config(lambda: config, tmp_path, None, "n1", Lines()) == (config, (), False)


def test_the_last_configuration_replaces_an_invalid_file(tmp_path: Path):
    """The node's name and id come from its last configuration, and a warning names both files."""
    (tmp_path / last_config.NAME).write_bytes(append_checksum(last_config.encode(config_of(three(), "n2"))))
    config, assumed, guessed = find(tmp_path)
    assert (config.me, config.name_of(3), guessed) == (2, "n3", False)
    assert assumed == (
        "corosync.conf:3: Missing closing brace (and 1 more)",
        "using this node's last configuration: version 3, n2, node id 2",
    )


def test_without_any_configuration_the_id_must_be_given(tmp_path: Path):
    """A node id is required; a name would not identify a node."""
    for node in (None, "hp7", "0", "65536"):
        with pytest.raises(ConfigError) as refused:
            find(tmp_path, node)
        assert refused.value.lines[-1] == ("local mode: cannot determine which node this is: add --node ID")
    config, assumed, guessed = find(tmp_path, "7")
    assert (config.me, config.name_of(7), guessed) == (7, "hp7", True)
    assert "the other nodes are unknown" in assumed[1]


def test_a_damaged_last_configuration_is_ignored(tmp_path: Path):
    """A copy with a wrong checksum counts as missing."""
    kept = bytearray(append_checksum(last_config.encode(config_of(three(), "n2"))))
    kept[20] ^= 1
    (tmp_path / last_config.NAME).write_bytes(kept)
    with pytest.raises(ConfigError):
        find(tmp_path)


def test_the_node_counts_alone_and_knows_the_others():
    """The other nodes stay listed, but their votes are not expected, whatever the quorum section contains."""
    config = local_mode_config(config_of(three("quorum {\n expected_votes: 3\n wait_for_all: 1\n}\n")))
    assert (config.quorum.configured_expected, config.quorum.waits_for_all, config.quorum.forced) == (1, False, True)
    assert sorted(config.transport.nodes) == [1, 2, 3]


TREE = StoreImage(
    StoreHealth.OK, position=LogPosition(5, RingId(1, 1), bytes(32)), lineage=Lineage((), VoterSet(1, {1: 1, 2: 1}))
)


@pytest.mark.parametrize(
    ("image", "wish", "objection"),
    [
        (TREE, LocalMode(), ""),
        (TREE, LocalMode(guessed=True), ""),
        (StoreImage(), LocalMode(empty_tree=True), ""),
        (StoreImage(), LocalMode(), "add --empty-tree"),
        (StoreImage(StoreHealth.OK), LocalMode(), "add --empty-tree"),  # created, but nothing was ever logged
        (TREE, LocalMode(empty_tree=True), "omit --empty-tree"),
        (StoreImage(StoreHealth.DAMAGED, "tree.db is gone"), LocalMode(), "damaged: tree.db is gone"),
        (StoreImage(StoreHealth.DAMAGED, "tree.db is gone"), LocalMode(empty_tree=True), "move this directory away"),
        (StoreImage(existed=True), LocalMode(empty_tree=True), "move this directory away"),
        (StoreImage(StoreHealth.ROLLED_BACK, "an older one"), LocalMode(), "`clusterctl recover` brings back"),
    ],
)
def test_which_trees_are_served(image: StoreImage, wish: LocalMode, objection: str):
    """An empty tree is only served on request, and an incomplete one never."""
    told = ""
    try:
        local_mode.check_store(image, wish, config_of(three()), Path("state/store"))
    except Refused as refused:
        told = str(refused)
    assert objection in told
    assert bool(objection) == bool(told)


def tree_of(*nodes: int) -> StoreImage:
    """Return a store as these nodes had it in their first epoch."""
    ring = RingId(1, 1)
    epoch = EpochRecord(ring, NO_RING, 1, 1, EpochKind.MAJORITY, 0, nodes)
    lineage = Lineage((epoch,), VoterSet(1, dict.fromkeys(nodes, 1)))
    position = LogPosition(1, ring, bytes(32))
    return StoreImage(StoreHealth.OK, "", StateImage(1), position, lineage, commit_index=1)


@pytest.mark.parametrize(
    ("listed", "store", "level"),
    [
        (3, StoreImage(), 1),
        (1, StoreImage(), FILES_LEVEL),
        (1, tree_of(1), FILES_LEVEL),
        (1, tree_of(1, 2, 3), 1),  # with `--node 1`, where no configuration lists the others
    ],
)
def test_a_store_is_not_raised_above_what_absent_nodes_may_know(listed: int, store: StoreImage, level: int):
    """The store keeps its level, because the other nodes may run an older version and must be able to read it later.

    Operations that need a higher level are refused.
    """
    memory = MemoryCluster(0, config_text(listed))
    memory.boot(1, store=store, alone=True)
    memory.run(2.0)
    node = memory.hosts[1].node
    memory.run_action(1, lambda: node.request_level(memory.now))  # as a mounted file system does
    memory.run(1.0)
    assert node.replica.state.limits.level == level
    written = Operation(b"w" * ID_BYTES, Kind.PUT, "file", b"x", writer=1, time=1)
    memory.run_action(1, lambda: node.propose(written, memory.now))
    memory.run(0.1)
    assert node.replica.state.cat("file") == b"x"
    both = Operation(b"t" * ID_BYTES, Kind.TRANSACTION, parts=(written,), writer=1, time=1)
    if level < FILES_LEVEL:
        with pytest.raises(Refused, match="not possible until all configured nodes have been online at the same time"):
            node.propose(both, memory.now)


def test_the_id_of_another_node_is_refused():
    """The tree contains the ids of the nodes that have had it, and no other id is accepted."""
    with pytest.raises(Refused, match=r"node 3 .* --node .*: 1, 2"):
        local_mode.check_store(TREE, LocalMode(guessed=True), config_of(three(), "n3"), Path("state/store"))


def test_the_state_of_another_user_is_refused(tmp_path: Path):
    """If root ran local mode, the daemon's user could not use the files written by root."""
    local_mode.check_owner(tmp_path)
    local_mode.check_owner(tmp_path / "none")
    other, owner = Path("/etc"), "root"
    if os.geteuid() == 0:
        other, owner = tmp_path, "daemon"
        os.chown(tmp_path, 1, -1)
    with pytest.raises(Refused, match=f"run runuser --pty -u {owner} -- clusterd --local"):
        local_mode.check_owner(other)


def test_an_owner_without_a_name_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """If the owner has no name, the error does not suggest `runuser`, which needs one."""

    def unknown(_: int) -> pwd.struct_passwd:
        raise KeyError

    monkeypatch.setattr(pwd, "getpwuid", unknown)
    monkeypatch.setattr(os, "geteuid", lambda: -1)
    with pytest.raises(Refused, match=r"belongs to user id \d+, which has no name on this host: change its owner"):
        local_mode.check_owner(tmp_path)
