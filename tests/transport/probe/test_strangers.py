"""Tests that strangers can neither use a measuring port for amplification nor fill its memory."""

from __future__ import annotations

import pytest

from tests.transport.probe.wires import HERE, SECRET, THERE, Direction, Wires, entropy_of
from transport.errors import QueueFull, WireError
from transport.link.trains import MAX_BYTES
from transport.probe.listener import MAX_RUNS
from transport.probe.prober import ProbePath
from transport.probe.service import MAX_LISTENERS, ProbeService
from transport.probe.wire import COUNT, COUNT_ANSWER, MAX_NUMBER, SIZE, SMALLEST, Probe, Secret


def listening() -> ProbeService:
    desk = ProbeService(entropy_of("x"), lambda prober: None)
    desk.start_listener(SECRET, 1010.0)
    return desk


def make_request(
    run: int = 1, number: int = 0, kind: int = COUNT, wants: int = 64, length: int = 64, place: int = 0, train: int = 0
) -> bytes:
    secret = Secret(SECRET)
    return secret.sign(Probe(kind, wants, secret.check_id, run, number, place, train).encode(length))


def collect_answers(desk: ProbeService) -> list[bytes]:
    found = []
    while (out := desk.poll_transmit(1000.0)) is not None:
        found += out[2]
    return found


def test_another_secret_is_not_answered():
    """A request with an unknown secret or a wrong signature is not answered."""
    assert Wires().measure(secret=b"another secret").answered == 0
    desk, good = listening(), make_request()
    for at in range(len(good)):
        bad = good[:at] + bytes((good[at] ^ 1,)) + good[at + 1 :]
        assert not desk.receive(0, HERE, bad, 1000.0), at
    assert collect_answers(desk) == []


@pytest.mark.parametrize("wants, length", [(64, 64), (9000, 64), (1472, 1472), (0, 1472), (65535, 1472), (0, 0)])
def test_an_answer_is_never_larger_than_its_question(wants: int, length: int):
    """An answer is never larger than its request, whatever size the request asks for."""
    desk, asked = listening(), make_request(kind=SIZE, wants=wants, length=length)
    assert desk.receive(0, HERE, asked, 1000.0)
    (answer,) = collect_answers(desk)
    assert SMALLEST <= len(answer) <= len(asked)
    assert len(answer) >= min(wants, length)


def test_a_question_is_answered_once():
    """A replayed request is neither answered nor counted."""
    desk = listening()
    for source in (HERE, HERE, THERE):
        assert desk.receive(0, source, make_request(), 1000.0)
    (answer,) = collect_answers(desk)
    assert Probe.decode(answer).received == 1


def test_an_answer_is_processed_once_by_its_requester():
    """An answer is processed once, and only by the host that sent the request."""
    wires = Wires()
    wires.measure()
    recorded = wires.back.seen[0]
    assert Probe.decode(recorded).kind == COUNT_ANSWER
    assert not wires.answering.receive(0, HERE, recorded, wires.now)

    wires = Wires(back=Direction())
    begun = wires.asking.start_probe(ProbePath("", 0, THERE), SECRET, 1.0, wires.now)
    wires.asking.handle_timeout(wires.now)
    secret = Secret(SECRET)
    answer = secret.sign(Probe(COUNT_ANSWER, 64, secret.check_id, begun.run, 0, 1, 1).encode())
    for _ in range(3):
        assert wires.asking.receive(0, THERE, answer, wires.now + 0.001)
    assert begun.result().answered == 1


def test_memory_is_bounded():
    """The numbers of runs, secrets and requests are limited."""
    desk = listening()
    for run in range(MAX_RUNS + 10):
        desk.receive(0, HERE, make_request(run), 1000.0)
    assert len(collect_answers(desk)) == MAX_RUNS
    for number in range(MAX_LISTENERS - 1):
        desk.start_listener(b"secret %d" % number, 1010.0)
    with pytest.raises(QueueFull):
        desk.start_listener(b"one more", 1010.0)
    with pytest.raises(WireError):
        Probe.decode(make_request(number=MAX_NUMBER))
    desk.handle_timeout(1010.0)
    assert not desk.is_active and desk.next_timeout() is None


def test_waiting_answers_are_bounded():
    """Requests for a train that is never complete, or longer than the kernel can send, do not fill the memory."""
    desk = listening()
    for number in range(1000):
        place = min(number + 1, 998)
        desk.receive(0, HERE, make_request(1, number, SIZE, 1472, 1472, place, 999), 1000.0)
        (run,) = next(iter(desk._listeners.values())).runs.values()
        assert sum(map(len, run.train)) <= MAX_BYTES
    assert collect_answers(desk) == []


def test_requests_are_not_answered_after_the_check():
    """Requests are not answered after the end of the check."""
    desk = listening()
    desk.handle_timeout(1010.0)
    assert not desk.receive(0, HERE, make_request(), 1010.0)


def test_late_answers_are_recognized():
    """The first answer of the last train ends a measurement. The others are still recognized, but only for a while."""
    wires = Wires(back=Direction(delay=lambda n: 0.0002 + n * 1e-6))
    wires.measure()
    ended, last = wires.now, wires.back.seen[-1]
    assert wires.asking.receive(0, THERE, last, ended)
    assert not wires.asking.receive(0, THERE, last[:-1] + bytes((last[-1] ^ 1,)), ended)
    wires.run_until(lambda: not wires.asking.is_active)
    assert wires.rejected == 0 and not wires.found
    assert wires.now <= ended + 1.0 and not wires.asking.receive(0, THERE, last, wires.now)
