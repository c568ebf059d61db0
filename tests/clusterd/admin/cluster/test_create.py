"""The files of a new cluster. The numbers in the test names refer to tests/proxmox-manual.md."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

import pytest

from clusterd.admin.cluster import create_config, create_steps
from clusterd.admin.cluster.create_config import NewCluster
from clusterd.admin.importing import old_config, programs
from clusterd.admin.importing.programs import COROSYNC, PACEMAKER, Program
from clusterd.admin.processes import service
from clusterd.admin.shared import this_node
from clusterd.admin.shared.names import LinkAddress
from clusterd.client import Conflict, Failed
from clusterd.config import authkey
from clusterd.config.schema import NodeSelector, load_config
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.state.node_paths import NodePaths, node_paths

NEW = NewCluster(
    "prod", os.uname().nodename.partition(".")[0], {0: LinkAddress("192.0.2.1", 15), 1: LinkAddress("::1")}
)


def place(root: Path) -> NodePaths:
    return NodePaths(root / "etc" / "corosync.conf", root / "state", str(root / "run" / "clusterd.sock"))


def test_r047_a_new_cluster_has_one_node_with_one_vote() -> None:
    """The new configuration has one node, one vote, and the given links with their priorities."""
    public = authkey.public_half(bytes(32))
    config = load_config(create_config.create_config(NEW, public), NodeSelector(node=NEW.node))
    assert (config.cluster_name, config.config_version, config.warnings) == ("prod", 1, ())
    assert config.quorum.votes == {1: 1}
    assert {k: (link.port, link.priority) for k, link in config.transport.links.items()} == {
        0: (5405, 15),
        1: (5406, 1),
    }


def test_v08_an_interrupted_creation_leaves_no_partial_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """There is no cluster until corosync.conf has been written. After that, repeating the command completes it."""

    def fails(*_: object) -> None:
        raise Failed("no daemon")

    where = place(tmp_path)
    monkeypatch.setattr(service, "start", fails)
    where.make_directories()
    where.authkey.write_bytes(b"short")
    with pytest.raises(Failed):
        create_steps.create_cluster(where, NEW, lambda _: None)
    assert not where.config.exists()
    where.authkey.unlink()
    for _ in range(2):
        with pytest.raises(Failed, match="no daemon"):
            create_steps.create_cluster(where, NEW, lambda _: None)
    text, key = where.config.read_bytes(), authkey.read_identity(where.identity)
    assert authkey.public_half(key).hex().encode() in text


def test_a_host_in_a_cluster_cannot_create_another(tmp_path: Path) -> None:
    """The error names the current cluster and the command to leave it."""
    where = place(tmp_path)
    where.make_directories()
    public = authkey.public_half(bytes(32))
    where.config.write_bytes(create_config.create_config(replace(NEW, cluster="other"), public))
    with pytest.raises(Conflict, match="this host is already in a cluster: other, with 1 node") as refused:
        create_steps.find_same_cluster(where, NEW.cluster)
    assert "clusterctl leave" in refused.value.hint


def test_a_renamed_node_is_still_in_its_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After `rename --node`, the node's name may differ from the host's."""
    text = create_config.create_config(replace(NEW, node="web"), authkey.public_half(bytes(32)))
    found = load_config(text, NodeSelector(node="web"))
    monkeypatch.setattr(this_node, "read_own_config", lambda _: found)
    assert create_steps.find_same_cluster(place(tmp_path), "prod") is found


@pytest.mark.parametrize(
    ("running", "addresses", "reason"),
    [
        ({COROSYNC}, ["127.0.0.1"], ""),  # as Debian's package starts it
        (set(), ["10.0.0.1", "10.0.0.2"], ""),
        ({COROSYNC, PACEMAKER}, ["127.0.0.1"], "Pacemaker is running"),
        ({COROSYNC}, ["10.0.0.1"], "corosync cluster"),
        ({COROSYNC}, ["10.0.0.1", "10.0.0.2"], "corosync cluster"),
    ],
)
def test_a_cluster_of_corosync_is_not_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, running: set[Program], addresses: list[str], reason: str
) -> None:
    """The services of corosync would be replaced, and its other nodes would lose or fence this host."""
    monkeypatch.setattr(programs, "is_running", running.__contains__)
    monkeypatch.setattr(old_config, "CONFIG", tmp_path / "corosync.conf")
    nodes = "".join(f"node {{\nring0_addr: {address}\n}}\n" for address in addresses)
    old_config.CONFIG.write_text(f"nodelist {{\n{nodes}}}\n")
    where = node_paths(None, None, DEFAULT_SOCKET)
    if not reason:
        this_node.check_no_corosync_cluster(where)
        return
    with pytest.raises(Conflict, match=reason) as refused:
        this_node.check_no_corosync_cluster(where)
    assert "clusterctl import" in refused.value.hint
