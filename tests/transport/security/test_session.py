"""Tests pairwise sessions: setup, replacement, loss, replays and crossed handshakes."""

from __future__ import annotations

import itertools
import random

import pytest

from tests.transport.security.world import Packet, World, address, identity
from transport.security.handshake import (
    COOKIE,
    COOKIE_SIZE,
    HANDSHAKE_INIT,
    HANDSHAKE_RESPONSE,
    INIT_SIZE,
    RESPONSE_SIZE,
    SESSION,
)
from transport.security.key_exchange import SessionEstablished
from transport.security.keyring import Keyring
from transport.security.noise import public_key


def dropped(world: World, node: int) -> dict[str, int]:
    counters = world.nodes[node].dropped
    return {name: getattr(counters, name) for name in counters.__dataclass_fields__ if getattr(counters, name)}


@pytest.mark.parametrize("caller", [1, 2])
def test_two_messages_make_a_session_both_ways(caller: int) -> None:
    """After init, response and the initiator's first packet, both sides can seal and open."""
    world = World()
    world.ping(only=caller)
    world.deliver_all()
    assert [p.kind for p in world.seen[:3]] == [HANDSHAKE_INIT, HANDSHAKE_RESPONSE, SESSION]
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)
    assert all(world.has_session(n, 3 - n) for n in (1, 2))
    assert world.events == {1: [SessionEstablished(2, False)], 2: [SessionEstablished(1, False)]}
    assert dropped(world, 1) == dropped(world, 2) == {}


def test_answers_are_never_larger_than_what_they_answer() -> None:
    """No answer to an unauthenticated datagram is larger than that datagram."""
    world = World()
    world.ping(only=1)
    world.deliver_all()
    sizes = {p.kind: len(p.data) for p in world.seen}
    assert sizes[HANDSHAKE_INIT] == INIT_SIZE and sizes[HANDSHAKE_RESPONSE] == RESPONSE_SIZE
    assert INIT_SIZE >= RESPONSE_SIZE and INIT_SIZE >= COOKIE_SIZE


def test_crossed_handshakes() -> None:
    """If two nodes start a handshake at once, both use the session of the node with the lower id, and no other
    handshake follows."""
    world = World()
    world.ping()
    world.deliver_all()
    assert world.connected()
    world.run(3.0)
    assert sum(p.kind == HANDSHAKE_INIT for p in world.seen) == 2
    currents = [world.nodes[n]._session_table.pairs[3 - n].current for n in (1, 2)]
    assert [s is not None and s.initiator for s in currents] == [True, False]


@pytest.mark.parametrize("seed", range(40))
def test_any_order_and_loss_ends_in_one_session(seed: int) -> None:
    """Despite loss and reordering on three links, crossed handshakes end in one session within 3 s."""
    rng = random.Random(seed)
    held: list[Packet] = []

    def shuffle(packet: Packet) -> list[Packet]:
        if rng.random() < 0.33:
            return []
        held.append(packet)
        rng.shuffle(held)
        return [held.pop() for _ in range(rng.randrange(len(held) + 1))]

    world = World(links=3, seed=seed, filter=shuffle)
    world.run(2.0)
    world.filter = lambda packet: [packet]
    world.wire += held
    world.run(2.0)
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)
    before = sum(p.kind == HANDSHAKE_INIT for p in world.seen)
    world.run(6.0)
    assert world.connected()
    assert sum(p.kind == HANDSHAKE_INIT for p in world.seen) == before


@pytest.mark.parametrize("lost", list(itertools.product([HANDSHAKE_INIT, HANDSHAKE_RESPONSE, SESSION], [1, 2, 3])))
def test_each_message_may_be_lost(lost: tuple[int, int]) -> None:
    """If the first 1 to 3 messages of a kind are lost, the ping after that completes the session."""
    kind, count = lost
    missing = [count]

    def lose(packet: Packet) -> list[Packet]:
        if packet.kind == kind and missing[0]:
            missing[0] -= 1
            return []
        return [packet]

    world = World(filter=lose)
    world.run(3.0)
    assert missing == [0]
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)


def make_world(**options: int) -> World:
    world = World(**options)  # type: ignore[arg-type]  # counts only
    world.run(0.5)
    assert world.connected()
    return world


def test_replayed_init_changes_nothing() -> None:
    """A replayed init from the running process is counted and not answered."""
    world = make_world()
    init = next(p for p in world.seen if p.kind == HANDSHAKE_INIT and p.sender == 1)
    before = repr(world.nodes[2]), list(world.events[2])
    for _ in range(10):
        world.deliver(init)
    assert world.nodes[2].poll_transmit(world.now) is None
    assert (repr(world.nodes[2]), world.events[2]) == before
    assert world.nodes[2].dropped.replayed == 10
    assert world.connected()


def test_inits_on_other_links_become_replays() -> None:
    """The inits sent on the other links count as replays once one of them has led to a session."""
    world = World(links=3)
    world.ping(only=1)
    world.deliver_all()
    calls = [packet for packet in world.seen if packet.kind == HANDSHAKE_INIT]
    assert len(calls) == 3 and world.connected()
    before = dropped(world, 2).get("replayed", 0)
    for packet in calls:
        world.deliver(packet)
    assert dropped(world, 2)["replayed"] == before + 3
    assert world.nodes[2].poll_transmit(world.now) is None


def test_replayed_init_of_an_old_process_never_replaces_a_session() -> None:
    """A replayed init from an old process may be answered, but never replaces a session."""
    world = make_world()
    old = [p for p in world.seen if p.kind == HANDSHAKE_INIT and p.sender == 1]
    world.start(1)
    world.run(0.5)
    world.start(2)  # node 2 loses its record of the old process: the hardest case
    world.run(0.5)
    assert world.connected()
    for _ in range(50):
        world.deliver(old[0])
        world.deliver_all()
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)
    assert SessionEstablished(1, True) not in world.events[2][-1:]


def test_replayed_response_is_dropped() -> None:
    """A response is valid only for the init it answers."""
    world = make_world()
    response = next(p for p in world.seen if p.kind == HANDSHAKE_RESPONSE)
    before = world.nodes[response.receiver].dropped.unknown_sender
    world.deliver(response)
    assert world.nodes[response.receiver].dropped.unknown_sender == before + 1
    assert world.connected()


def test_a_forged_response_does_not_disturb_the_handshake() -> None:
    """A forged response without a valid mac1 does not disturb the handshake."""
    world = World()
    world.ping(only=1)
    world._collect()
    world.deliver(world.wire.pop())
    world._collect()
    true = world.wire.pop()
    for position in range(12, len(true.data)):
        forged = bytearray(true.data)
        forged[position] ^= 0x20
        world.deliver(Packet(2, 1, 0, true.source, bytes(forged)))
    assert world.nodes[1].dropped.not_authentic == len(true.data) - 12
    world.deliver(true)
    world.deliver_all()
    assert world.connected()


def test_a_wrong_cluster_key_is_not_answered() -> None:
    """An init from another cluster with the same generation number is not answered."""
    world = World()
    world.start(2, Keyring(1, b"the key of quite another cluster"))
    world.run(1.0)
    assert not world.has_session(1, 2)
    assert {p.kind for p in world.seen} == {HANDSHAKE_INIT}
    assert set(dropped(world, 1)) == {"not_authentic"}


def test_a_wrong_identity_is_not_answered() -> None:
    """A node with the cluster key but the wrong identity gets no answer."""
    world = World(count=3)
    del world.nodes[2]
    impostor = World(count=3).start(3)
    impostor.me = impostor._session_table.me = 2
    data = impostor.poll_handshake(1, 0, world.now)
    assert data is not None and data[2:4] == b"\x00\x02"
    world.deliver(Packet(2, 1, 0, address(2, 0), data))
    assert world.nodes[1].dropped.not_authentic == 1
    assert world.nodes[1].poll_transmit(world.now) is None


def test_init_meant_for_another_node_is_refused() -> None:
    """An init for node 2 that is forwarded to node 3 is refused."""
    world = World(count=3)
    data = world.nodes[1].poll_handshake(2, 0, world.now)
    assert data is not None
    world.deliver(Packet(1, 3, 0, address(1, 0), data))
    assert world.nodes[3].dropped.not_authentic == 1


def test_reflected_packets_are_refused() -> None:
    """A node refuses its own datagrams when they are sent back to it."""
    world = make_world()
    ring = world.nodes[1].seal_ring(b"\x00", world.now)
    session = world.nodes[1].seal_session(2, 0, b"\x01", world.now)
    assert session is not None
    own = [p.data for p in world.seen if p.sender == 1] + [ring, session]
    before = len(world.received[1])
    for data in own:
        world.deliver(Packet(2, 1, 0, address(2, 0), data))
    assert len(world.received[1]) == before
    assert sum(dropped(world, 1).values()) >= len(own)
    assert world.connected()


def test_packet_moved_to_another_link_is_refused() -> None:
    """A session datagram copied to another link is refused, even if its link number is changed."""
    world = make_world(links=2)
    data = world.nodes[1].seal_session(2, 0, b"\x01ping", world.now)
    assert data is not None
    relabeled = data[:2] + b"\x01" + data[3:]
    before = world.nodes[2].dropped.not_authentic
    assert world.nodes[2].open(data, 1, address(1, 1), world.now) is None
    assert world.nodes[2].open(relabeled, 1, address(1, 1), world.now) is None
    assert world.nodes[2].dropped.not_authentic == before + 2
    opened = world.nodes[2].open(data, 0, address(1, 0), world.now)
    assert opened is not None and (opened.sender, opened.ring, opened.payload) == (1, False, b"\x01ping")


def test_session_packet_seen_twice_is_replayed() -> None:
    """A session datagram is accepted once (RFC 6479)."""
    world = make_world()
    data = world.nodes[1].seal_session(2, 0, b"\x01", world.now)
    assert data is not None
    assert world.nodes[2].open(data, 0, address(1, 0), world.now) is not None
    assert world.nodes[2].open(data, 0, address(1, 0), world.now) is None
    assert world.nodes[2].dropped.replayed == 1


def test_any_changed_byte_is_refused() -> None:
    """A session datagram with any byte changed is refused."""
    world = make_world()
    data = world.nodes[1].seal_session(2, 0, b"\x01payload", world.now)
    assert data is not None
    for position in range(len(data)):
        changed = bytearray(data)
        changed[position] ^= 1
        assert world.nodes[2].open(bytes(changed), 0, address(1, 0), world.now) is None
    assert world.nodes[2].open(data, 0, address(1, 0), world.now) is not None


def test_restarted_peer_is_a_new_process() -> None:
    """The session of a restarted peer replaces the old ones at once, and both sides report it."""
    world = make_world()
    old_ring = world.nodes[1].seal_ring(b"\x00old", world.now)
    world.start(1)
    world.run(0.3)
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)
    assert world.events[2][-1] == SessionEstablished(1, True)
    assert world.nodes[2].open(old_ring, 0, address(1, 0), world.now) is None
    assert world.nodes[2].dropped.unknown_sender >= 1


def test_the_old_session_works_until_the_new_one_is_confirmed() -> None:
    """A lost response or a lost first packet does not interrupt the session in use."""
    world = make_world()
    world.now += 121.0
    gone = [0]

    def lose(packet: Packet) -> list[Packet]:
        if packet.kind == HANDSHAKE_RESPONSE:
            gone[0] += 1
            return []
        return [packet]

    world.filter = lose
    for _ in range(20):
        world.run(0.1)
        assert world.connected()
    assert gone[0] >= 4
    world.filter = lambda packet: [packet]
    world.run(1.0)
    assert world.connected()


def test_sessions_are_replaced_after_120_s() -> None:
    """A session is replaced after 120 s, and the pair always has one."""
    world = make_world()
    first = sum(p.kind == HANDSHAKE_INIT for p in world.seen)
    for _ in range(13):
        world.run(10.0)
        assert world.connected()
    assert sum(p.kind == HANDSHAKE_INIT for p in world.seen) in (first + 1, first + 2)
    assert world.events == {1: [SessionEstablished(2, False)], 2: [SessionEstablished(1, False)]}


def test_a_session_lost_by_the_peer_is_replaced() -> None:
    """If the peer has lost its session, another handshake starts after a few seconds of silence."""
    world = make_world()
    session = world.nodes[2]._session_table.pairs[1].current
    assert session is not None
    world.nodes[2]._session_table.end_all(session.pair)
    world.filter = lambda packet: [] if packet.sender == 2 and packet.kind == HANDSHAKE_INIT else [packet]
    world.run(6.0)
    assert world.connected()


def test_session_ends_after_180_s_without_contact() -> None:
    """A session expires after 180 s, even if no other session has replaced it."""
    world = make_world()
    world.filter = lambda packet: []
    world.run(181.0, pings=False)
    assert world.nodes[1].seal_session(2, 0, b"\x01", world.now) is None
    assert not world.nodes[1]._session_table.sessions and not world.nodes[1]._session_table.initiations


def test_one_dead_link_does_not_starve_the_handshake() -> None:
    """With only one working link, the session is established within a second."""
    world = World(links=8)
    world.filter = lambda packet: [packet] if packet.link == 6 else []
    world.run(1.0)
    assert world.has_session(1, 2)


def test_pending_sessions_are_bounded() -> None:
    """A peer that sends inits but never confirms a session can have only eight pending sessions."""
    world = World()
    world.filter = lambda packet: [packet] if packet.kind == HANDSHAKE_INIT else []
    world.run(20.0)
    for node in (1, 2):
        peering = world.nodes[node]._session_table
        assert len(peering.initiations) <= 8 and len(peering.sessions) <= 8
        assert sum(p.kind == HANDSHAKE_INIT and p.sender == node for p in world.seen) <= 51
    assert COOKIE not in {p.kind for p in world.seen}


def test_no_secret_is_shown() -> None:
    """No repr shows key bytes."""
    world = make_world()
    security = world.nodes[1]
    peering = security._session_table
    shown = "".join(
        map(repr, [security, peering.pairs[2], peering.pairs[2].current, security._own_keys.current, security._keyring])
    ) + "".join(world.logs[1].lines)
    assert "\\x" not in shown
    for secret in (identity(1), security._own_keys.current.key, security._keyring.current.psk):
        assert secret.hex() not in shown and repr(secret)[2:-1] not in shown


def test_unlisted_node_is_unknown() -> None:
    """A node that has the cluster key but is not listed counts as an unknown sender."""
    world = World(count=3)
    stranger = world.start(3)
    world.nodes[1].reconfigure({2: public_key(identity(2))}, world.now)
    data = stranger.poll_handshake(1, 0, world.now)
    assert data is not None
    world.deliver(Packet(3, 1, 0, address(3, 0), data))
    assert world.nodes[1].dropped.unknown_sender == 1


@pytest.mark.full
def test_late_responses_to_a_renewal_are_duplicates() -> None:
    """Late responses to a renewal on several links count as duplicates, not as unknown senders."""
    world = World(count=3, links=3)
    world.run(400.0)
    for security in world.nodes.values():
        assert security.dropped.unknown_sender == 0
        assert security.dropped.duplicates > 0
