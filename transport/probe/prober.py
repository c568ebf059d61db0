"""Measures one path in both directions, in three phases.

First, the prober measures latency and loss with many small requests, sent 20 ms apart. Each answer reports how many
requests have arrived, and how many should have arrived according to their sequence numbers. The difference is the
outbound loss. Missing answers show the loss on the return path.

Second, the prober finds the largest datagram that gets through, starting with the outbound direction. An answer is
never larger than its request (wire.py), so the return path can only be measured up to the outbound limit.

Third, the prober tests whether batches of such datagrams get through (train_test.py).

Answers are identified by their signature, so they may come from any address of the other host.
"""

from __future__ import annotations

from dataclasses import dataclass

from transport.ids import LinkId
from transport.link.events import Address
from transport.link.mtu import headers
from transport.link.quality import Quality
from transport.probe.size_search import TRIES, TRIES_LOSSY, SizeSearch
from transport.probe.train_test import TrainTest
from transport.probe.wire import COUNT, COUNT_ANSWER, LARGEST, MAX_NUMBER, SIZE, Probe, Secret

INTERVAL = 0.020
"""Seconds between two small requests."""
SMALL = 64
"""UDP payload size of a small request, in bytes."""
MAX_SECONDS = 60.0
"""The maximum duration of the latency and loss measurement, in seconds. It keeps the request numbers below
MAX_NUMBER."""
SILENCE = 0.5
"""The maximum answer timeout, in seconds. Until the first answer arrives, this maximum is used."""
_CLOSING = 10  # extra requests at the end; their answers reveal losses among the last regular ones
_LOSSY = 0.01  # loss rate above which each size is tried more often


@dataclass(frozen=True, slots=True)
class ProbePath:
    """A path to measure.

    name:    the name of the other host, for display.
    link:    the link of the local socket.
    address: numeric IP address and port of the other end.
    largest: the largest IP packet size to test.
    """

    name: str
    link: LinkId
    address: Address
    largest: int = 1500


@dataclass(frozen=True, slots=True)
class PathMeasurement:
    """The result of measuring a path. A field is None if no answers arrived to determine it.

    latency, latency_max:      the median and the longest round trip, in seconds.
    jitter:                    the jitter of the round trips, in seconds.
    loss_there, loss_back:     the loss rate in each direction, 0..1.
    mtu_there, mtu_back:       the largest IP packet size that gets through in each direction, in bytes.
    trains_there, trains_back: whether datagrams sent as a batch (GSO) get through in each direction.
    refused:                   why the network or the other host refused the datagrams; "" if neither did.
    """

    sent: int
    answered: int
    latency: float | None = None
    latency_max: float | None = None
    jitter: float | None = None
    loss_there: float | None = None
    loss_back: float | None = None
    mtu_there: int | None = None
    mtu_back: int | None = None
    trains_there: bool | None = None
    trains_back: bool | None = None
    refused: str = ""


class Prober:
    """Measures one path: first its latency and loss, then its MTU, and finally whether batched datagrams get through.

    seconds: how long to measure latency and loss; at most MAX_SECONDS.
    """

    def __init__(self, way: ProbePath, secret: Secret, run: int, seconds: float, now: float) -> None:
        self.way = way
        self.secret = secret
        self.run = run
        self.due = now
        """The time at which handle_timeout must be called next."""
        self.done = False
        self._count = max(2, round(min(seconds, MAX_SECONDS) / INTERVAL))
        self._unanswered: dict[int, float] = {}  # unanswered COUNT requests: number -> send time
        self._sent = 0  # number of COUNT requests sent
        self._newest = -1  # highest answered number
        self._times: list[float] = []
        self._quality = Quality()
        self._received = self._highest = 0
        self._refused = ""
        self._sizes_there: SizeSearch | None = None
        self._sizes_back: SizeSearch | None = None
        self._trains: list[TrainTest] = []  # for the outbound and then the return path, once the sizes are known
        self._numbers = 0  # number of requests of both kinds sent

    def refused(self, reason: str) -> None:
        """Record that the network or the other host refused the datagrams."""
        self._refused = reason

    def receive(self, answer: Probe, length: int, now: float) -> None:
        """Process an answer to one of this prober's requests.

        The answer is `length` bytes long, and its signature must already have been verified.
        """
        if answer.kind == COUNT_ANSWER:
            asked_at = self._unanswered.pop(answer.number, None)
            if asked_at is None:
                return
            self._quality.record_answer(now - asked_at)
            self._times.append(now - asked_at)
            self._newest = max(self._newest, answer.number)
            if answer.received > self._received:
                self._received, self._highest = answer.received, answer.highest
            if self._sizes_there is None and self._count_finished:
                self.due = now
        elif self._trains:
            self._trains[-1].on_answer(answer.kind, answer.number)
            if self._trains[-1].is_done:
                self.due = now
        elif self._sizes_there is not None:
            self._sizes_there.on_passed(answer.size)
            if self._sizes_back is not None:
                self._sizes_back.on_passed(length)
            if (self._sizes_back or self._sizes_there).is_done:
                self.due = now

    def handle_timeout(self, now: float) -> list[list[bytes]]:
        """Return the datagrams to send now, as a list of batches. Each batch must be sent in one system call."""
        if self.done or now < self.due:
            return []
        if self._sizes_there is None:
            extra = _CLOSING if self._times and not self._count_finished else 0
            if self._sent < self._count + extra:
                return [[self._count_request(now)]]
            if not self._times:
                self.done = True
                return []
            self._sizes_there = self._make_size_search(self.way.largest - headers(self.way.address[0]))
        search = self._sizes_there
        sizes = search.next_sizes()
        if not sizes and not search.is_silent:
            search = self._sizes_back = self._sizes_back or self._make_size_search(self._sizes_there.largest_passed)
            sizes = search.next_sizes()
        if not sizes and not search.is_silent:
            return self._next_train(now)
        if not sizes or self._numbers + len(sizes) > MAX_NUMBER:
            self.done = True
            return []
        self.due = now + min(SILENCE, search.wait_factor * self._answer_timeout)
        return [[self._make_request(SIZE, size, SMALL if self._sizes_back is None else size)] for size in sizes]

    def _next_train(self, now: float) -> list[list[bytes]]:
        """Return the datagrams for the next round of the batch test (train_test.py), or end the measurement."""
        if self._trains and not self._trains[-1].is_done:
            self._trains[-1].end_round()
        searches = self._sizes_there, self._sizes_back
        while len(self._trains) < len(searches) and (not self._trains or self._trains[-1].is_done):
            search = searches[len(self._trains)]
            assert search is not None
            tries = TRIES_LOSSY if self._is_lossy else TRIES
            self._trains.append(TrainTest(search.largest_passed, self._numbers, tries, back=bool(self._trains)))
        test = self._trains[-1]
        if test.is_done or self._numbers + test.length >= MAX_NUMBER:
            self.done = True
            return []
        size, length = test.payload, test.length
        if test.back:  # the other host sends its answers as a train
            out = [[self._make_request(SIZE, size, size, position, length)] for position in range(1, length + 1)]
        else:
            out = [[self._make_request(SIZE, size, SMALL) for _ in range(length)]]
        test.start_round(single=self._numbers)
        self.due = now + min(SILENCE, test.wait_factor * self._answer_timeout)
        return [*out, [self._make_request(SIZE, size, size if test.back else SMALL)]]

    def result(self) -> PathMeasurement:
        """Return the results so far."""
        answered = len(self._times)
        if not answered:
            return PathMeasurement(self._sent, 0, refused=self._refused)
        header = headers(self.way.address[0])
        return PathMeasurement(
            self._sent,
            answered,
            sorted(self._times)[answered // 2],
            max(self._times),
            self._quality.jitter,
            1 - self._received / max(1, self._highest),
            max(0.0, 1 - answered / max(1, self._received)),
            _packet_size(self._sizes_there, header),
            _packet_size(self._sizes_back, header),
            self._trains[0].passed if self._trains else None,
            self._trains[1].passed if len(self._trains) > 1 else None,
        )

    # ---- requests

    @property
    def _count_finished(self) -> bool:
        """True once the latency and loss test is over: its last planned request, or a later one, has been answered."""
        return self._newest >= self._count - 1

    @property
    def _answer_timeout(self) -> float:
        """Seconds after which an answer counts as missing."""
        return min(SILENCE, 2 * max(self._times) + 0.010) if self._times else SILENCE

    @property
    def _is_lossy(self) -> bool:
        return self._highest - len(self._times) > _LOSSY * self._highest

    def _count_request(self, now: float) -> bytes:
        self._unanswered[self._numbers] = now
        self._sent += 1
        self.due = max(self.due + INTERVAL, now + INTERVAL / 2)  # a burst after a delay would distort the result
        if self._sent >= self._count:
            self.due = now + max(INTERVAL, self._answer_timeout)
        return self._make_request(COUNT, SMALL, SMALL)

    def _make_size_search(self, high: int) -> SizeSearch:
        return SizeSearch(SMALL, min(high, LARGEST), self._is_lossy)

    def _make_request(self, kind: int, length: int, wanted: int, position: int = 0, train: int = 0) -> bytes:
        """Return a request of `length` bytes that asks for an answer of `wanted` bytes.

        position: the answer's position in a batch of answers; 0 if the answer is to be sent on its own.
        train:    the number of answers in that batch; 0 if there is no batch.
        """
        number, self._numbers = self._numbers, self._numbers + 1
        request = Probe(kind, wanted, self.secret.check_id, self.run, number, position, train)
        return self.secret.sign(request.encode(length))


def _packet_size(search: SizeSearch | None, header: int) -> int | None:
    """Return the IP packet size that a search found, or None if it is unknown."""
    size = search.result if search is not None else None
    return size + header if size is not None else None
