"""Tests frames that are sealed in one call and sent in several datagrams.

See docs/internals/security-protocol.md, "TRAIN".
"""

from __future__ import annotations

import random
from dataclasses import asdict

import pytest

from tests.transport.security.world import World, address
from transport.link.trains import cut_train
from transport.security.sealed_trains import HEAD, MAX_BYTES, MAX_INCOMPLETE, TrainJoiner, piece_size

PAYLOAD = 1472
FRAME = random.Random(1).randbytes(5000)


@pytest.fixture
def world() -> World:
    made = World()
    made.run(1.0)
    return made


def seal(world: World, frame: bytes = FRAME) -> list[bytes]:
    size = piece_size(len(frame), PAYLOAD)
    return cut_train(world.nodes[1].seal_train(frame, size, world.now), HEAD + size)


def opened(world: World, datagrams: list[bytes]) -> list[bytes]:
    """Return the frames that node 2 gets from these datagrams."""
    results = [world.nodes[2].open(data, 0, address(1, 0), world.now) for data in datagrams]
    return [result.payload for result in results if result is not None]


def join(datagrams: list[bytes]) -> bytes | None:
    """Join datagrams that the kernel has delivered together."""
    buffer, data = bytearray(b"\xff" * 65536), b"".join(datagrams)
    buffer[: len(data)] = data
    return TrainJoiner(buffer).join(len(data), len(datagrams[0]))


def test_frames_of_every_size_arrive(world: World) -> None:
    """All datagrams fit the path and form a train, even if little is left for the last one."""
    for size in (*range(1440, 1460), *range(2870, 2900), 60_000):
        frame = bytes([size % 251]) * size
        train = seal(world, frame)
        assert len({len(data) for data in train[:-1]}) == 1 and 32 <= len(train[-1]) <= len(train[0]) <= PAYLOAD
        assert opened(world, train) == [frame]


def test_a_frame_that_needs_too_many_pieces_is_not_a_train() -> None:
    """The count must fit into a byte, and the frame into the receiver's limit."""
    assert piece_size(200_000, 600) == piece_size(MAX_BYTES, 9000) == 0


def test_pieces_may_be_reordered_repeated_and_interleaved(world: World) -> None:
    """Each frame is returned once, as with two active links."""
    datagrams = 2 * [*seal(world), *seal(world, FRAME[::-1])]
    random.Random(2).shuffle(datagrams)
    assert sorted(opened(world, datagrams)) == sorted([FRAME, FRAME[::-1]])


def test_a_replayed_train_is_dropped(world: World) -> None:
    """A train counts once, in pieces or joined."""
    train = seal(world)
    assert opened(world, [*train, *train, join(train) or b""]) == [FRAME]
    assert world.nodes[2].dropped.duplicates == len(train) + 1


@pytest.mark.parametrize("joined", [False, True])
def test_no_changed_byte_is_accepted(world: World, joined: bool) -> None:
    """Every byte is authenticated, even if it is changed in all datagrams alike."""
    for place in (*range(HEAD + 2), -1):
        train = [join(seal(world)) or b""] if joined else seal(world)
        changed = [bytearray(data) for data in train]
        for data in changed:
            data[place] ^= 1
        assert opened(world, [bytes(data) for data in changed]) == [], place


def test_forged_pieces_cannot_spoil_a_train_in_advance(world: World) -> None:
    """An attacker who predicts the counter still lacks the mark."""
    train = seal(world)
    forged = [data[:16] + bytes(7) + data[HEAD - 1 : HEAD] + bytes(len(data) - HEAD) for data in train]
    assert opened(world, [*forged[1:], *train]) == [FRAME]


def test_a_spoiled_train_does_not_use_up_its_counter(world: World) -> None:
    """The copy from another link is still accepted."""
    train = seal(world)
    spoiled = [train[0][:-1] + bytes([train[0][-1] ^ 1]), *train[1:]]
    assert opened(world, [*spoiled, *train]) == [FRAME]
    assert world.nodes[2].dropped.not_authentic == 1


def test_forged_pieces_take_bounded_memory(world: World) -> None:
    """Only a few incomplete trains are kept, each of limited size."""
    head, draw = seal(world)[0], random.Random(3)
    (key,) = world.nodes[2]._peer_keys.values()
    for number in range(300):
        name = head[:3] + b"\xff" + head[4:16] + bytes([draw.randrange(6)]) * 7
        assert opened(world, [name + bytes([number % 255]) + bytes(60_000)]) == []
        trains = key.trains._trains
        assert len(trains) <= MAX_INCOMPLETE and all(train.size < MAX_BYTES for train in trains)
    assert asdict(world.nodes[2].dropped)["malformed"] > 0


def test_a_whole_train_is_joined(world: World) -> None:
    """The joined datagram contains the same frame."""
    assert opened(world, [join(seal(world)) or b""]) == [FRAME]


def test_anything_but_one_whole_train_is_not_joined(world: World) -> None:
    """Such datagrams are handled one by one."""
    frame = bytes(4 * (PAYLOAD - HEAD) - 16)
    first, second = seal(world, frame), seal(world, frame)
    singles = [world.nodes[1].seal_ring(bytes(100), world.now) for _ in range(4)]
    swapped = [first[0], first[2], first[1], first[3]]
    for datagrams in (first[:3], first[1:], first + second, first[:2] + second[2:], swapped, singles):
        assert join(datagrams) is None
