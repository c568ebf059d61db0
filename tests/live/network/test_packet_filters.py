"""Firewalls that drop long packets: data still arrives, although the kernel treats several datagrams as one packet.

These tests need root and nft.
"""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import os
import socket
import struct
from pathlib import Path

import pytest

from clusterd.config.version import with_version
from clusterd.lab import actions, layout
from tests.harness.cluster import Cluster
from tests.harness.networks import clusterctl_inside, connect, enter_namespace, namespaces, run_inside
from tests.harness.waiting import wait_until
from transport.io.udp import Datagram, UdpSockets
from transport.link.reasons import SINGLE

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root", "nft"),
]
SIOCETHTOOL, ETHTOOL_STSO, ETHTOOL_SGRO = 0x8946, 0x1F, 0x2C  # linux/sockios.h, linux/ethtool.h


def drop_longer(space: str, size: int) -> None:
    """Drop incoming packets above `size` bytes, as the firewall of this namespace sees them."""
    run_inside(space, "nft", "add", "table", "ip", "wall")
    run_inside(space, "nft", "add chain ip wall in { type filter hook input priority 0 ; }")
    run_inside(space, "nft", f"add rule ip wall in udp dport 5405-5412 meta length > {size} drop")


@pytest.mark.parametrize("longest", [1400, 5000])
def test_writes_and_changes_continue_when_long_packets_are_dropped(tmp_path: Path, longest: int) -> None:
    """Large files are written on every node, `links` names the reason, and a configuration change is confirmed."""
    name = f"live-filter-{os.getpid()}-{longest}"
    with namespaces(1) as (space,):
        try:
            words = ["--links", "1", "--set", "system.sched_rr=no", "--set", "totem.confirm=8"]
            clusterctl_inside(space, "--lab", name, "lab", "up", "3", "--dir", str(tmp_path / "lab"), *words)
            cluster = Cluster(name, layout.load_existing(name))
            ring = cluster.ring()
            drop_longer(space, longest)
            for turn in range(5):
                for node in (1, 2, 3):
                    with cluster.client(node) as client:
                        client.put(f"file-{node}", bytes([turn]) * 100_000)
            wait_until(
                lambda: (
                    SINGLE.code in {link["reason_code"] for node in (1, 2, 3) for link in cluster.links(node)["links"]}
                ),
                "the reason",
            )
            assert cluster.ring() == ring

            path = cluster.config(1)
            path.write_bytes(with_version(path.read_bytes().replace(b"totem {", b"totem {\n  token: 1500"), 2))
            code, _, stderr = cluster.ctl(1, "reload")
            assert code == 0, stderr
            wait_until(lambda: cluster.status(1)["cluster"]["trial"] is None, "the confirmed change")
            assert {cluster.status(node)["cluster"]["config_version"] for node in (1, 2, 3)} == {2}
            cluster.wait_equal()
        finally:
            actions.down(name, keep=False)


def test_a_link_that_loses_half_is_avoided_and_named(tmp_path: Path) -> None:
    """Neither `status` nor `doctor` takes the losses for a rule against long packets, or for a link that is down."""
    name = f"live-loss-{os.getpid()}"
    with namespaces(1) as (space,):
        try:
            words = ["--links", "2", "--set", "system.sched_rr=no"]
            clusterctl_inside(space, "--lab", name, "lab", "up", "2", "--dir", str(tmp_path / "lab"), *words)
            cluster = Cluster(name, layout.load_existing(name))
            run_inside(space, "nft", "add", "table", "ip", "wall")
            run_inside(space, "nft", "add chain ip wall in { type filter hook input priority 0 ; }")
            target = cluster.lab.addresses(2)[0]
            run_inside(space, "nft", f"add rule ip wall in ip daddr {target} numgen random mod 2 == 0 drop")

            def reasons() -> list[str]:
                return [link["reason_code"] for node in (1, 2) for link in cluster.links(node)["links"]]

            def problems() -> list[str]:
                return [one["text"] for one in cluster.status(1)["problems"] if one["check"] in ("links", "firewall")]

            named = ["link 0 between n1 and n2 loses many packets"]
            wait_until(lambda: reasons() == ["lossy", None] * 2 and problems() == named, "the report")
            with cluster.client(1) as client:
                for turn in range(20):
                    client.put("file", bytes([turn]) * 100_000)
                    assert [link["active"] for link in cluster.links(1)["links"]] == [False, True]
            checks = cluster.ctl(1, "doctor", "--json")[1]["checks"]
            assert [row["state"] for row in checks if row["name"] == "firewall"] == ["ok"]
            assert [row["message"] for row in checks if row["name"] == "links"] == named
        finally:
            actions.down(name, keep=False)


def set_offload(interface: str, command: int, on: bool) -> None:
    """Turn an offload of a network interface on or off, as ethtool does."""
    value = ctypes.create_string_buffer(struct.pack("=II", command, on))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        fcntl.ioctl(sock, SIOCETHTOOL, struct.pack("16sP16x", interface.encode(), ctypes.addressof(value)))


def test_datagrams_arrive_past_the_firewall_of_the_receiver_unless_merged() -> None:
    """The kernel merges single datagrams before its firewall sees them. `set_merging` stops that."""
    with namespaces(2) as spaces:
        connect(spaces, "v", ["10.77.0.1/24", "10.77.0.2/24"])
        loop = asyncio.new_event_loop()
        received: list[Datagram] = []
        with enter_namespace(spaces[0]):
            set_offload("v", ETHTOOL_STSO, False)  # otherwise, veth passes packets on as they are
            one = UdpSockets(loop, {0: ("10.77.0.1", 5405)}, lambda batch: None, lambda trouble: None, gso=False)
        with enter_namespace(spaces[1]):
            set_offload("v", ETHTOOL_SGRO, True)
            two = UdpSockets(loop, {0: ("10.77.0.2", 5405)}, received.extend, lambda trouble: None)
        settings = "cd /sys/class/net/v; echo 2000000 > gro_flush_timeout; echo 1 > napi_defer_hard_irqs"
        run_inside(spaces[1], "sh", "-c", settings)  # wait for more packets to merge, as a busy network card does
        drop_longer(spaces[1], 1500)

        def send() -> int:
            received.clear()
            one.send(0, ("10.77.0.2", 5405), [bytes(1000)] * 10)
            loop.run_until_complete(asyncio.sleep(0.1))
            return len(received)

        try:
            assert send() == 0
            two.set_merging(False)
            assert send() == 10
        finally:
            one.close()
            two.close()
            loop.close()
