"""Measuring the devices on this host's networks."""

import socket

import pytest

from clusterd.netcheck import neighbors, tcp_latency


def test_only_neighbors_that_answer_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_latency, "INTERVAL", 0.0)
    known = {"a": ["127.0.0.1", "127.0.0.2", "255.255.255.255"], "b": ["255.255.255.255"]}
    monkeypatch.setattr(neighbors, "_ipv4_neighbors", lambda: known)
    monkeypatch.setattr(neighbors, "_ipv6_neighbors", lambda _: {})
    with socket.create_server(("127.0.0.1", 0)) as server:
        found = neighbors.measure_networks(["a", "b", "c"], server.getsockname()[1])
    assert (found["a"].neighbors, found["a"].loss) == (2, 0) and found["a"].latency_s
    assert found["b"] == found["c"] == (0, None, 0.0)
