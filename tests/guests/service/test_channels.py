"""Tests the choice of the address on which a node transfers guests."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from guests.service.channels import own_address


@pytest.mark.parametrize(
    ("listed", "bound", "expected"),
    [("10.0.0.1", None, "10.0.0.1"), ("hp1.lan", "10.0.0.1:5405", "10.0.0.1"), ("hp1", "[fd00::1]:5405", "fd00::1")],
)
async def test_a_host_name_is_replaced_by_the_daemons_address(listed: str, bound: str | None, expected: str) -> None:
    async def links() -> Any:
        return {"links": [{"link": 1, "local": "10.0.1.1:5406"}, {"link": 0, "local": bound}]}

    host: Any = SimpleNamespace(cluster=SimpleNamespace(links=links))
    me: Any = {"name": "hp1", "addresses": [listed, "10.0.1.1"]}
    assert await own_address(host, me, "") == expected
