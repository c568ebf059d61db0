"""Answers the measurement requests of one network check, each only once.

Requests duplicated by the network or replayed by an attacker are counted but not answered, so they cannot trigger extra
answers. Memory is bounded by the maximum number of runs.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from transport.ids import LinkId
from transport.link.events import Address
from transport.link.trains import MAX_BYTES
from transport.probe.wire import COUNT, SIZE, SMALLEST, TRAIN_ANSWER, Probe, Secret

MAX_RUNS = 512
"""The maximum number of runs tracked for one secret: 64 nodes with 8 links each."""


@dataclass(slots=True)
class RequestRun:
    """The requests received in one run.

    source:   where the first request came from.
    received: how many different COUNT requests were received.
    highest:  the highest number of a received COUNT request, plus one.
    largest:  UDP payload of the largest request, in bytes.
    last:     when the latest request arrived.
    """

    link: LinkId
    source: Address
    received: int = 0
    highest: int = 0
    largest: int = 0
    last: float = 0.0
    seen: int = 0  # one bit for each request number
    train: list[bytes] = field(default_factory=list)  # answers waiting for the last one of their train


class Listener:
    """Answers the requests signed with one secret.

    until: when the check ends.
    """

    def __init__(self, secret: Secret, until: float) -> None:
        self.secret = secret
        self.until = until
        self.runs: dict[int, RequestRun] = {}
        self.ignored = 0

    def answer_request(self, request: Probe, length: int, link: LinkId, source: Address, now: float) -> list[bytes]:
        """Return the datagrams to send back to `source` now, in one call. Return [] if there are none.

        request: `length` bytes long, with a signature that has already been checked.
        """
        run = self.runs.get(request.run)
        if request.kind not in (COUNT, SIZE) or (run is None and len(self.runs) >= MAX_RUNS):
            self.ignored += 1
            return []
        if run is None:
            run = self.runs[request.run] = RequestRun(link, source)
        if run.seen >> request.number & 1:
            self.ignored += 1
            return []
        run.seen |= 1 << request.number
        run.last = now
        run.largest = max(run.largest, length)
        if request.kind == COUNT:
            run.received += 1
            run.highest = max(run.highest, request.number + 1)
        in_train = request.kind == SIZE and request.highest > 1
        kind = TRAIN_ANSWER if in_train else request.kind + 1
        answer = Probe(kind, length, request.check, request.run, request.number, run.received, run.highest)
        data = self.secret.sign(answer.encode(max(SMALLEST, min(request.size, length))))
        return self._add_to_train(run, request, data) if in_train else [data]

    def _add_to_train(self, run: RequestRun, request: Probe, answer: bytes) -> list[bytes]:
        """Buffer an answer. Return the whole train of answers once it is complete, otherwise []."""
        if request.received <= 1 or sum(map(len, run.train)) + len(answer) > MAX_BYTES:
            run.train = []
        run.train.append(answer)
        if request.received < request.highest:
            return []
        train, run.train = run.train, []
        return train if len(train) > 1 else []  # a single answer would prove nothing
