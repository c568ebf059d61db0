"""Tests real loopback sockets: reading, trains, cuts, errors, and addresses that disappear and return."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable, Iterator
from unittest.mock import Mock

import pytest
import uvloop

from tests.harness.waiting import wait_until_async
from transport.io.outqueue import DATA_BYTES, URGENT_MAX, OutQueue
from transport.io.sockopts import SocketTrouble, open_socket, set_gro, supports_gso
from transport.io.udp import Datagram, UdpSockets
from transport.link.events import Address
from transport.link.trains import cut_train
from transport.security.sealed_trains import HEAD
from transport.security.sender_keys import SenderKey

HOSTS = {4: ("127.99.0.1", "127.99.0.2"), 6: ("::1", "::1")}


def free_port(ip: str) -> int:
    with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((ip, 0))
        return int(sock.getsockname()[1])


class End:
    """The sockets of one node, and everything they reported."""

    def __init__(self, loop: asyncio.AbstractEventLoop, addresses: dict[int, Address], **options: bool) -> None:
        self.batches: list[list[Datagram]] = []
        self.troubles: list[SocketTrouble] = []
        self.sockets = UdpSockets(loop, addresses, self.batches.append, self.troubles.append, **options)
        self.addresses = addresses

    @property
    def received(self) -> list[Datagram]:
        return [datagram for batch in self.batches for datagram in batch]

    @property
    def data(self) -> list[bytes]:
        return [data for _, _, data in self.received]


class World:
    """An event loop and the nodes on it. `until` runs the loop until a condition holds."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.ends: list[End] = []

    def open_end(self, *ips: str, **options: bool) -> End:
        """Return a node with one link for each IP address, on free ports."""
        end = End(self.loop, {k: (ip, free_port(ip)) for k, ip in enumerate(ips)}, **options)
        self.ends.append(end)
        return end

    def until(self, holds: Callable[[], bool], seconds: float = 5.0) -> None:
        self.loop.run_until_complete(wait_until_async(holds, timeout=seconds))

    def run_for(self, seconds: float = 0.05) -> None:
        self.loop.run_until_complete(asyncio.sleep(seconds))


@pytest.fixture(params=["uvloop", "asyncio"])
def world(request: pytest.FixtureRequest) -> Iterator[World]:
    loop = uvloop.new_event_loop() if request.param == "uvloop" else asyncio.SelectorEventLoop()
    made = World(loop)
    yield made
    for end in made.ends:
        end.sockets.close()
    loop.close()


def kernel_supports(test: Callable[[socket.socket], bool]) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        return test(sock)


@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize(("gso", "gro"), [(True, True), (True, False), (False, True), (False, False)])
def test_every_datagram_arrives_whole_and_in_order(world: World, family: int, gso: bool, gro: bool) -> None:
    """Datagrams arrive whole and in order, with and without trains."""
    one, two = HOSTS[family]
    a, b = world.open_end(one, gso=gso, gro=gro), world.open_end(two, gso=gso, gro=gro)
    sizes = [1400] * 150 + [700, 1400, 1400, 1, 1, 9000, 1400]
    sent = [bytes([i % 251]) * size for i, size in enumerate(sizes)]
    a.sockets.send(0, b.addresses[0], sent)
    world.until(lambda: len(b.received) >= len(sent))
    assert b.data == sent
    assert {source for _, source, _ in b.received} == {a.addresses[0]}
    if gso and kernel_supports(supports_gso):
        assert a.sockets.send_queues()[0].stats.trains >= 3
    else:
        assert a.sockets.send_queues()[0].stats.trains == 0
    if gso and gro and kernel_supports(lambda sock: set_gro(sock, True)) and kernel_supports(supports_gso):
        assert b.sockets.stats.reads < len(sent) / 2
    if not gro:
        assert b.sockets.stats.reads == len(sent)


@pytest.mark.hardware("UDP offload")
def test_a_sealed_train_that_arrives_in_one_call_is_joined(world: World) -> None:
    """The core gets one datagram with all pieces."""
    a, b = world.open_end("127.99.0.1"), world.open_end("127.99.0.2")
    sealed = SenderKey(1, bytes(32), 0.0).seal_train(bytes(5000), 1400)
    train = cut_train(sealed, HEAD + 1400)
    a.sockets.send_train(0, b.addresses[0], sealed, HEAD + 1400)
    world.until(lambda: bool(b.received))
    assert [data[HEAD:] for data in b.data] == [b"".join(data[HEAD:] for data in train)]
    assert b.sockets.stats.datagrams == a.sockets.send_queues()[0].stats.datagrams == len(train)


@pytest.mark.parametrize("gso, count", [(False, 4), (True, 100)], ids=["no GSO", "too long"])
def test_a_train_that_the_kernel_cannot_take_is_cut(world: World, gso: bool, count: int) -> None:
    """Its datagrams arrive all the same."""
    a, b = world.open_end("127.99.0.1", gso=gso), world.open_end("127.99.0.2")
    sent = [bytes([number]) * 1000 for number in range(count)]
    a.sockets.send_train(0, b.addresses[0], b"".join(sent), 1000)
    world.until(lambda: len(b.received) >= count)
    assert b.data == sent


def test_all_sockets_are_read_before_the_core_sees_anything(world: World) -> None:
    """Datagrams from all links are passed on in one batch, so that a token cannot overtake multicasts."""
    a, b = world.open_end("127.99.0.1", "127.99.1.1"), world.open_end("127.99.0.2", "127.99.1.2")
    for _ in range(3):
        for k in (0, 1):
            a.sockets.send(k, b.addresses[k], [b"x%d" % k])
    world.until(lambda: len(b.received) >= 6)
    assert len(b.batches) == 1
    assert sorted(link for link, _, _ in b.received) == [0, 0, 0, 1, 1, 1]


def test_one_wake_up_reads_a_bounded_number(world: World) -> None:
    """One wake-up reads at most 1 MiB and at most 512 times."""
    a, b = world.open_end("127.99.0.1", gso=False), world.open_end("127.99.0.2", gro=False)
    a.sockets.send(0, b.addresses[0], [b"flood"] * 1500)
    world.until(lambda: len(b.received) >= 1500)
    assert max(len(batch) for batch in b.batches) <= 512


@pytest.mark.parametrize(("way", "to_b", "to_a"), [("both", False, False), ("in", True, False), ("out", False, True)])
def test_cuts_drop_at_the_socket(world: World, way: str, to_b: bool, to_a: bool) -> None:
    """A cut drops the datagrams of one peer address and link in the given direction."""
    a, b = world.open_end("127.99.0.1", "127.99.1.1"), world.open_end("127.99.0.2", "127.99.1.2")
    a.sockets.set_cuts({("127.99.0.2", 0): way})  # type: ignore[dict-item]
    for link in (0, 1):
        a.sockets.send(link, b.addresses[link], [b"there"] * 2)
        a.sockets.send_urgent(link, b.addresses[link], b"ping")
        b.sockets.send(link, a.addresses[link], [b"back"])
    world.until(lambda: any(d[0] == 1 for d in a.received) and sum(d[0] == 1 for d in b.received) == 3)
    world.run_for()
    assert any(link == 0 for link, _, _ in b.received) == to_b
    assert any(link == 0 for link, _, _ in a.received) == to_a
    assert a.sockets.stats.cut_out == (0 if to_b else 3)
    assert a.sockets.stats.cut_in == (0 if to_a else 1)
    a.sockets.set_cuts({})
    b.sockets.send(0, a.addresses[0], [b"healed"])
    world.until(lambda: b"healed" in a.data)


@pytest.mark.parametrize("ip", ["127.99.0.9", "::1"])
def test_every_refusal_is_reported_with_its_address(world: World, ip: str) -> None:
    """Every refusal is reported with the peer's address."""
    a = world.open_end("::1" if ":" in ip else "127.99.0.1")
    nobody = (ip, free_port(ip))
    for times in (1, 2, 3):
        a.sockets.send_urgent(0, nobody, b"anybody there?")
        world.until(lambda times=times: len(a.troubles) >= times)  # type: ignore[misc]
    assert {(t.kind, t.address, t.sure) for t in a.troubles} == {("refused", nobody, False)}


def test_the_error_callback_may_close_the_socket(world: World) -> None:
    """The error callback may close the socket that reported the error."""
    failures: list[object] = []
    world.loop.set_exception_handler(lambda loop, context: failures.append(context))
    a = world.open_end("127.99.0.1")
    a.sockets._on_error = lambda trouble: (a.troubles.append(trouble), a.sockets.reconfigure({}))[0]
    nobody = ("127.99.0.9", free_port("127.99.0.9"))
    for _ in range(3):
        a.sockets.send_urgent(0, nobody, b"anybody there?")
    world.until(lambda: bool(a.troubles))
    world.run_for()
    assert failures == [] and a.sockets.send_queues() == {}


def test_a_send_is_repeated_after_an_earlier_refusal(world: World) -> None:
    """A send that fails because of an earlier refusal is repeated."""
    a, b = world.open_end("127.99.0.1"), world.open_end("127.99.0.2")
    nobody = ("127.99.0.9", free_port("127.99.0.9"))
    for _ in range(20):
        a.sockets.send_urgent(0, nobody, b"nobody")
        a.sockets.send_urgent(0, b.addresses[0], b"somebody")
    world.until(lambda: len(b.received) == 20)
    assert all(t.address == nobody for t in a.troubles)


def test_too_big_is_reported_with_the_size_that_passes(world: World) -> None:
    """A datagram larger than the interface's MTU is reported with the largest size that passes."""
    a, b = world.open_end("127.99.0.1"), world.open_end("127.99.0.2")
    a.sockets.send_urgent(0, b.addresses[0], bytes(65507))
    a.sockets.send(0, b.addresses[0], [b"small"])
    world.until(lambda: b.data[-1:] == [b"small"])
    world.run_for()
    # Loopback carries IP packets of 65536 bytes, so 65507 passes. A UDP datagram cannot be larger.
    assert len(b.data[0]) == 65507
    a.sockets.send_urgent(0, b.addresses[0], bytes(65508))
    world.until(lambda: bool(a.troubles))
    assert {t.kind for t in a.troubles} == {"too_big"}


def test_a_missing_route_is_reported_as_sure(world: World) -> None:
    """A missing route is reported immediately, and as certain, because the local kernel detected it."""
    a = world.open_end("127.99.0.1")
    a.sockets.send_urgent(0, ("192.0.2.1", 5405), b"out of a loopback address")
    world.until(lambda: bool(a.troubles))
    assert a.troubles[0].kind == "unreachable" and a.troubles[0].sure and a.troubles[0].address == ("192.0.2.1", 5405)


def test_a_missing_interface_is_named(world: World) -> None:
    """The scope of a link-local address may be an interface that this host does not have."""
    a = world.open_end("::1")
    a.sockets.send_urgent(0, ("fe80::1%gone0", 5405), b"to nowhere")
    world.until(lambda: bool(a.troubles))
    assert (a.troubles[0].kind, a.troubles[0].reason) == ("unreachable", "this host has no interface gone0")
    with pytest.raises(OSError, match="this host has no interface gone0"):
        open_socket(("fe80::1%gone0", 0))


@pytest.mark.slow
def test_a_link_that_cannot_be_bound_is_retried(world: World) -> None:
    """A link whose address is missing is reported and retried, while the other links keep working."""
    port = free_port("127.99.1.2")
    taken = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    taken.bind(("127.99.1.2", port))
    a = world.open_end("127.99.0.1", "127.99.1.1")
    b = End(world.loop, {0: ("127.99.0.2", free_port("127.99.0.2")), 1: ("127.99.1.2", port)})
    world.ends.append(b)
    world.until(lambda: bool(b.troubles))
    assert [(t.kind, t.link, t.address) for t in b.troubles] == [("unbound", 1, None)]
    a.sockets.send(0, b.addresses[0], [b"link 0 works"])
    world.until(lambda: b.data == [b"link 0 works"])
    taken.close()
    world.until(lambda: len(b.troubles) == 2)
    assert (b.troubles[1].kind, b.troubles[1].link) == ("bound", 1)


def test_a_link_that_could_not_be_bound_works_at_another_address(world: World) -> None:
    """The end of the problem is reported, even if the link was removed in between."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.99.1.2", 0))
        first = {0: ("127.99.0.2", free_port("127.99.0.2"))}
        b = End(world.loop, {**first, 1: taken.getsockname()})
        world.ends.append(b)
        world.until(lambda: len(b.troubles) == 1)
        b.sockets.reconfigure(first)
        b.sockets.reconfigure({**first, 1: ("127.99.1.2", free_port("127.99.1.2"))})
        world.until(lambda: len(b.troubles) == 2)
    assert [trouble.kind for trouble in b.troubles] == ["unbound", "bound"]


def test_a_link_that_cannot_be_bound_has_one_timer_after_any_number_of_changes() -> None:
    loop = Mock()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.99.1.2", 0))
        end = End(loop, {0: taken.getsockname()})
        end.sockets.reconfigure(end.addresses)
        end.sockets.reconfigure(end.addresses)
        running = loop.call_later.call_count - loop.call_later.return_value.cancel.call_count
        end.sockets.close()
    assert running == 1


def test_reconfigure_moves_one_link_and_leaves_the_others(world: World) -> None:
    """A new address moves one link and does not affect the others."""
    a, b = world.open_end("127.99.0.1", "127.99.1.1"), world.open_end("127.99.0.2", "127.99.1.2")
    moved = ("127.99.1.3", free_port("127.99.1.3"))
    before = b.sockets.send_queues()[0]
    b.sockets.reconfigure({0: b.addresses[0], 1: moved, 2: ("127.99.2.2", free_port("127.99.2.2"))})
    assert b.sockets.send_queues()[0] is before
    assert list(b.sockets.send_queues()) == [0, 1, 2]
    for link, address, data in ((1, b.addresses[1], b"old"), (1, moved, b"new"), (0, b.addresses[0], b"same")):
        a.sockets.send(link, address, [data])
    world.until(lambda: len(b.received) >= 2)
    world.run_for()
    assert sorted(b.data) == [b"new", b"same"]
    b.sockets.reconfigure({0: b.addresses[0]})
    assert list(b.sockets.send_queues()) == [0]


def test_a_link_without_a_socket_is_counted(world: World) -> None:
    """A datagram for a link without a socket is counted and does not raise an exception."""
    a = world.open_end("127.99.0.1")
    a.sockets.send(5, ("127.99.0.2", 1), [b"x"] * 3)
    a.sockets.send_urgent(5, ("127.99.0.2", 1), b"x")
    assert a.sockets.stats.unsent == 4


@pytest.mark.parametrize(
    ("ip", "level", "option"),
    [("127.99.0.1", socket.IPPROTO_IP, socket.IP_TOS), ("::1", socket.IPPROTO_IPV6, socket.IPV6_TCLASS)],
)
def test_datagrams_are_marked_as_network_control(ip: str, level: int, option: int) -> None:
    """Datagrams have the DSCP value CS6, for IPv4 and IPv6."""
    with open_socket((ip, 0)) as sock:
        assert sock.getsockopt(level, option) == 48 << 2


class FakeSocket:
    """A socket that accepts `room` datagrams.

    fail:    address -> the errno that a send to it causes.
    pending: errors of earlier datagrams, which are reported first.
    """

    def __init__(self, room: int = 10**9) -> None:
        self.room = room
        self.sent: list[tuple[Address, bytes]] = []
        self.fail: dict[Address, int] = {}
        self.train_errno = 0
        self.pending: list[int] = []

    def sendto(self, data: bytes, address: Address, /) -> int:
        if self.pending:
            raise OSError(self.pending.pop(), "of an earlier datagram")
        if address in self.fail:
            raise OSError(self.fail[address], "made up")
        if self.room <= 0:
            raise BlockingIOError(errno.EAGAIN, "full")
        self.room -= 1
        self.sent.append((address, data))
        return len(data)

    def sendmsg(self, buffers, ancdata, flags, address, /) -> int:  # type: ignore[no-untyped-def]
        if self.train_errno:
            raise OSError(self.train_errno, "made up")
        if self.room < len(buffers):
            raise BlockingIOError(errno.EAGAIN, "full")
        return sum(self.sendto(data, address) for data in buffers)


TO: Address = ("10.0.0.2", 5405)


def test_a_full_socket_makes_data_wait_and_urgent_goes_first() -> None:
    """If the socket is full, datagrams wait, and urgent ones are sent first."""
    sock = FakeSocket(room=1)
    queue = OutQueue(sock, True, lambda code, address, size: None)
    queue.send_data(TO, [b"a", b"b", b"c"])
    queue.send_urgent(TO, b"ping")
    queue.send_data(TO, [b"d"])
    assert queue.waiting and [data for _, data in sock.sent] == [b"a"]
    sock.room = 2
    queue.on_writable()
    assert [data for _, data in sock.sent] == [b"a", b"ping", b"b"]
    sock.room = 9
    queue.on_writable()
    assert [data for _, data in sock.sent] == [b"a", b"ping", b"b", b"c", b"d"] and not queue.waiting


def test_the_send_queue_is_bounded() -> None:
    """A full socket's queue is limited, and further datagrams are dropped and counted."""
    queue = OutQueue(FakeSocket(room=0), True, lambda code, address, size: None)
    block = bytes(60_000)
    fits = DATA_BYTES // len(block)
    queue.send_data(TO, [block] * (fits + 5))
    for _ in range(URGENT_MAX + 7):
        queue.send_urgent(TO, b"ping")
    assert queue.stats.dropped == 5 + 7


@pytest.mark.parametrize("code", [errno.EIO, errno.EOPNOTSUPP, errno.EINVAL, errno.EMSGSIZE])
def test_the_datagrams_of_a_rejected_train_are_sent_singly(code: int) -> None:
    """The datagrams of a rejected train are sent one by one. EIO and EOPNOTSUPP disable trains."""
    sock = FakeSocket()
    sock.train_errno = code
    queue = OutQueue(sock, True, lambda code, address, size: None)
    queue.send_data(TO, [b"aa", b"bb"])
    assert [data for _, data in sock.sent] == [b"aa", b"bb"]
    assert queue.gso == (code in (errno.EINVAL, errno.EMSGSIZE))


def test_emsgsize_is_reported_with_the_datagram_size() -> None:
    """EMSGSIZE is reported with the size of the datagram, and the rest of the batch is sent."""
    sock = FakeSocket()
    other: Address = ("10.0.0.3", 5405)
    sock.fail[other] = errno.EMSGSIZE
    told: list[tuple[int, Address, int]] = []
    queue = OutQueue(sock, False, lambda *what: told.append(what))
    queue.send_data(other, [bytes(9000)])
    queue.send_data(TO, [b"x"])
    assert told == [(errno.EMSGSIZE, other, 9000)] and sock.sent == [(TO, b"x")]


def test_errors_of_earlier_datagrams_do_not_count_as_local() -> None:
    """Errors of earlier datagrams are not attributed to the local kernel, because ICMP messages can be forged."""
    sock = FakeSocket()
    sock.pending = [errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH]
    told: list[tuple[int, Address, int]] = []
    queue = OutQueue(sock, False, lambda *what: told.append(what))
    queue.send_urgent(TO, b"x")
    assert told == [] and sock.sent == [(TO, b"x")]
    sock.pending = [errno.ECONNREFUSED] * 100
    queue.send_urgent(TO, b"y")
    assert told == [] and queue.stats.failed == 1
    sock.pending = []
    sock.fail[TO] = errno.ENETUNREACH  # no route, reported every time
    queue.send_urgent(TO, b"z")
    assert [code for code, _, _ in told] == [errno.ENETUNREACH]
