"""Hosts whose addresses change (docs/internals/link-protocol.md, "Addresses")."""

from tests.clusterd.memory import MemoryCluster


def test_handshakes_also_try_the_configured_address() -> None:
    """While a path is down, every second handshake uses the configured address instead of the last one seen."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    for n in (1, 2):
        memory.real_addresses[n, 0] = (f"10.9.9.{n}", 5405)
        memory.run(2.0)
    assert memory.hosts[1].node.endpoint.links.all_addresses(2) == [(0, ("10.9.9.2", 5405))]
    assert memory.hosts[2].node.endpoint.links.all_addresses(1) == [(0, ("10.9.9.1", 5405))]
    memory.cut = {(1, 2), (2, 1)}
    memory.real_addresses.clear()
    for host in memory.hosts.values():
        host.node.renew_keys(memory.now)
    memory.run(2.0)
    memory.cut.clear()
    memory.run(3.0)
    assert {host.node.endpoint.srp.members for host in memory.hosts.values()} == {(1, 2)}
