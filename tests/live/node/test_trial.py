"""A firewall blocks the new addresses of a reload: every node returns to the previous configuration automatically."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest

from clusterd.config.version import with_version
from clusterd.lab import actions, layout
from tests.harness.blocked_address import WINDOW, lab_with_a_blocked_address
from tests.harness.cluster import Cluster
from tests.harness.networks import clusterctl_inside, namespaces
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root", "nft"),
]


def test_addresses_that_do_not_work_for_one_node_are_rolled_back(tmp_path: Path) -> None:
    """If a firewall blocks the new address of one node, all nodes return to the old ones, and no write is lost."""
    with lab_with_a_blocked_address(tmp_path) as (_, cluster, base):
        path = cluster.config(1)
        before = path.read_bytes()
        path.write_bytes(with_version(before.replace(f"{base}.0.".encode(), f"{base}.100.".encode()), 2))
        code, answer, stderr = cluster.ctl(1, "reload")
        assert code == 0, stderr
        assert answer["confirm_s"] == WINDOW and answer["confirm_why"] is None

        cluster.wait_ring(1, 2)
        cluster.wait_writable(1, 2)
        with cluster.client(2) as client:
            client.put("meanwhile", b"x")
        trial = cluster.status(1)["cluster"]["trial"]
        assert trial["missing"] == ["no contact with n3"] and trial["until"] > 1e9
        with cluster.client(1) as client:
            ended = client.config_confirmed()
        assert ended == {"config_version": 3, "confirmed": False, "reasons": ["no contact with n3"]}

        cluster.wait_complete()
        cluster.wait_equal()
        for node in (1, 2, 3):
            assert cluster.status(node)["cluster"]["trial"] is None
            wait_until(
                lambda node=node: cluster.config(node).read_bytes() == with_version(before, 3),
                "the old text on disk",
            )
        with cluster.client(3) as client:
            assert client.cat("meanwhile")["data"] == b"x"
        line = r"version 2 rolled back after \d+ s: no contact with n3; version 3 restores version 1"
        assert re.search(line, cluster.log(1))


def test_a_reload_that_works_is_confirmed(tmp_path: Path) -> None:
    """New addresses that work are confirmed and kept."""
    name = f"live-trial-{os.getpid()}-b"
    with namespaces(1) as (space,):
        try:
            words = ["--links", "1", "--set", "system.sched_rr=no"]
            clusterctl_inside(space, "--lab", name, "lab", "up", "3", "--dir", str(tmp_path / "lab"), *words)
            cluster = Cluster(name, layout.load_existing(name))
            base = cluster.lab.addresses(1)[0].rsplit(".", 2)[0]
            path = cluster.config(1)
            moved = path.read_bytes().replace(f"{base}.0.".encode(), f"{base}.100.".encode())
            path.write_bytes(with_version(moved, 2))
            assert cluster.ctl(1, "reload")[1]["confirm_s"] == 60.0
            with cluster.client(3) as client:
                assert client.config_confirmed(timeout=20.0) == {"config_version": 2, "confirmed": True, "reasons": []}
            cluster.wait_complete()
            assert cluster.status(2)["nodes"][2]["addresses"] == [f"{base}.100.3"]
        finally:
            actions.down(name, keep=False)
