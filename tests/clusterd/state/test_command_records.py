"""The records with which `leave` and `import` resume after an interruption."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.admin.cluster.leave import LeaveProgress
from clusterd.admin.importing import progress
from clusterd.state.node_paths import NodePaths
from tests.clusterd.config.samples import config_of, three
from tests.harness.damage import DAMAGES


@pytest.mark.parametrize("kind", DAMAGES)
def test_a_damaged_record_is_read_from_its_spare(tmp_path: Path, kind: str) -> None:
    place, config = NodePaths(tmp_path / "corosync.conf", tmp_path), config_of(three())
    leaving = LeaveProgress(place, "prod", config.transport.nodes[config.me].identity.hex(), agreed=True)
    importing = progress.Progress("clusterd", cleared=True, managers=("pacemaker",))
    leaving.save()
    progress.write(place, importing)
    for name in ("leaving", progress.NAME):
        DAMAGES[kind](tmp_path / name)
    assert (LeaveProgress.load(place, config), progress.read(place)) == (leaving, importing)
