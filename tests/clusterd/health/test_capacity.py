"""Tests the warning and the error about a tree that is almost full."""

import pytest

from cfs.limits import MIB, Limits
from clusterd.health.capacity import capacity_problem, find_largest, find_shortage


@pytest.mark.parametrize(
    ("size", "entries", "severity", "text"),
    [
        (115 * MIB, 235_000, None, ""),
        (116 * MIB, 10, "warning", "/etc/pve is almost full: 116.0 MiB of 128.0 MiB; the largest directory is apps"),
        (127 * MIB + 1, 10, "error", "/etc/pve is full, so writes fail: 127.0 MiB of 128.0 MiB"),
        (0, 240_000, "warning", "240,000 of 262,144 entries"),
        (120 * MIB, 262_144, "error", "262,144 of 262,144 entries"),
    ],
)
def test_both_limits_are_watched(size: int, entries: int, severity: str | None, text: str) -> None:
    shortage = find_shortage(size, entries, Limits())
    found = shortage and capacity_problem(shortage, "apps")
    assert (found["severity"] if found else None) == severity
    assert not found or text in found["text"]


@pytest.mark.parametrize(
    ("sizes", "largest"),
    [
        ({"apps/a/1": 5, "apps/a/2": 5, "apps/b/1": 1, "nodes/x": 8}, "apps/a"),
        ({"apps/a/1": 3, "apps/b/1": 3, "apps/c/1": 3, "nodes/x": 8}, "apps"),
        ({"big": 9, "apps/a": 1}, "/"),
        ({"priv/secret/a": 9}, "priv"),  # everybody may read the status
        ({"nodes/n1/priv/secret/a": 9}, "nodes/n1/priv"),
    ],
)
def test_the_largest_directory_is_named(sizes: dict[str, int], largest: str) -> None:
    assert find_largest(sizes.items()) == largest
