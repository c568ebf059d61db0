"""Tests sender keys: distribution, confirmation, renewal and removal."""

from __future__ import annotations

import random

import pytest

from tests.harness.tiers import first_are_fast
from tests.transport.security.world import Packet, World, address
from transport.security import sender_keys
from transport.security.handshake import SESSION
from transport.security.key_exchange import SenderKeyExchanged
from transport.security.sender_keys import MAX_KEYS, OwnKeys, PeerKeys


def make_world(count: int = 2, **options: int) -> World:
    world = World(count=count, **options)  # type: ignore[arg-type]  # counts only
    world.run(0.5)
    confirm_all_reachable(world)
    return world


def confirm_all_reachable(world: World) -> None:
    for node, security in world.nodes.items():
        security.set_required_peers(frozenset(world.nodes) - {node}, world.now)


def key_id(world: World, node: int) -> int:
    return int.from_bytes(world.nodes[node].seal_ring(b"\x00", world.now)[4:8], "big")


def test_sealed_once_for_all() -> None:
    """Every peer can open the same ring datagram, whose header contains only the key id and the counter."""
    world = make_world(count=3, links=2)
    before = {node: world.nodes[node].dropped.duplicates for node in (2, 3)}
    data = world.multicast(1, b"\x00to all")
    world.deliver_all()
    for node in (2, 3):
        assert [r for r in world.received[node] if r[1]] == [(1, True, b"\x00to all")]
        assert world.nodes[node].dropped.duplicates == before[node] + 1
    assert data[:4] == b"\x01\x05\x00\x00" and data[4:6] == b"\x00\x01"
    assert len(data) == len(b"\x00to all") + 32


def test_every_datagram_has_its_own_counter() -> None:
    """The same bytes sealed twice give two different datagrams."""
    world = make_world()
    first, second = (world.nodes[1].seal_ring(b"\x00same", world.now) for _ in range(2))
    assert int.from_bytes(second[8:16], "big") == int.from_bytes(first[8:16], "big") + 1
    assert first[16:] != second[16:]


def test_duplicates_and_old_datagrams_are_distinguished() -> None:
    """A datagram received before counts as a duplicate, and one below the window of 65,536 as replayed (RFC 6479)."""
    world = make_world()
    sealed = [world.nodes[1].seal_ring(b"\x00", world.now) for _ in range(65_600)]
    for data in (sealed[0], sealed[0], sealed[-1], sealed[1], sealed[100], sealed[100]):
        world.nodes[2].open(data, 0, address(1, 0), world.now)
    assert world.nodes[2].dropped.duplicates == 2
    assert world.nodes[2].dropped.replayed == 1


def test_any_changed_byte_is_refused_and_moves_no_window() -> None:
    """A datagram with any byte changed is refused and does not move the replay window."""
    world = make_world()
    data = world.nodes[1].seal_ring(b"\x00payload", world.now)
    for position in range(len(data)):
        changed = bytearray(data)
        changed[position] ^= 0x80
        assert world.nodes[2].open(bytes(changed), 0, address(1, 0), world.now) is None
    assert world.nodes[2].open(data, 0, address(1, 0), world.now) is not None


def test_datagrams_older_than_the_key_are_refused() -> None:
    """A node that starts later refuses datagrams that were sealed before it received the sender key."""
    world = make_world(count=3)
    recorded = [world.multicast(1, b"\x00before") for _ in range(5)]
    world.deliver_all()
    world.start(3)
    world.run(0.5)
    for data in recorded:
        assert world.nodes[3].open(data, 0, address(1, 0), world.now) is None
    assert world.nodes[3].dropped.replayed == 5
    assert world.ring_works(1, 3)


def test_resent_key_keeps_the_window() -> None:
    """A sender key that arrives again keeps its replay window."""
    world = make_world()
    data = world.multicast(1, b"\x00once")
    world.deliver_all()
    world.now += 125.0
    world.run(1.0)  # the key is sent again in the new session
    assert world.nodes[2].open(data, 0, address(1, 0), world.now) is None
    assert world.nodes[2].dropped.unknown_sender == 0


def test_a_sender_key_is_resent_until_acknowledged() -> None:
    """A sender key is resent after 0.25, 0.5, 1, 2, 2 s ... until it is acknowledged."""
    world = World()
    world.ping(only=1)
    world.deliver_all()
    world.filter = lambda packet: [] if packet.kind == SESSION and len(packet.data) != 37 else [packet]
    world.nodes[1]._own_keys.start_renewal(world.now)
    confirm_all_reachable(world)
    world.nodes[1]._send_pending_to_all(world.now)
    sent_before = len(world.seen)
    world.run(6.0, pings=False)
    times = len([p for p in world.seen[sent_before:] if p.sender == 1 and len(p.data) == 45 + 32])
    assert times == 6
    world.filter = lambda packet: [packet]
    world.run(3.0, pings=False)
    quiet = len(world.seen)
    world.run(10.0, pings=False)
    assert len(world.seen) == quiet
    assert world.ring_works(1, 2)


@pytest.mark.slow
def test_renewed_after_120_s_once_all_confirmed() -> None:
    """After 120 s, a new key is used as soon as every reachable member has acknowledged it, and no datagram is lost."""
    world = make_world(count=3)
    before = key_id(world, 1)
    for step in range(125):
        world.run(1.0)
        world.multicast(1, b"\x00%d" % step)
    world.deliver_all()
    assert key_id(world, 1) == (before & 0xFFFF0000) | ((before + 1) & 0xFFFF)
    for node in (2, 3):
        assert [p for _, ring, p in world.received[node] if ring] == [b"\x00%d" % step for step in range(125)]


def test_renewed_after_2_to_the_22_packets(monkeypatch: pytest.MonkeyPatch) -> None:
    """The packet that reaches the limit starts a renewal."""
    world = make_world()
    before = key_id(world, 1)
    world.nodes[1]._own_keys.current.counter = sender_keys.RENEW_PACKETS
    world.nodes[1].seal_ring(b"\x00", world.now)
    assert world.nodes[1].next_timeout() == world.now
    world.run(0.1)
    assert key_id(world, 1) != before
    assert world.ring_works(1, 2)


@pytest.mark.slow
def test_unconfirmed_key_waits_and_is_used_after_30_s() -> None:
    """A reachable member that does not confirm the new key delays the switch by at most 30 s."""
    world = make_world(count=3)
    before = key_id(world, 1)
    world.filter = lambda packet: [] if packet.receiver == 3 or packet.sender == 3 else [packet]
    world.run(149.0)
    assert key_id(world, 1) == before
    world.run(1.5)
    assert key_id(world, 1) != before
    assert world.ring_works(1, 2)


@pytest.mark.slow
def test_an_unreachable_member_delays_nothing() -> None:
    """The switch does not wait for unreachable members."""
    world = make_world(count=3)
    before = key_id(world, 1)
    world.filter = lambda packet: [] if packet.receiver == 3 or packet.sender == 3 else [packet]
    world.run(121.0)
    assert key_id(world, 1) == before
    world.nodes[1].set_required_peers(frozenset({2}), world.now)
    assert key_id(world, 1) != before


def test_the_previous_key_is_kept_for_a_while() -> None:
    """Datagrams sealed with the previous key can be opened for 10 s after the first one with the new key."""
    world = make_world()
    late, too_late = (world.nodes[1].seal_ring(b"\x00late", world.now) for _ in range(2))
    world.run(121.0)
    assert world.ring_works(1, 2)
    assert world.nodes[2].open(late, 0, address(1, 0), world.now) is not None
    world.run(11.0)
    assert world.nodes[2].open(too_late, 0, address(1, 0), world.now) is None
    assert len(world.nodes[2]._peer_keys) == 1


def test_a_delayed_message_does_not_install_an_outdated_key() -> None:
    """A delayed SENDER_KEY message cannot install an outdated key with an empty replay window (X1)."""
    world = World()
    held: list[Packet] = []

    def hold(packet: Packet) -> list[Packet]:
        has_sender_key = packet.sender == 1 and packet.kind == SESSION and len(packet.data) == 77
        if has_sender_key and not held:
            held.append(packet)  # the resent one arrives
            return []
        return [packet]

    world.filter = hold
    world.run(1.0)
    confirm_all_reachable(world)
    recorded = world.multicast(1, b"\x00recorded")
    world.run(121.0)
    assert world.ring_works(1, 2)
    world.run(11.0)
    dropped = world.nodes[2].dropped.replayed
    world.deliver(held[0])
    assert world.nodes[2].open(recorded, 0, address(1, 0), world.now) is None
    assert world.nodes[2].dropped.replayed == dropped + 1
    assert world.ring_works(1, 2)


def test_unknown_key_is_never_answered() -> None:
    """A datagram under an unknown key is counted and not answered; the sender resends its key anyway."""
    world = World()
    data = world.nodes[1].seal_ring(b"\x00", world.now)
    assert world.nodes[2].open(data, 0, address(1, 0), world.now) is None
    assert world.nodes[2].dropped.unknown_sender == 1
    assert world.nodes[2].poll_transmit(world.now) is None and world.nodes[2].poll_session() is None


def test_all_keys_are_replaced_after_a_clock_jump() -> None:
    """After a clock jump or on a cloned machine, the next datagram uses a new key and all sessions are replaced."""
    world = make_world(count=3)
    before, old = key_id(world, 1), world.nodes[2].seal_ring(b"\x00old", world.now)
    world.nodes[1].replace_all_keys(world.now)
    assert key_id(world, 1) != before
    assert world.nodes[1].seal_session(2, 0, b"\x01", world.now) is None
    assert world.nodes[1].open(old, 0, address(2, 0), world.now) is None
    world.run(1.0)
    assert all(world.ring_works(a, b) for a in (1, 2, 3) for b in (1, 2, 3) if a != b)
    assert world.connected(1, 3)


def test_a_handshake_handled_at_an_earlier_time_than_a_clock_jump_gets_the_new_key() -> None:
    """The new sender key is sent in every session after a clock jump, whatever time the session has."""
    world = make_world()
    for node in (1, 2):
        world.nodes[node].replace_all_keys(world.now + (0.001 if node == 1 else 0.0))
    world.run(0.5)
    assert world.ring_works(1, 2) and world.ring_works(2, 1)


def test_a_peer_without_a_sender_key_repeats_the_handshake() -> None:
    """If a session carries no sender key, its receiver starts the next handshake after a second, not after two minutes.

    Versions that read the clock twice for one input could hold back their key for the life of a session.
    """
    world = World()
    world.nodes[1]._own_keys.current.fresh_after = world.now + 0.5
    world.run(0.9)
    assert world.connected() and not world.ring_works(1, 2)
    world.run(0.5)
    assert world.ring_works(1, 2)


def test_a_new_sender_key_is_reported_once_to_both_nodes() -> None:
    """Each key is reported to its sender and its receiver, but not again when another session carries it."""
    world = make_world()
    assert world.exchanged == {1: [SenderKeyExchanged(2)] * 2, 2: [SenderKeyExchanged(1)] * 2}
    sessions = set(world.nodes[1]._session_table.sessions)
    world.run(6.0, pings=False)
    world.run(0.5)
    assert set(world.nodes[1]._session_table.sessions) != sessions
    assert len(world.exchanged[1]) == len(world.exchanged[2]) == 2


def test_two_clock_jumps_need_one_handshake_each() -> None:
    """After two clock jumps in quick succession, the second handshake starts without waiting (L3)."""
    world = make_world(count=3)
    for _ in range(3):
        world.nodes[1].replace_all_keys(world.now)
        world.run(0.15)
        assert all(world.ring_works(1, other) and world.ring_works(other, 1) for other in (2, 3))


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_are_fast(2, range(10)))
def test_renewal_under_loss_loses_no_member(seed: int) -> None:
    """With a third of all packets lost, every datagram that arrives after the first second can be opened."""
    rng = random.Random(seed)
    world = World(count=3, seed=seed)
    world.run(0.5)
    confirm_all_reachable(world)

    def lose(packet: Packet) -> list[Packet]:
        return [packet] if rng.random() > 0.33 else []

    world.filter = lose
    for _ in range(30):
        world.run(10.0)
        assert world.ring_works(1, 2) and world.ring_works(2, 3) and world.ring_works(3, 1)


def test_key_ids_belong_to_their_sender() -> None:
    """A member cannot send a key in another member's name, change one of its own keys, or fill the memory."""
    keys = PeerKeys()
    assert not keys.install(2, (3 << 16) | 1, bytes(32), 0, incarnation=7)
    assert keys.install(2, (2 << 16) | 1, bytes(32), 0, incarnation=7)
    assert keys.install(2, (2 << 16) | 1, bytes(32), 9, incarnation=7)
    assert not keys.install(2, (2 << 16) | 1, b"\x01" * 32, 0, incarnation=7)
    for number in (0x0000, 0x7000, 0xE000, 0x3000, 0xA000, 0xFFFF):  # ids that form a circle
        keys.install(2, (2 << 16) | number, bytes([number & 0xFF]) * 32, 0, incarnation=7)
    assert len(keys.keys_of(2)) == MAX_KEYS
    assert keys.install(2, (2 << 16) | 1, b"\x02" * 32, 0, incarnation=8)
    assert [key.incarnation for key in keys.keys_of(2)] == [8]


def test_oldest_key_goes_first() -> None:
    """When a fifth key arrives, the oldest is dropped, even if the key numbers have wrapped around."""
    keys = PeerKeys()
    for number in (0xFFFE, 0xFFFF, 0x0000, 0x0001, 0x0002):
        assert keys.install(2, (2 << 16) | number, bytes([number & 0xFF]) * 32, 0, incarnation=7)
    assert sorted(key.key_id & 0xFFFF for key in keys.keys_of(2)) == [0x0000, 0x0001, 0x0002, 0xFFFF]


def test_two_nodes_never_share_a_key_id() -> None:
    """Two nodes cannot have the same key id, as it contains the node id."""
    ids = {OwnKeys(node, lambda size: bytes(size), 0.0).current.key_id for node in range(1, 65)}
    assert len(ids) == 64
