"""Tests whether a path delivers trains: batches of datagrams sent in one system call (transport/link/trains.py).

This matters because cluster data is sent in trains. Each round sends a train, followed by a single datagram of the
same size as those in the train. If only the single datagram is answered in several rounds, the path drops trains. A
round without any answer is ignored, because the other host may just be busy.

To test the return path, the other host sends its answers as a train.
"""

from __future__ import annotations

from transport.link.trains import train_length
from transport.probe.size_search import MAX_UNANSWERED
from transport.probe.wire import SIZE_ANSWER

TRAIN_BYTES = 9000
"""The minimum length of a train, in bytes. It exceeds the MTU of Ethernet, and with it the length limits of packet
filters, but does not fill the buffers of a slow network."""


class TrainTest:
    """Tests whether trains (datagrams sent as a batch) get through in one direction of a path.

    payload: the UDP payload size of each datagram, in bytes.
    first:   the sequence number of this test's first request.
    tries:   how many trains must be lost for the test to fail.
    back:    True to test the return path.
    """

    def __init__(self, payload: int, first: int, tries: int, back: bool) -> None:
        self.payload = payload
        self.back = back
        self.length = train_length(TRAIN_BYTES, payload)
        """The number of datagrams in a train."""
        self.passed: bool | None = None
        """The result, or None if it is unknown."""
        self.is_done = self.length < 2
        self._first = first
        self._tries = tries
        self._lost = self._unanswered = 0
        self._singles: set[int] = set()
        self._single_answered = False

    @property
    def wait_factor(self) -> int:
        """The factor by which the answer timeout is multiplied in this round."""
        return 1 << self._unanswered

    def start_round(self, single: int) -> None:
        """Start a round of the test.

        single: the sequence number of the request that is sent on its own, for comparison with the batch.
        """
        self._singles.add(single)
        self._single_answered = False

    def end_round(self) -> None:
        """Evaluate the current round of the test. Call this once the timeout for its answers has expired."""
        if self._single_answered:
            self._lost += 1
            self._unanswered = 0
        else:
            self._unanswered += 1
        if self._lost >= self._tries:
            self.passed = False
        self.is_done |= self.passed is False or self._unanswered >= MAX_UNANSWERED

    def on_answer(self, kind: int, number: int) -> None:
        """Handle the answer to the request with sequence number `number`.

        kind: TRAIN_ANSWER if the answer was sent as part of a batch, otherwise SIZE_ANSWER.
        """
        if self.is_done or number < self._first:
            return
        if number in self._singles:
            self._single_answered = True
            return
        self.is_done = True
        if not (self.back and kind == SIZE_ANSWER):  # a single answer says nothing about trains
            self.passed = True
