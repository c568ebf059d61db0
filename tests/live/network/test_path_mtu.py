"""Path MTU and removed addresses with a real kernel: two network namespaces and a veth pair (root only)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest
import uvloop

from tests.harness.networks import connect, enter_namespace, ip, namespaces
from tests.harness.waiting import wait_until
from tests.transport.io.test_links_over_udp import HEAD, Host, clock
from transport.io.udp import Datagram
from transport.link.status import PathRow

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]
DATA = b"\x09"  # not a link message, so it counts as ring data


class Wire:
    """Nodes 1 and 2 in separate namespaces, connected by a veth pair with an MTU of 9000. Data flows from 1 to 2."""

    def __init__(self, names: list[str], addresses: tuple[str, str], bits: int) -> None:
        self.names = names
        self.addresses, self.bits = addresses, bits
        self.received: list[tuple[float, int]] = []
        self.hosts: list[Host] = []
        self.loop = uvloop.new_event_loop()

    def build(self) -> None:
        connect(self.names, "v", [f"{address}/{self.bits}" for address in self.addresses], mtu=9000)
        where = {(n, 0): (self.addresses[n - 1], 5405) for n in (1, 2)}
        for n, name in enumerate(self.names, 1):
            with enter_namespace(name):
                self.hosts.append(Host(self.loop, n, where, mtu_cap=65000))
        links = self.hosts[1].receive
        self.hosts[1].sockets._on_datagrams = lambda batch: links(self.take_data(batch))

    def assign(self, name: str, address: str) -> None:
        ip("-n", name, "addr", "add", f"{address}/{self.bits}", "dev", "v", *(["nodad"] if ":" in address else []))

    def take_data(self, batch: list[Datagram]) -> list[Datagram]:
        now = clock()
        self.received += [(now, len(data)) for _, _, data in batch if data[32:33] == DATA]
        return [datagram for datagram in batch if datagram[2][32:33] != DATA]

    def set_mtu(self, node: int, size: int) -> None:
        ip("-n", self.names[node - 1], "link", "set", "v", "mtu", str(size))

    def send_data(self, seconds: float) -> None:
        """Send data of the size that the route allows, every 10 ms."""

        async def send() -> None:
            one, end = self.hosts[0], clock() + seconds
            while clock() < end:
                for link, address, payload in one.links.route(2, False):
                    data = HEAD.pack(1) + DATA + bytes(payload - 33)
                    one.sockets.send(link, address, [data] * 3)
                    for _ in range(3):
                        one.links.count_sent(2, link, len(data), clock())
                await asyncio.sleep(0.01)

        self.loop.run_until_complete(send())

    def send_until(self, condition: Callable[[], bool]) -> None:
        """Send data until the condition holds."""
        wait_until(lambda: condition() or self.send_data(0.05), timeout=20)

    @property
    def row(self) -> PathRow:
        return self.hosts[0].links.path_rows()[0]

    @property
    def found(self) -> int:
        return self.row.mtu

    def close(self) -> None:
        for host in self.hosts:
            host.close()
        self.loop.close()


@pytest.fixture(params=["IPv4", "IPv6"])
def wire(request: pytest.FixtureRequest) -> Iterator[Wire]:
    addresses, bits = (("10.77.0.1", "10.77.0.2"), 24) if request.param == "IPv4" else (("fd77::1", "fd77::2"), 64)
    with namespaces(2) as names, closing(Wire(names, addresses, bits)) as made:
        made.build()
        yield made


def test_a_path_recovers_when_its_mtu_shrinks(wire: Wire) -> None:
    """Data arrives again soon after the far interface has silently reduced its MTU. corosync needs 33 seconds."""
    wire.send_until(lambda: wire.found == 9000)
    wire.set_mtu(2, 1500)
    cut = clock()
    wire.send_until(lambda: any(when > cut and size <= 1500 for when, size in wire.received))
    first = next(when for when, size in wire.received if when > cut and size <= 1500)
    print(f"a narrower path to the next datagram: {first - cut:.3f} s")
    assert 1200 <= wire.found <= 1504  # veth lets four bytes more pass, for a VLAN tag


def test_the_mtu_of_the_local_interface_is_used(wire: Wire) -> None:
    """A smaller MTU of the local interface is used as soon as the kernel returns EMSGSIZE."""
    wire.send_until(lambda: wire.found == 9000)
    wire.set_mtu(1, 1400)
    wire.send_until(lambda: wire.found == 1400)


def test_a_path_returns_with_its_address(wire: Wire) -> None:
    """Removing an address takes down only its path, with a reason. The path returns with the address."""
    wire.send_until(lambda: wire.row.state == "up")
    name, address = wire.names[0], wire.addresses[0]
    ip("-n", name, "addr", "del", f"{address}/{wire.bits}", "dev", "v")
    wire.send_until(lambda: wire.row.state == "down")
    assert wire.row.reason is not None and "unreachable" in wire.row.reason
    wire.assign(name, address)
    wire.send_until(lambda: wire.row.state == "up")
