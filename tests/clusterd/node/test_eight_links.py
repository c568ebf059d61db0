"""Whole nodes connected by eight links with different delays, in each link mode."""

from __future__ import annotations

import pytest

from tests.clusterd.memory import DELAY, MemoryCluster, config_text
from transport.events import ConfigurationChange
from transport.groups import GroupMessage

GROUP = b"g"


class EightLinks(MemoryCluster):
    """A cluster with eight links. Packets take (1 + 5 k) times DELAY on link k, and are lost on `dead_links`."""

    def __init__(self, mode: str) -> None:
        self.dead_links: set[int] = set()
        text = config_text(3, links=8).replace(b"version: 2\n", b"version: 2\n link_mode: %s\n" % mode.encode())
        super().__init__(3, text)

    def _carry(self, sender: int, link: int, address: tuple[str, int], data: bytes) -> None:
        if link not in self.dead_links:
            self.schedule(
                self.now + 5 * link * DELAY, lambda: super(EightLinks, self)._carry(sender, link, address, data)
            )


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["passive", "active", "rr"])
def test_messages_survive_the_failure_of_seven_links(mode: str) -> None:
    """Every node delivers each message once, in the same order, while seven of eight links fail one after the other."""
    net = EightLinks(mode)
    net.run(4.0)
    for number, host in net.hosts.items():
        host.node.groups.join(GROUP, number)
        net.run_action(number, lambda host=host: host.node.pump(net.now))  # type: ignore[misc]  # bound now
    net.run(0.5)
    start = {number: len(host.events) for number, host in net.hosts.items()}
    sent = []
    for step in range(350):
        number = 1 + step % 3
        payload = b"%d" % step + bytes(step % 7 * 400)
        net.hosts[number].node.groups.multicast(GROUP, number, payload)
        net.run_action(number, lambda node=net.hosts[number].node: node.pump(net.now))  # type: ignore[misc]  # bound now
        sent.append(payload)
        if step % 50 == 0 and step:
            net.dead_links.add(step // 50 - 1)
        net.run(0.01)
    net.dead_links = set(range(7))
    net.run(2.0)
    for number, host in net.hosts.items():
        events = host.events[start[number] :]
        assert not [event for event in events if isinstance(event, ConfigurationChange)]
        got = [event.payload for event in events if isinstance(event, GroupMessage)]
        assert sorted(got) == sorted(sent)
        assert got == [e.payload for e in net.hosts[1].events[start[1] :] if isinstance(e, GroupMessage)]
        up = {row.link for row in host.node.endpoint.links.path_rows() if row.state == "up"}
        assert up == {7}
