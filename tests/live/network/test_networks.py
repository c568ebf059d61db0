"""Three nodes on separate networks: IPv6, two links and different MTUs (root only)."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.harness.networks import ip
from tests.harness.waiting import wait_until
from tests.harness.wired_cluster import start_wired_cluster

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]


def test_a_cluster_works_over_ipv6_and_mixed_mtus(tmp_path: Path) -> None:
    """Each path finds its own MTU over IPv6, and large files arrive even over the second link alone."""
    with start_wired_cluster(tmp_path / "wired") as (cluster, wires):
        big = os.urandom(900_000)
        with cluster.client(1) as client:
            client.put("small", b"over IPv6")
            client.put("big", big)
        ring = cluster.ring()

        def mtus(node: int) -> dict[tuple[int, int], int]:
            return {(row["peer"], row["link"]): row["mtu"] for row in cluster.links(node)["links"]}

        def found() -> bool:
            one = mtus(1)
            return (
                one[2, 0] == 9000
                and 1280 < one[3, 0] <= 1504  # veth lets four bytes more pass, for a VLAN tag
                and 1280 < one[2, 1] <= 1504
                and 1200 <= one[3, 1] <= 1284
            )

        wait_until(found, f"path MTUs {mtus(1)}")
        print("path MTU of (peer, link) from node 1:", mtus(1))
        assert all(row["remote"].startswith("[fd77:") for row in cluster.links(1)["links"])
        for _ in range(3):
            with cluster.client(2) as client:
                client.put("big", big)
        for node in (1, 2, 3):
            ip("-n", wires.space(node), "link", "set", "eth0", "down")
        with cluster.client(3) as client:
            client.put("big", big[::-1])
        cluster.wait_equal()
        with cluster.client(1) as client:
            assert client.cat("big")["data"] == big[::-1]
        assert [cluster.ring(node) for node in (1, 2, 3)] == [ring] * 3
        assert "Traceback" not in "".join(cluster.log(node) for node in (1, 2, 3))
