"""A node that boots alone after a power failure shows no empty tree."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from tests.harness.mounts import ON_MOUNTS, mounted_cluster
from tests.harness.waiting import wait_until

pytestmark = [*ON_MOUNTS, pytest.mark.system]


def test_a_node_with_unconfirmed_writes_gives_errors_and_names_the_way_out(tmp_path: Path) -> None:
    with mounted_cluster(tmp_path, 2) as nodes:
        cluster, mount, file = nodes.cluster, nodes.mounts[1], nodes[1] / "nodes/n2/qemu-server/100.conf"
        file.parent.mkdir(parents=True)
        file.write_bytes(b"kept")
        cluster.kill(1, 2)  # before the commit index is on disk
        mount.remove()
        cluster.start(1)
        mount.start(wait=False)
        wait_until(lambda: os.path.ismount(nodes[1]), "a mount")
        for call in (file.read_bytes, (nodes[1] / ".vmlist").read_bytes, lambda: list(nodes[1].iterdir())):
            with pytest.raises(OSError) as unreadable:
                call()
            assert unreadable.value.errno == errno.EIO
        (problem,) = [one for one in cluster.status(1)["problems"] if one["code"] == "store_unreadable"]
        assert "n2" in problem["fix"] and "clusterctl recover" in problem["fix"]

        revision = cluster.ctl(1, "recover", "--dry-run")[1]["revision"]
        assert cluster.ctl(1, "recover", "--yes", str(revision))[0] == 0
        wait_until(lambda: os.path.exists(file), "the tree")  # noqa: PTH110
        assert file.read_bytes() == b"kept"
