"""Tests how an admission waits for the members' timeouts."""

from __future__ import annotations

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from clusterd.server.admission import node_adapter
from transport.errors import Refused


@pytest.mark.parametrize("shortest", [0.6, 1.2])
async def test_a_far_host_waits_for_the_member_with_the_shortest_timeout(
    monkeypatch: pytest.MonkeyPatch, shortest: float
) -> None:
    monkeypatch.setattr(node_adapter, "RAISED_WITHIN", 0.0)
    node = Mock(**{"timeouts.expect_host.return_value": 1.2, "agreement.shortest_exclusion": shortest})
    with pytest.raises(Refused, match="not all members") if shortest < 1.2 else nullcontext():
        await node_adapter.NodeCluster(node, Mock(), Mock(), Mock()).raise_timeouts([0.3])
