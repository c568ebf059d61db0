"""Tests the measurement of a path: latency, loss and MTU in each direction."""

from __future__ import annotations

import random

import pytest

from tests.transport.probe.wires import SECRET, Direction, Wires
from transport.link.trains import train_length
from transport.probe.listener import Listener
from transport.probe.train_test import TRAIN_BYTES
from transport.probe.wire import SIZE_ANSWER, Probe, Secret

REFUSED = "refused: no process is listening on that port"


def test_latency_is_the_median():
    """The latency is the median round trip, which one slow packet does not change, and the maximum is reported too."""
    found = Wires(Direction(lambda n: 0.050 if n == 7 else 0.003), Direction(lambda n: 0.001)).measure()
    assert (found.sent, found.answered, found.loss_there, found.loss_back) == (50, 50, 0.0, 0.0)
    assert found.latency == pytest.approx(0.004)
    assert found.latency_max == pytest.approx(0.051)
    assert found.jitter is not None and 0 < found.jitter < 0.005


def test_loss_is_known_for_each_direction():
    """The loss of each direction is measured separately."""
    there = Wires(there=Direction(lost=lambda n: n < 50 and n % 5 == 2)).measure()
    assert (there.loss_there, there.loss_back) == (pytest.approx(0.2), 0.0)
    back = Wires(back=Direction(lost=lambda n: n < 50 and n % 5 == 2)).measure()
    assert (back.loss_there, back.loss_back) == (0.0, pytest.approx(0.2))


def test_losses_at_the_end_are_counted():
    """Losses among the last requests are counted too, with the help of a few extra requests."""
    found = Wires(there=Direction(lost=lambda n: 40 <= n < 50)).measure()
    assert found.loss_there == pytest.approx(10 / 51) and found.loss_back == 0.0


def test_reordering_is_no_loss():
    """Reordered packets do not count as lost."""
    draw = random.Random(7)
    delays = [draw.uniform(0.001, 0.090) for _ in range(500)]
    found = Wires(Direction(lambda n: delays[n]), Direction(lambda n: delays[-n - 1])).measure()
    assert (found.answered, found.loss_there, found.loss_back) == (found.sent, 0.0, 0.0)
    assert found.mtu_there == found.mtu_back == 1500


def test_no_answer_at_all():
    """Without any answer the measurement ends in time, and latency and loss are unknown."""
    wires = Wires(there=Direction(lost=lambda n: True))
    found = wires.measure()
    assert (found.sent, found.answered, found.latency, found.loss_there, found.mtu_there) == (50, 0, None, None, None)
    assert wires.now < 1002.0


def test_refusal_is_reported():
    """The result contains the reason for a refusal, unless an answer arrived after all."""
    for lost in (True, False):
        wires = Wires(there=Direction(lost=lambda n, lost=lost: lost))
        wires.at(1000.1, lambda: wires.asking.on_refused(0, ("10.0.0.2", 0), REFUSED))  # noqa: B023
        wires.at(1000.1, lambda: wires.asking.on_refused(0, ("10.0.0.3", 0), "somebody else's"))  # noqa: B023
        assert wires.measure().refused == (REFUSED if lost else "")


@pytest.mark.parametrize("mtu", [576, 1280, 1400, 1499, 1500])
def test_mtu_is_found_to_the_byte(mtu: int):
    """The exact MTU of both directions is found within half a second."""
    wires = Wires(Direction(mtu=mtu), Direction(mtu=1500))
    found = wires.measure()
    assert (found.mtu_there, found.mtu_back) == (mtu, mtu), "a large answer needs a large request"
    found = Wires(Direction(mtu=1500), Direction(mtu=mtu)).measure()
    assert (found.mtu_there, found.mtu_back) == (1500, mtu)
    assert wires.now < 1001.5


def test_mtu_is_found_although_packets_get_lost():
    """The MTU is found even if a third of all packets is lost."""
    for seed in range(20):
        draw = random.Random(seed)
        lost = [draw.random() < 0.33 for _ in range(3000)]
        found = Wires(Direction(lost=lambda n, lost=lost: lost[n], mtu=1400)).measure()
        assert found.mtu_there == 1400, seed


@pytest.mark.parametrize("begins", [1000.981, 1000.983, 1000.99])
@pytest.mark.parametrize("lasts", [0.04, 0.3])
def test_a_paused_host_does_not_reduce_the_mtu(begins: float, lasts: float):
    """A pause of the other host does not reduce the measured MTU."""
    wires = Wires(Direction(lambda n: max(0.0002, begins + lasts - wires.now if wires.now >= begins else 0)))
    found = wires.measure()
    assert (found.mtu_there, found.mtu_back) == (1500, 1500)


def test_path_failure_during_the_measurement():
    """If a path fails during the search, its MTU is unknown but latency and loss are reported."""
    wires = Wires(Direction(lost=lambda n: n >= 55))
    found = wires.measure()
    assert (found.answered, found.mtu_there, found.mtu_back) == (50, None, None)
    assert wires.now < 1002.0


def test_a_short_pause_during_the_size_search():
    """If the other host pauses for a third of a second during the search, the measured MTU is still correct."""
    for mtu in (1400, 1500):
        answers = Direction(lambda n: 0.300 if 50 <= n < 80 else 0.0002)
        found = Wires(Direction(mtu=mtu), answers).measure()
        assert (found.mtu_there, found.mtu_back) == (mtu, mtu)


@pytest.mark.parametrize("there, back", [(True, True), (False, True), (True, False), (False, False)])
@pytest.mark.parametrize("loss", [0.0, 0.2])
def test_lost_trains_are_found_in_each_direction(there: bool, back: bool, loss: float):
    """Packet filters may drop trains but let single packets pass. Random losses are not mistaken for that."""
    for seed in range(20 if loss else 1):
        draw = random.Random(seed)
        lost = [draw.random() < loss for _ in range(3000)]
        outbound = Direction(lost=lambda n, lost=lost: lost[n], train=65535 if there else 1400)
        found = Wires(outbound, Direction(train=65535 if back else 1400)).measure()
        assert (found.trains_there, found.trains_back, found.mtu_there) == (there, back, 1500), seed


def test_single_answers_prove_no_trains(monkeypatch: pytest.MonkeyPatch):
    """If each request is answered on its own, nothing is known about trains on the return path."""
    monkeypatch.setattr(Listener, "_add_to_train", lambda self, run, request, answer: [as_single_answer(answer)])
    found = Wires().measure()
    assert (found.trains_there, found.trains_back, found.mtu_back) == (True, None, 1500)
    found = Wires(Direction(train=1400)).measure()
    assert (found.trains_there, found.trains_back, found.mtu_back) == (False, None, 1500)


def as_single_answer(answer: bytes) -> bytes:
    probe = Probe.decode(answer)
    probe.kind = SIZE_ANSWER
    return Secret(SECRET).sign(probe.encode(len(answer)))


def test_trains_are_unknown_if_the_path_fails():
    """If single packets get no answer either, nothing is known about trains."""
    wires = Wires()
    wires.measure()
    first = len(wires.there.seen) - 2 * (train_length(TRAIN_BYTES, 1472) + 1)  # both directions pass in one round
    found = Wires(Direction(lost=lambda n: n >= first)).measure()
    assert (found.trains_there, found.trains_back, found.mtu_back) == (None, None, 1500)


def test_jumbo_frames():
    """The search does not exceed the MTU of the local interface."""
    assert Wires().measure(largest=9000).mtu_back == 9000
    assert Wires().measure(largest=1500).mtu_back == 1500


def test_the_longest_measurement_has_enough_request_numbers():
    """There are enough request numbers for 60 seconds and the MTU search that follows, even on a lossy network."""
    found = Wires(Direction(lost=lambda n: n % 50 == 0, mtu=1400)).measure(seconds=600.0)
    assert found.sent >= 3000 and found.loss_there == pytest.approx(0.02, abs=0.001) and found.mtu_there == 1400
