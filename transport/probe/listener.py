"""Answers the measurement requests that belong to one network check.

Each request is answered only once. Copies made by the network or replayed by an attacker are counted but ignored.
Memory use is bounded, because at most MAX_RUNS path measurements are tracked.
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
    """Statistics on the requests received while another host measures one path.

    source:   the address that sent the first request.
    received: the number of distinct COUNT requests received. These small requests measure latency and loss.
    highest:  the highest sequence number among those requests, plus one.
    largest:  the UDP payload size of the largest request, in bytes.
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
    """Answers the measurement requests that are signed with a given secret.

    until: the time at which the listener expires.
    """

    def __init__(self, secret: Secret, until: float) -> None:
        self.secret = secret
        self.until = until
        self.runs: dict[int, RequestRun] = {}
        self.ignored = 0

    def answer_request(self, request: Probe, length: int, link: LinkId, source: Address, now: float) -> list[bytes]:
        """Return the answers to a measurement request, or [] if there is nothing to send yet.

        The caller must send them to `source` in one system call.

        request: the decoded request. Its signature must already have been verified.
        length:  the size of the request, in bytes.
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
        """Buffer an answer that must be sent as part of a batch. Return the batch once it is complete, else []."""
        if request.received <= 1 or sum(map(len, run.train)) + len(answer) > MAX_BYTES:
            run.train = []
        run.train.append(answer)
        if request.received < request.highest:
            return []
        train, run.train = run.train, []
        return train if len(train) > 1 else []  # a single answer would prove nothing
