"""Measures how fast a bare packet passes through all nodes of a place. No message between them can be faster."""

from __future__ import annotations

import shutil
import subprocess
import time
from array import array
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from bench import place as places
from bench.contest import Figures
from bench.peers.compiled import build
from bench.peers.processes import kill_all
from bench.place import Place, Trouble
from clusterd.host.realtime import RR_PRIORITY
from tests.harness.processes import DIE_WITH_US, uninterrupted

_COUNT, _WARM_UP = 10_000, 500
_SELDOM, _SELDOM_COUNT = 20_000_000, 200  # nanoseconds between packets that find all processors asleep


def record_floors(found: Figures, directory: Path) -> None:
    """Record the floors: a plain round trip, and a 64-byte token that passes around three nodes. Raises Trouble."""
    with places.make(3) as place:
        there, *_ = round_trips(place, directory, place.ids[:2]).values()
        back, _, last = round_trips(place, directory, place.ids).values()
        with paced_token(place, directory, _SELDOM_COUNT, _SELDOM) as seldom:
            time.sleep(_SELDOM_COUNT * _SELDOM / 1e9)
    found.times("bare token round three nodes, one every 20 ms", "floor", "in the last of three", 1, seldom)
    found.times("UDP round trip, 64 B, between two nodes", "floor", "", 1, there)
    found.times("bare token round three nodes, 64 B", "floor", "in the last of three", 1, last)
    found.times("bare token round three nodes, 64 B", "floor", "back in the sender", 1, back)


def round_trips(place: Place, directory: Path, nodes: list[int]) -> dict[int, list[int]]:
    """Return the times, in nanoseconds, that a packet takes from the first node to each of `nodes`.

    For the first node, this is the time until the packet returns; with two nodes, it is a plain round trip. Sends 64
    bytes over UDP on link 0, one packet at a time. Raises Trouble.
    """
    with _circling(place, directory, nodes, _WARM_UP + _COUNT, RR_PRIORITY, 0) as results:
        return {node: took[_WARM_UP:] for node, took in results().items()}


@contextmanager
def paced_token(place: Place, directory: Path, count: int, interval: int) -> Iterator[list[int]]:
    """Send a packet through all nodes every `interval` nanoseconds during the block. Raises Trouble.

    Its processes have a higher priority than the daemons, so only the kernel and the hypervisor can delay it. After the
    block, the yielded list has the nanoseconds from the planned time of each packet to its arrival at the last node.
    """
    took: list[int] = []
    with _circling(place, directory, place.ids, count, RR_PRIORITY + 1, interval) as results:
        yield took
        took += results()[place.ids[-1]]


@contextmanager
def _circling(
    place: Place, directory: Path, nodes: list[int], count: int, priority: int, interval: int
) -> Iterator[Callable[[], dict[int, list[int]]]]:
    """Run bench/peers/token.c on these nodes. Yield a function that waits for the times of each node."""
    here = places.directory(directory)
    processes: dict[int, subprocess.Popen[bytes]] = {}
    try:
        build(["token.c"], [], here / "token")
        for turn, node in reversed(list(enumerate(nodes))):  # the first one sends at once
            mine, following = (place.address(0, n) for n in (node, nodes[(turn + 1) % len(nodes)]))
            numbers = map(str, (count, priority) if turn else (count, priority, interval))
            command = [*DIE_WITH_US, *place.command(node), str(here / "token"), mine, following, *numbers]
            processes[node] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, start_new_session=True
            )
        yield lambda: {node: _numbers(processes[node], count) for node in nodes}
    finally:
        with uninterrupted():
            kill_all(processes.values())
            shutil.rmtree(here, ignore_errors=True)


def _numbers(process: subprocess.Popen[bytes], count: int) -> list[int]:
    assert process.stdout is not None
    numbers = array("q")
    data = process.stdout.read(count * numbers.itemsize)
    if len(data) != count * numbers.itemsize:
        raise Trouble("the program for the bare token ended early")
    numbers.frombytes(data)
    return numbers.tolist()
