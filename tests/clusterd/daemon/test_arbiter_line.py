"""Tests the delay that a lab adds to the line to its arbiter."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock, call

from clusterd.daemon.arbiter_line import ArbiterLine


def test_delayed_data_keeps_its_order_when_the_delay_ends() -> None:
    async def run() -> None:
        line, closed = ArbiterLine(), asyncio.Event()
        transport = Mock(is_closing=lambda: False, close=closed.set)
        line.round_trip = 0.02
        line.write(transport, b"first")
        line.round_trip = 0.0
        line.write(transport, b"second")
        line.close(transport)
        assert not transport.write.called
        await asyncio.wait_for(closed.wait(), 10)
        assert transport.write.call_args_list == [call(b"first"), call(b"second")]

    asyncio.run(run())
