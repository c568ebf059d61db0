"""The networks of measured nodes (bench/place.py) apply cuts and MTU limits, and are removed completely."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench import place as places
from bench.place import Loopback, Place, Trouble, Wired
from tests.harness.networks import enter_namespace, left_behind

PORT = 999
needs_root = pytest.mark.needs("root")
SEND = "import socket, sys; s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.setsockopt(17, 103, 1400)"
SEND += "; s.sendto(bytes(int(sys.argv[2])), (sys.argv[1], 999))"


@pytest.fixture
def place() -> Iterator[Place]:
    with Wired([1, 2], links=2) as made:
        yield made


def arrives(place: Place, link: int, size: int) -> bool:
    """Return True if a datagram, or several segments of one send call, arrive from node 1 at node 2."""
    with enter_namespace(place.command(2)[3]), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as there:
        there.bind((place.address(link, 2), PORT))
        there.settimeout(0.3)
        command = [*place.command(1), sys.executable, "-c", SEND, place.address(link, 2), str(size)]
        subprocess.run(command, check=True)
        try:
            return bool(there.recv(65536))
        except TimeoutError:
            return False


@needs_root
@pytest.mark.full
def test_cut_and_heal(place: Place) -> None:
    """A cut affects one link only, and can be undone."""
    place.cut([(2, 1)], [0])
    assert not arrives(place, 0, 64)
    assert arrives(place, 1, 64)
    place.heal()
    assert arrives(place, 0, 64)


@needs_root
@pytest.mark.full
def test_mtu_drops_in_silence(place: Place) -> None:
    """Packets above the MTU are lost silently, even if the kernel would segment them after the interface."""
    assert arrives(place, 0, 1400)
    place.set_mtu(0, 1200)
    assert not arrives(place, 0, 1400)
    assert not arrives(place, 0, 14_000)
    assert arrives(place, 0, 1000)


@needs_root
@pytest.mark.full
def test_packets_count_as_the_kernel_cuts_them(place: Place) -> None:
    """A send call of ten segments counts as ten packets."""
    place.count()
    before, _ = place.sent(1)
    arrives(place, 0, 14_000)
    after, _ = place.sent(1)
    assert 10 <= after - before < 20  # including some of the kernel's own: neighbor discovery, router solicitations


@needs_root
@pytest.mark.full
def test_nothing_is_left(place: Place) -> None:
    """All namespaces are removed, and closing twice does no harm."""
    spaces = [Path("/run/netns", place.command(node)[3]) for node in place.ids]
    assert all(space.exists() for space in spaces)
    place.close()
    assert not any(space.exists() for space in spaces)


def test_loopback_refuses_what_needs_interfaces() -> None:
    """On loopback, operations that need network interfaces are refused. Links can be cut only if the daemons drop the
    packets themselves."""
    with Loopback([1, 2], 1, "not root") as place:
        assert place.address(0, 2).startswith("127.")
        assert place.command(1) == []
        with pytest.raises(Trouble, match="root"):
            place.set_mtu(0, 1200)
        with pytest.raises(Trouble, match="root"):
            place.count()
        with pytest.raises(Trouble, match="root"):
            place.cut([(1, 2)], [0])


def test_only_directories_of_ended_processes_are_stale(tmp_path: Path) -> None:
    """Only directories whose name contains the pid of an ended process are removed."""
    dead = subprocess.Popen(["true"])
    dead.wait()
    names = {f"{places.PREFIX}-{dead.pid}-x": True, f"{places.PREFIX}-{os.getpid()}-x": False, "other-1-x": False}
    for name in names:
        (tmp_path / name).mkdir()
    assert {name: left_behind(places.PREFIX, name) for name in names} == names
