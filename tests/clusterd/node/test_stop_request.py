"""Requests to stop a node, which all members receive in order."""

from __future__ import annotations

import pytest

from clusterd.node.stop_request import MAX_REASON, StopRequested, decode, encode
from tests.clusterd.memory import MemoryCluster
from transport.errors import QueueFull, WireError


def test_a_long_reason_is_cut():
    """A character of several bytes is not split."""
    assert decode(1, encode(2, "ä" * 200)) == StopRequested(2, 1, "ä" * (MAX_REASON // 2))


@pytest.mark.parametrize("payload", [b"", b"\1", b"\2" + encode(2, "")[1:], encode(2, "x")[:-1]])
def test_an_invalid_request_is_rejected(payload: bytes):
    with pytest.raises(WireError):
        decode(1, payload)


@pytest.mark.slow
def test_requests_do_not_pile_up_while_the_ring_is_interrupted():
    memory = MemoryCluster(2)
    memory.run(3.0)
    memory.kill(2)
    node = memory.hosts[1].node
    with pytest.raises(QueueFull):
        for _ in range(100_000):
            node.request_stop(2, "x" * MAX_REASON, memory.now)
