"""The network requirements in Proxmox VE's manual. Test numbers: tests/proxmox-manual.md."""

from __future__ import annotations

import pytest

from tests.clusterd import memory
from tests.clusterd.memory import MemoryCluster, config_text


@pytest.mark.full
@pytest.mark.parametrize("milliseconds", [5, 10, 15])
def test_r126_a_slow_network_keeps_its_ring(monkeypatch: pytest.MonkeyPatch, milliseconds: int) -> None:
    """With latencies of 5 to 15 ms, three nodes still form one ring and stay quorate.

    The manual requires at most 5 ms, and says that 10 ms may work with few nodes.
    """
    monkeypatch.setattr(memory, "DELAY", milliseconds / 1000)
    cluster = MemoryCluster(3)
    cluster.run(3.0)
    nodes = [host.node for host in cluster.hosts.values()]
    ring = nodes[0].endpoint.srp.ring_id
    assert nodes[0].endpoint.srp.members == (1, 2, 3)
    for _ in range(60):
        cluster.run(1.0)
        assert [node.endpoint.srp.ring_id for node in nodes] == [ring] * 3
        assert all(node.quorate(cluster.now) for node in nodes)


def test_r164_links_do_not_mix(monkeypatch: pytest.MonkeyPatch) -> None:
    """A datagram sent on a link arrives on the same link of the peer. Each link has its own port, from 5405 on."""
    cluster = MemoryCluster(3, config_text(3, links=3))
    sent: set[tuple[int, int, int]] = set()
    carry = cluster._carry

    def noted(sender: int, link: int, address: tuple[str, int], data: bytes) -> None:
        sent.add((link, cluster.owners[address][1], address[1]))
        carry(sender, link, address, data)

    monkeypatch.setattr(cluster, "_carry", noted)
    cluster.run(2.0)
    assert sent == {(0, 0, 5405), (1, 1, 5406), (2, 2, 5407)}


def test_r027_a_node_with_another_protocol_version_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    """Datagrams from another version are counted and dropped, so their sender stays alone and without quorum."""
    cluster = MemoryCluster(3)
    carry = cluster._carry

    def newer(sender: int, link: int, address: tuple[str, int], data: bytes) -> None:
        other = 3 in (sender, cluster.owners[address][0])
        carry(sender, link, address, bytes([data[0] + 1]) + data[1:] if other else data)

    monkeypatch.setattr(cluster, "_carry", newer)
    cluster.run(5.0)
    one, two, three = (cluster.hosts[n].node for n in (1, 2, 3))
    assert one.endpoint.srp.members == two.endpoint.srp.members == (1, 2)
    assert (three.endpoint.srp.members, three.quorate(cluster.now)) == ((3,), False)
