"""Installed scripts and programs of version 0.4.0 import these names from the current version."""

from __future__ import annotations

from clusterd import client


def test_programs_find_the_errors_beside_the_clients():
    from clusterd.client.errors import NoQuorum

    assert NoQuorum is client.NoQuorum
