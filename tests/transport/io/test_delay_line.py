"""Tests the delay that a lab adds to received datagrams."""

from __future__ import annotations

import asyncio

import pytest

from transport.io import delay_line
from transport.io.alarm import clock
from transport.io.delay_line import DelayLine

FAR, NEAR = ("127.0.0.2", 5405), ("127.0.0.3", 5405)


def pass_through(*sent: tuple[tuple[str, int], bytes]) -> dict[bytes, float]:
    """Return the datagrams that leave a line on which FAR is 20 ms away, in order, each with its delay."""
    arrived: dict[bytes, float] = {}

    async def run() -> None:
        started, done = clock(), asyncio.Event()

        def receive(batch: list[tuple[int, tuple[str, int], bytes]]) -> None:
            arrived.update({data: clock() - started for _, _, data in batch})
            if any(source == FAR for _, source, _ in batch):
                done.set()

        line = DelayLine(asyncio.get_running_loop(), receive)
        line.delays = {(FAR[0], 0): 0.02}
        line([(0, source, data) for source, data in sent])
        await asyncio.wait_for(done.wait(), 10)
        line.close()

    asyncio.run(run())
    return arrived


def test_only_the_far_path_is_delayed_and_keeps_its_order() -> None:
    arrived = pass_through((FAR, b"z"), (FAR, b"a"), (NEAR, b"near"))
    assert list(arrived) == [b"near", b"z", b"a"]
    assert arrived[b"z"] >= 0.02


def test_a_full_line_drops_only_what_it_would_hold(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delay_line, "MAX_HELD", 1)
    assert list(pass_through((FAR, b"first"), (FAR, b"second"), (NEAR, b"near"))) == [b"near", b"first"]
