"""Tests of `rename`: a node's files move to its new name."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from clusterd.control.errors import ConfigRefused
from clusterd.paths import RENAMING
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG


def guest(ctl: Ctl, name: str, number: int = 100) -> None:
    ctl("fs", "mkdir", "-p", f"nodes/{name}/qemu-server")
    ctl("fs", "put", f"nodes/{name}/qemu-server/{number}.conf", stdin=b"x")


@pytest.mark.parametrize("named", ["n2", "2", "127.77.0.2"])
def test_files_move_to_new_name(ctl: Ctl, node: ServedNode, named: str) -> None:
    """The node may be given by name, id or address."""
    guest(ctl, "n2")
    assert ctl("rename", "--node", named, "db2").status == 0
    assert "nodes/db2/qemu-server/100.conf" in node.backend.tree
    assert "nodes/n2" not in node.backend.tree and RENAMING not in node.backend.tree


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("ha/placement/100", "nodes: n2.old {} n22\nsites: n2\n"),
        ("storage.cfg", "dir: n2\n\tpath /n2\n\tnodes a-n2,{},n1\n"),
        ("replication.cfg", "local: 100-0\n\ttarget {0}\n\tcomment n2\n\nlocal: 101-0\n\tsource {0}\n"),
    ],
)
def test_rules_storages_and_jobs_follow_the_new_name(ctl: Ctl, path: str, text: str) -> None:
    ctl("fs", "mkdir", "-p", "ha/placement")
    ctl("fs", "put", path, stdin=text.format("n2").encode())
    assert ctl("node", "rename", "n2", "db2").status == 0
    assert ctl("fs", "cat", path).out == text.format("db2")


def test_name_with_files_of_removed_node_is_refused(ctl: Ctl, node: ServedNode) -> None:
    """The name is refused before anything changes. Otherwise, the node would take over the removed node's guests."""
    guest(ctl, "n2")
    guest(ctl, "old", 101)
    run = ctl("rename", "--node", "n2", "old")
    assert (run.status, node.backend.config) == (6, CONFIG)
    assert "nodes/old is not empty: nodes/old/qemu-server/101.conf" in run.err


def test_node_does_not_take_over_foreign_files(ctl: Ctl, node: ServedNode) -> None:
    """The files of `old` are not moved to n2, because `old` is not a node and n2 never had this name."""
    guest(ctl, "old")
    assert ctl("rename", "--node", "old", "n2").status == 6
    assert "nodes/old/qemu-server/100.conf" in node.backend.tree


def test_interrupted_renaming_is_completed(ctl: Ctl, node: ServedNode) -> None:
    """If n0 has already been renamed to n1, but its files have not been moved, repeating the command moves them."""
    guest(ctl, "n0")
    ctl("fs", "mkdir", "priv")
    ctl("fs", "put", RENAMING, stdin=b"n0\nn1\n")
    assert ctl("rename", "--node", "n0", "n1").status == 0
    assert "nodes/n1/qemu-server/100.conf" in node.backend.tree and RENAMING not in node.backend.tree


def test_completed_renaming_has_the_fields_of_a_change(ctl: Ctl) -> None:
    ctl("fs", "mkdir", "priv")
    ctl("fs", "put", RENAMING, stdin=b"n0\nn1\n")
    completed, repeated = (ctl("node", "rename", "n0", "n1", "--json").json for _ in range(2))
    assert completed.keys() == repeated.keys()
    assert (completed["changed"], repeated["changed"]) == (["n0 was renamed to n1"], [])


def test_refused_renaming_leaves_no_record(ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the record remained, certificates for the new name would outlast the node's removal."""

    async def refused(*_: object) -> Any:
        raise ConfigRefused("n3: no", ("n3: no",))

    monkeypatch.setattr(node.backend, "configure", refused)
    assert ctl("rename", "--node", "n2", "db2").status == 2
    assert RENAMING not in node.backend.tree


@pytest.mark.parametrize("step", ["apply_change", "_move_files"])
def test_ctrl_c_says_how_to_complete_renaming(ctl: Ctl, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    """The node may have its new name while its guests are still in the old directory."""
    monkeypatch.setattr(f"clusterd.admin.node.rename.{step}", Mock(side_effect=KeyboardInterrupt))
    run = ctl("node", "rename", "2", "db2")
    assert run.status == 130 and "run `clusterctl node rename n2 db2` again" in run.err


def test_a_new_cluster_name_keeps_the_warnings_of_the_nodes(
    ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def warn(*_: object) -> Any:
        result = {"config_version": 2, "changed": ["totem.cluster_name"], "needs_restart": []}
        return {**result, "confirm_s": None, "confirm_why": None, "warnings": ["unwise"]}

    monkeypatch.setattr(node.backend, "configure", warn)
    monkeypatch.setattr("clusterd.admin.cluster.discovery.warn_of_same_name", lambda *_: "taken")
    assert ctl("rename", "--cluster", "other", "--json").json["warnings"] == ["taken", "unwise"]
