"""The list of guests can be searched and sorted."""

from __future__ import annotations

from typing import Any

import pytest

from guests.web.section import select_guests

ROWS: list[Any] = [
    {"id": 100, "name": "Web", "node": "n1", "state": "running", "addresses": ["10.0.0.7"], "memory_mib": 512},
    {"id": 101, "name": "db", "node": "n2", "state": None, "addresses": [], "memory_mib": None},
    {"id": 1000, "name": "web2", "node": "n2", "state": "stopped", "addresses": [], "memory_mib": 2048},
]


@pytest.mark.parametrize(
    ("find", "sort", "found"),
    [
        ("", "name", [101, 100, 1000]),
        ("", "-memory", [1000, 100, 101]),
        ("", "unknown", [100, 101, 1000]),
        ("web", "-id", [1000, 100]),
        ("WEB n2", "id", [1000]),
        ("10.0.0.7", "id", [100]),
    ],
)
def test_search_and_order(find: str, sort: str, found: list[int]) -> None:
    rows: list[Any] = [{**row, "template": False} for row in ROWS]
    assert [row["id"] for row in select_guests(rows, find, sort)] == found
