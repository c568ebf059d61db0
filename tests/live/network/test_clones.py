"""A clone of a virtual machine runs beside the original, with the same disk, address and MAC address (root only)."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from clusterd.client import ClientError
from tests.harness.cluster import Cluster, clusterctl
from tests.harness.processes import killed_at_end, start_daemon
from tests.harness.waiting import wait_until
from tests.harness.wired_cluster import WiredLab, start_wired_cluster

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
]
TEXT = "two machines are running as node n3: one is a clone of the other"


def test_the_machine_that_is_cut_off_names_the_clone(tmp_path: Path) -> None:
    """The members accept only one of the two machines. Once the clone is stopped, the original is a member again."""
    with start_wired_cluster(tmp_path / "wired") as (cluster, wires):
        lab = WiredLab("clone", str(tmp_path / "clone"), cluster.lab.shape())
        shutil.copytree(cluster.lab.node_dir(3), lab.node_dir(3), ignore=shutil.ignore_patterns("*.sock", "*.pid"))
        wires.plug_in(4, clone_of=3)
        with killed_at_end(start_daemon(lab, 3, prefix=wires.command(4))):
            both = [cluster, Cluster("clone", lab)]

            def cut_off() -> str | None:
                """Return the socket of the machine that is alone and names the clone."""
                for each in both:
                    try:
                        status = each.status(3)
                    except ClientError:
                        continue  # not started yet
                    if status["quorum"]["members"] == [3] and [one["text"] for one in status["problems"]] == [TEXT]:
                        return each.lab.socket(3)
                return None

            socket = wait_until(cut_off, "the machine that is cut off names the clone")
            assert TEXT in clusterctl("--socket", socket, "status").stdout.decode()
        cluster.wait_ring(1, 2, 3)
