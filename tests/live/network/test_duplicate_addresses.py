"""Two machines with the same address on a real network."""

from __future__ import annotations

import sys

import pytest

from tests.harness.networks import connect, ip, namespaces, run_inside

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
]
_SCRIPT = "from clusterd.host.duplicate_addresses import find_duplicates as f; print(f({'10.9.0.1': 'eth0'}))"


def test_another_machine_with_the_same_address_is_found() -> None:
    """The answer of another interface of the same host does not count."""
    with namespaces(2) as (here, there):
        connect([here, there], "eth0", ["10.9.0.1/24", "10.9.0.2/24"])
        assert run_inside(here, sys.executable, "-c", _SCRIPT).stdout == "{}\n"
        ip("-n", there, "addr", "add", "10.9.0.1/24", "dev", "eth0")
        hardware = run_inside(there, "cat", "/sys/class/net/eth0/address").stdout.strip()
        assert run_inside(here, sys.executable, "-c", _SCRIPT).stdout == f"{{'10.9.0.1': '{hardware}'}}\n"
