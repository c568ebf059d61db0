"""Tests cluster keys: rotations, a node that was offline, and a removed node."""

from __future__ import annotations

import pytest

from tests.transport.security.world import SECRET, Packet, World, address, identity
from transport.errors import BadArgument, Refused
from transport.security.handshake import HANDSHAKE_INIT, RING
from transport.security.key_exchange import ClusterKeyReceived, RemovalNotice, SessionEstablished
from transport.security.keyring import Keyring
from transport.security.noise import public_key
from transport.security.sender_keys import SenderKey
from transport.security.session import Rejection
from transport.security.session_table import IDENTITY_EVERY, INIT_INTERVAL

NEXT = b"the next cluster key, longer than 1024 bytes " * 60


def make_world(count: int = 3, **options: int) -> World:
    world = World(count=count, **options)  # type: ignore[arg-type]  # counts only
    world.run(0.5)
    for node, security in world.nodes.items():
        security.set_required_peers(frozenset(world.nodes) - {node}, world.now)
    return world


def generations(world: World, node: int) -> list[int]:
    pairs = world.nodes[node]._session_table.pairs.values()
    return [pair.current.generation for pair in pairs if pair.current is not None]


def listed(*nodes: int) -> dict[int, bytes]:
    return {node: public_key(identity(node)) for node in nodes}


@pytest.mark.slow
def test_rotation_without_a_gap() -> None:
    """The ring and every session work at each step of a rotation."""
    world = make_world()
    world.nodes[1].add_cluster_key(2, NEXT, world.now)
    assert world.nodes[1].holders(2) == frozenset()
    world.run(0.2)
    assert world.nodes[1].holders(2) == {2, 3}
    for node in (2, 3):
        learned = [e for e in world.events[node] if isinstance(e, ClusterKeyReceived)]
        assert learned == [ClusterKeyReceived(1, 2, False, NEXT)]
        assert generations(world, node) == [1, 1]
    for node in (2, 1, 3):
        if world.nodes[node]._keyring.current.generation != 2:
            world.nodes[node].use_cluster_key(2, world.now)
        world.run(1.0)
        assert world.connected(1, 2) and world.connected(2, 3) and world.ring_works(1, 3)
    assert generations(world, 1) == generations(world, 2) == generations(world, 3) == [2, 2]
    for node in (1, 2, 3):
        world.nodes[node]._keyring.drop(1)
    world.run(200.0)
    assert world.connected(1, 2) and world.connected(2, 3) and world.ring_works(1, 3)
    assert generations(world, 1) == [2, 2]


@pytest.mark.parametrize("first", [1, 3])
def test_an_absent_node_fetches_the_new_key(first: int) -> None:
    """A node with only the retired key gets the new one in a restricted session, then establishes a normal one."""
    world = make_world()
    away = world.nodes.pop(3)
    for node in (1, 2):
        world.nodes[node].add_cluster_key(2, NEXT, world.now)
        world.nodes[node].use_cluster_key(2, world.now)
        world.nodes[node]._keyring.drop(1)
    world.run(200.0)
    del away
    world.start(3)
    ring = world.nodes[3]
    world.received[1].clear()
    world.ping(only=first)
    world.deliver_all()
    assert not any(sender == 3 for sender, _, _ in world.received[1])
    world.run(1.0)
    assert ring._keyring.current.generation == 2 and ring._keyring.current.secret == NEXT
    assert world.connected(1, 3) and world.connected(2, 3) and world.ring_works(3, 1) and world.ring_works(1, 3)
    assert [e.in_use for e in world.events[3] if isinstance(e, ClusterKeyReceived)] == [True]
    assert [e for e in world.events[1] if isinstance(e, SessionEstablished) and e.peer == 3][-1].restarted


@pytest.mark.parametrize("first", [1, 2])
def test_a_node_that_missed_the_end_of_a_rotation_uses_the_new_key(first: int) -> None:
    """A node that restarted with the new key on disk, but not yet in use, follows the others."""
    world = World(count=2)
    in_use, loaded = Keyring(1, SECRET), Keyring(1, SECRET)
    for ring in (in_use, loaded):
        ring.add(2, NEXT)
    in_use.use(2)
    world.start(1, in_use)
    world.start(2, loaded)
    for _ in range(20):
        world.ping(only=first)
        world.deliver_all()
        world.now += 0.1
    assert world.nodes[2]._keyring.current.generation == 2
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)


@pytest.mark.parametrize("outage", [5.0, 5.7, 6.4, 7.1, 7.8])
def test_a_node_that_missed_a_whole_rotation_reconnects_soon(outage: float) -> None:
    """A running node missed a rotation in a short outage. Its new sessions use the retired key, and replace old ones.

    The old sessions were made with the same key before it retired. The node has dropped them, so it cannot get the new
    key through them.
    """
    world = make_world(2)
    world.filter = lambda packet: []
    world.nodes[1].add_cluster_key(2, NEXT, world.now)
    world.nodes[1].use_cluster_key(2, world.now)
    world.nodes[1]._keyring.drop(1)
    world.run(outage)
    world.filter = lambda packet: [packet]
    world.run(5.0)
    assert world.nodes[2]._keyring.current.generation == 2
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)


def test_a_retired_key_only_gives_access_to_the_new_one() -> None:
    """A listed node with only a retired key can neither ping nor send on the ring."""
    world = World(count=2)
    ring = Keyring(2, NEXT)
    ring.retire(1, SECRET)
    world.start(1, ring)
    world.filter = lambda packet: [] if len(packet.data) > 500 else [packet]  # the key itself is lost
    world.run(2.0)
    assert world.nodes[1].seal_session(2, 0, b"\x01ping", world.now) is None
    assert world.nodes[1].dropped.refused > 0
    assert not world.received[1] and not world.ring_works(2, 1)


def test_handshake_whose_key_retired_is_followed_by_another() -> None:
    """If a handshake's key is retired before the response arrives, another handshake follows."""
    world = World()
    retired = Keyring(2, NEXT)
    retired.retire(1, SECRET)
    world.start(1, retired)
    held: list[Packet] = []
    world.filter = lambda packet: [] if packet.sender == 1 and held.append(packet) is None else [packet]
    world.ping(only=2)
    world.deliver_all()
    world.nodes[2].add_cluster_key(2, NEXT, world.now)  # as if a third node had sent it
    world.nodes[2].use_cluster_key(2, world.now)
    world.nodes[2]._keyring.drop(1)
    world.filter = lambda packet: [packet]
    assert held
    for packet in held:
        world.deliver(packet)
    world.deliver_all()
    assert generations(world, 1) == generations(world, 2) == [1]
    world.run(2.0)
    assert generations(world, 1) == generations(world, 2) == [2]
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)


@pytest.mark.parametrize("first", [1, 2])
def test_a_listed_node_gets_the_key_however_long_it_was_away(first: int) -> None:
    """Two listed nodes without a common cluster key exchange the newer one, whichever of them starts."""
    world = World(count=2)
    world.start(1, Keyring(99, NEXT))
    for _ in range(20):
        world.ping(only=first)
        world.deliver_all()
        world.now += 0.1
    assert world.nodes[2]._keyring.current.secret == NEXT
    world.run(0.5)
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)


def test_crossed_handshakes_without_a_cluster_key_are_followed_by_another() -> None:
    """After a long partition, both nodes try handshakes without the cluster key, and these may cross.

    Each node may then regard the other one's session as the current one. The next handshake still follows soon.
    """
    world = World(count=2)
    world.filter = lambda packet: []
    for _ in range(IDENTITY_EVERY - 1):
        world.ping()
        world.now += INIT_INTERVAL + 0.01
    held: list[Packet] = []
    world.filter = lambda packet: held.append(packet) or []  # type: ignore[func-returns-value]

    def exchange(*packets: Packet) -> list[Packet]:
        """Deliver packets and return those that they cause."""
        held.clear()
        for packet in packets:
            world.deliver(packet)
        world.now += 0.001
        world.deliver_all()
        return list(held)

    world.ping(only=2)
    (crossing,) = held
    held.clear()
    world.now += 0.001
    world.ping(only=1)
    confirmation = exchange(*exchange(*held))
    other_confirmation = exchange(*exchange(crossing))
    exchange(*confirmation)
    exchange(*other_confirmation)
    world.filter = lambda packet: [packet]
    sessions = [security._session_table.pairs[3 - node].current for node, security in world.nodes.items()]
    assert [session is not None and session.initiator for session in sessions] == [False, False]
    world.run(2.0)
    assert world.connected() and world.ring_works(1, 2) and world.ring_works(2, 1)


def test_members_with_quorum_keep_their_key() -> None:
    """A listed node whose key is foreign cannot replace the key of a cluster with quorum, however new it is (X2)."""
    world = make_world()
    for node in (1, 2):
        world.nodes[node].is_quorate = True
    world.nodes.pop(3)
    world.run(200.0)
    world.start(3, Keyring(99, NEXT))
    world.run(10.0)
    assert world.connected(1, 2) and not world.connected(1, 3)
    assert [world.nodes[node].current_key.generation for node in (1, 2)] == [1, 1]
    assert world.nodes[1].rejection(3, world.now) == world.nodes[3].rejection(1, world.now) == Rejection.CLUSTER_KEY


def test_without_a_common_cluster_key_only_the_key_is_sent() -> None:
    """An identity alone gives access to the cluster key, and to nothing else."""
    world = World(count=2)
    world.start(1, Keyring(99, NEXT))
    world.filter = lambda packet: [] if len(packet.data) > 500 else [packet]  # the key itself is lost
    world.run(5.0)
    assert world.nodes[1].seal_session(2, 0, b"\x01ping", world.now) is None
    assert not world.received[1] and not world.ring_works(2, 1)


def test_an_init_from_a_stranger_is_not_answered() -> None:
    """Without a common cluster key, an init of a node with another identity than the listed one is not answered."""
    world = World(count=2)
    world.start(1, Keyring(99, NEXT))
    world.nodes[1].reconfigure({2: public_key(identity(9))}, world.now)
    world.run(5.0)
    assert not world.has_session(1, 2) and world.nodes[1].dropped.not_authentic > 0
    assert {p.kind for p in world.seen} == {HANDSHAKE_INIT}


@pytest.mark.parametrize(
    ("secret", "listed_as", "reason"), [(NEXT, 2, Rejection.CLUSTER_KEY), (SECRET, 9, Rejection.IDENTITY)]
)
def test_the_reason_for_a_failed_handshake_is_known(secret: bytes, listed_as: int, reason: Rejection) -> None:
    """Both nodes know why they cannot connect: different keys of one generation, or an identity that is not listed."""
    world = World(count=2)
    world.start(1, Keyring(1, secret))
    world.nodes[1].reconfigure({2: public_key(identity(listed_as))}, world.now)
    world.run(3.0)
    for _ in range(8):
        world.run(0.4)
        assert world.nodes[1].rejection(2, world.now) == world.nodes[2].rejection(1, world.now) == reason
    del world.nodes[2]
    world.run(6.0)
    assert world.nodes[1].rejection(2, world.now) is None


def test_a_removed_node_is_notified_however_long_it_was_away() -> None:
    """A removed node that knows none of the current cluster keys still gets the removal notice, but no key."""
    world = World(count=2)
    world.start(1, Keyring(99, NEXT))
    world.nodes[1].remove(2, 1_700_000_000, "root on alpha", world.now)
    world.run(5.0)
    assert [e.by for e in world.events[2] if isinstance(e, RemovalNotice)] == ["root on alpha"]
    assert world.nodes[2]._keyring.current.secret == SECRET


def test_the_cluster_key_is_never_shown() -> None:
    """The cluster key is sent only in sessions and appears in no log line and no repr."""
    world = make_world()
    world.nodes[1].add_cluster_key(2, NEXT, world.now)
    world.run(0.5)
    assert not any(p.kind == RING for p in world.seen)
    assert not any(NEXT[:32] in p.data for p in world.seen)
    shown = repr(world.events) + "".join(line for log in world.logs.values() for line in log.lines)
    assert NEXT[:16].decode() not in shown and "generation 2" in shown


def test_lost_pieces_and_acks_are_repeated() -> None:
    """A cluster key that takes three datagrams is resent until it is acknowledged, even if most datagrams are lost."""
    world = make_world(count=2)
    count = [0]

    def lose(packet: Packet) -> list[Packet]:
        count[0] += 1
        return [packet] if count[0] % 4 == 0 else []

    world.filter = lose
    world.nodes[1].add_cluster_key(2, NEXT, world.now)
    world.run(60.0, pings=False)
    assert world.nodes[2]._keyring.is_live(2)
    world.filter = lambda packet: [packet]
    world.run(3.0, pings=False)
    assert world.nodes[1].holders(2) == {2}


def test_what_a_rotation_refuses() -> None:
    """Steps that the keyring refuses raise Refused and change nothing."""
    world = make_world(count=2)
    with pytest.raises(Refused):
        world.nodes[1].use_cluster_key(2, world.now)
    with pytest.raises(Refused):
        world.nodes[1]._keyring.drop(1)
    assert world.connected()


def test_removed_node_is_locked_out_at_once() -> None:
    """Datagrams from a removed node are dropped at once, and its handshakes create no session (X2)."""
    world = make_world()
    ring, session = world.nodes[3].seal_ring(b"\x00", world.now), world.nodes[3].seal_session(1, 0, b"\x01", world.now)
    assert session is not None
    world.nodes[1].remove(3, 1_700_000_000, "root on alpha", world.now)
    for data in (ring, session):
        assert world.nodes[1].open(data, 0, address(3, 0), world.now) is None
    world.received[1].clear()
    world.run(10.0)
    assert not world.has_session(1, 3)
    assert not any(sender == 3 for sender, _, _ in world.received[1])
    assert not world.ring_works(3, 1)


def test_removed_node_cannot_open_new_datagrams() -> None:
    """Within the removal limit, the remaining nodes switch to sender keys that the removed node never had."""
    world = make_world()
    for node in (1, 2):
        world.nodes[node].remove(3, 1_700_000_000, "root", world.now)
        world.nodes[node].set_required_peers(frozenset({3 - node}), world.now)
    assert world.ring_works(1, 3)  # not confirmed by node 2 yet
    before = len(world.seen)
    world.run(1.0)
    assert any(p.kind == HANDSHAKE_INIT and {p.sender, p.receiver} == {1, 2} for p in world.seen[before:])
    for node in (1, 2):
        assert not world.ring_works(node, 3)
        assert world.ring_works(node, 3 - node)
    assert world.connected(1, 2)


def test_removed_node_cannot_send_for_others() -> None:
    """A removed node cannot send in the name of others once they use new sender keys (X2)."""
    world = make_world()
    known = world.nodes[3]._exchange.peer_keys.keys_of(1)[0]
    forged = SenderKey(known.key_id, known.key, fresh_after=0.0)
    forged.counter = 1 << 20
    for node in (1, 2):
        world.nodes[node].remove(3, 1_700_000_000, "root", world.now)
        world.nodes[node].set_required_peers(frozenset({3 - node}), world.now)
    world.run(1.0)
    assert world.ring_works(1, 2) and world.ring_works(2, 1)
    assert world.nodes[2].open(forged.seal(b"\x00as node 1"), 0, address(1, 0), world.now) is None
    assert world.ring_works(1, 2)


def test_removed_node_gets_one_notice() -> None:
    """A removed node is notified in a restricted session, and the notice deletes nothing on that node."""
    world = make_world()
    for node in (1, 2):
        world.nodes[node].remove(3, 1_700_000_000, "root on alpha" + "é" * 60, world.now)
    world.run(30.0)
    notices = [e for e in world.events[3] if isinstance(e, RemovalNotice)]
    assert 2 <= len(notices) <= 8
    assert {e.sender for e in notices} == {1, 2} and notices[0].date == 1_700_000_000
    assert notices[0].by.startswith("root on alphaé") and len(notices[0].by.encode()) <= 64
    assert set(world.nodes[3]._session_table.pairs) == {1, 2}
    assert len(world.nodes[1]._session_table.removed_pairs[3].sessions()) <= 10


def test_removed_by_configuration_alone() -> None:
    """A node missing from a new nodelist is locked out without a notice, and can return when it is listed again."""
    world = make_world()
    world.nodes[1].reconfigure(listed(2), world.now)
    assert world.nodes[1].seal_session(3, 0, b"\x01", world.now) is None
    world.run(2.0)
    assert not [e for e in world.events[3] if isinstance(e, RemovalNotice)]
    world.nodes[1].remove(2, 1, "root", world.now)
    world.nodes[1].reconfigure(listed(1, 2, 3), world.now)
    world.run(8.0)
    assert world.connected(1, 3) and world.connected(1, 2) and not world.nodes[1]._session_table.removed_pairs


def test_a_changed_identity_ends_old_sessions() -> None:
    """A new public key for a listed node ends the sessions that used the old key."""
    world = make_world(count=2)
    world.nodes[1].reconfigure({2: public_key(identity(9))}, world.now)
    assert not world.has_session(1, 2)
    world.run(1.0)
    assert not world.has_session(1, 2)


@pytest.mark.parametrize("key", [b"", bytes(32), bytes(31), b"\x01" + bytes(31)])
def test_a_nodelist_with_an_invalid_key_changes_nothing(key: bytes) -> None:
    """A nodelist with an invalid key changes nothing."""
    world = make_world(count=2)
    with pytest.raises(BadArgument):
        world.nodes[1].reconfigure({2: public_key(identity(2)), 3: key}, world.now)
    assert world.connected()


def test_tombstones_are_bounded() -> None:
    """The last 64 removed nodes are stored, and a listed node cannot get a tombstone."""
    world = World(count=2)
    for node in range(100, 200):
        world.nodes[1].add_tombstone(node, public_key(identity(node)), 1, "root")
    assert sorted(world.nodes[1]._session_table.removed_pairs) == list(range(136, 200))
    with pytest.raises(BadArgument):
        world.nodes[1].add_tombstone(2, public_key(identity(2)), 1, "root")
