"""Tests of the questions of `create`."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.admin.shared import addresses
from clusterd.host.interfaces import InterfaceAddress
from tests.clusterd.cli.conftest import Ctl


@pytest.mark.parametrize("interactive, typed, status", [(True, b"7\n2\n", 0), (True, b"\n", 2), (False, b"2\n", 2)])
def test_the_address_is_asked_for_if_the_name_is_a_loopback_address(
    ctl: Ctl, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, interactive: bool, typed: bytes, status: int
) -> None:
    """Debian's /etc/hosts maps the name to 127.0.1.1. A wrong answer repeats the question."""
    here = [InterfaceAddress("eth0", "192.0.2.1", 24), InterfaceAddress("eth1", "198.51.100.1", 24)]
    monkeypatch.setattr(addresses, "list_addresses", lambda: here)
    monkeypatch.setattr(addresses, "resolve_address", lambda *_: "127.0.1.1")
    monkeypatch.setattr("clusterd.admin.cluster.discovery.warn_of_same_name", lambda *_: None)
    monkeypatch.setattr("clusterd.cli.steps.is_interactive", lambda: interactive)
    files = "--config", str(tmp_path / "corosync.conf"), "--state", str(tmp_path), "--socket", str(tmp_path / "socket")
    run = ctl("create", "prod", "--dry-run", *files, stdin=typed)
    assert (run.status, "ring0_addr: 198.51.100.1" in run.out) == (status, status == 0)
    assert ("  2  198.51.100.1 (eth1)" in run.err) == interactive
