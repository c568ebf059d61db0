"""Tests the return to clusterd after the way back to corosync was interrupted."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.admin.importing import old_config
from clusterd.admin.importing.lockstep import RUN, Lockstep
from clusterd.admin.importing.to_clusterd import ToClusterd
from clusterd.admin.shared import this_node
from clusterd.compat.listener import config_copy
from clusterd.config import amend
from clusterd.config.schema import NodeSelector, load_config
from clusterd.state.node_paths import NodePaths
from tests.clusterd.admin.importing.old_host import KEYS, OLD, Steps


@pytest.mark.parametrize("changed", [False, True])
def test_nodes_agree_on_the_configuration_whether_they_have_stopped_clusterd_or_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, changed: bool
) -> None:
    """A node that still runs clusterd has a copy of its configuration in place of corosync's file."""
    text = old_config.convert(OLD, KEYS, {})
    if changed:
        text = amend.next_version(text, lambda draft: amend.set_totem(draft, "token", "3000"))
    config = load_config(text, NodeSelector(id=1))
    for name in ("CONFIG", "ORIGINAL"):
        monkeypatch.setattr(old_config, name, tmp_path / name)
    old_config.ORIGINAL.write_bytes(OLD)

    def report() -> object:
        lockstep = Lockstep(1, {2}, bytes(128), "clusterd", "0" * RUN)
        ToClusterd(NodePaths(tmp_path / "corosync.conf", tmp_path), lockstep, config, {}, (), Steps()).describe()
        return lockstep.facts["config"]

    old_config.write(old_config.convert_back(text, OLD))
    stopped = report()
    config_copy.update(old_config.CONFIG, text)
    monkeypatch.setattr(this_node, "cluster_config", lambda _: config)
    assert report() == stopped
