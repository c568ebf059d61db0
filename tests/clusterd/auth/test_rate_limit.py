"""The limit of five wrong secrets a minute for each address, in any notation."""

from __future__ import annotations

import pytest

from clusterd.auth.rate_limit import FAILURES, MAX_ADDRESSES, WINDOW, Attempts, canonical_address


@pytest.mark.parametrize(
    ("first", "second", "same"),
    [
        ("10.0.0.1", "::ffff:10.0.0.1", True),
        ("10.0.0.1", "10.0.0.2", False),
        ("fd00:1:2:3::1", "fd00:1:2:3:4:5:6:7", True),
        ("fd00:1:2:3::1", "fd00:1:2:4::1", False),
        ("fe80::1%eth0", "fe80::2%eth1", True),
        ("127.0.0.1", "127.3.2.1", True),
        ("::1", "::ffff:127.0.0.9", True),
        ("?", "10.0.0.1", False),
    ],
)
def test_which_addresses_count_as_one(first: str, second: str, same: bool):
    """An IPv6 network counts as one address, and IPv4 over an IPv6 socket counts as IPv4."""
    attempts = Attempts()
    for _ in range(FAILURES):
        assert attempts.wait(second, 0.0) == 0
        attempts.failed(first, 0.0)
    assert (attempts.wait(second, 1.0) == WINDOW - 1) is same
    assert attempts.wait(second, WINDOW) == 0


def test_failures_from_many_addresses_need_little_memory():
    """An attacker with many addresses cannot exhaust the memory."""
    attempts = Attempts()
    for number in range(3 * MAX_ADDRESSES):
        attempts.failed(f"10.0.{number // 256}.{number % 256}", 0.0)
    assert len(attempts._failures) == MAX_ADDRESSES


def test_addresses_are_shown_in_canonical_form():
    """Logs and errors show IPv4-mapped addresses as IPv4."""
    assert [canonical_address("::ffff:10.0.0.1"), canonical_address("FD00::0:1"), canonical_address("?")] == [
        "10.0.0.1",
        "fd00::1",
        "?",
    ]
