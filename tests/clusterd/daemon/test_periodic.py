"""Periodic tasks of the daemon."""

from __future__ import annotations

import asyncio
import json
import subprocess
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from clusterd.daemon import job_runner, periodic
from clusterd.host import interfaces
from tests.clusterd.daemon.priority import ORDINARY, realtime_priority
from tests.harness.waiting import wait_until_async
from transport.core import SilentLog


class FakeAdmission:
    async def remove_unfinished_joins(self) -> None: ...
    async def check(self) -> None: ...


class Unsettled:
    def __init__(self, is_open: bool) -> None:
        self.pending = is_open

    def resolve(self, config: object, seconds: float) -> bool:
        return False


def started(
    said: list[tuple[str, bytes]],
    certificates: bool = False,
    joining: bool = False,
    reports: dict[str, Any] | None = None,
) -> periodic.PeriodicTasks:
    """Start the tasks.

    certificates: the cluster has an authority.
    joining:      this host has no vote yet.
    reports:      receives the reported problems.
    """
    nothing, config = cast(Any, lambda: None), SimpleNamespace(me=1, name_of=lambda _: "n1")
    return periodic.PeriodicTasks(
        asyncio.get_running_loop(),
        admission=cast(Any, FakeAdmission()),
        device_votes=cast(Any, FakeAdmission()),
        config_file=cast(Any, FakeAdmission()),
        end_sleep=FakeAdmission().check,
        unsettled=cast(Any, Unsettled(joining)),
        config=lambda: cast(Any, config),
        abandon_join=nothing,
        exists=lambda _: certificates,
        own_certificate=lambda: None,
        has_mount=lambda: True,
        values={interfaces.ADDRESSES: lambda: interfaces.encode_usable()},
        publish=lambda key, data: said.append((key, data)),
        report=(reports if reports is not None else {}).__setitem__,
        state=Path("/"),
        socket="",
        log=SilentLog(),
    )


async def test_a_thread_reads_the_addresses(monkeypatch: pytest.MonkeyPatch):
    """With hundreds of guest interfaces, listing the addresses takes 0.1 s, which would block the loop."""
    said: list[tuple[str, bytes]] = []
    asked: list[threading.Thread] = []
    monkeypatch.setattr(periodic, "CHECK_INTERVAL", 0.001)
    monkeypatch.setattr(interfaces, "encode_usable", lambda: asked.append(threading.current_thread()) or b"[]")
    seen = started(said)
    await wait_until_async(lambda: said)
    await asyncio.sleep(0.02)
    seen.close()
    assert said == [(interfaces.ADDRESSES, b"[]")]
    assert len(asked) == 1 and asked[0] is not threading.current_thread()


async def test_freed_space_is_noticed_at_the_next_check(monkeypatch: pytest.MonkeyPatch):
    disk = SimpleNamespace(f_bavail=0, f_frsize=4096)
    monkeypatch.setattr(periodic, "CHECK_INTERVAL", 0.001)
    monkeypatch.setattr(periodic.os, "statvfs", lambda _: disk)
    seen = started([], reports=(reports := {}))
    try:
        await wait_until_async(lambda: reports.get("disk space"))
        disk.f_bavail = 1 << 30
        await wait_until_async(lambda: reports["disk space"] is None)
    finally:
        seen.close()


async def test_a_failed_renewal_is_repeated_soon(monkeypatch: pytest.MonkeyPatch):
    """After a removal the old certificates must be replaced, even if the tree is read-only at first."""
    tries: list[list[str]] = []

    def fails(command: list[str]) -> subprocess.Popen[bytes]:
        tries.append(command)
        return subprocess.Popen(["false"], stdout=subprocess.PIPE)

    monkeypatch.setattr(periodic, "CHECK_INTERVAL", 0.001)
    monkeypatch.setattr(periodic, "RENEWAL_DELAY", 0.001)
    monkeypatch.setattr(periodic, "RETRY_INTERVAL", 0.001)
    monkeypatch.setattr(job_runner, "_start", fails)
    seen = started([], certificates=True)
    try:
        await wait_until_async(lambda: len(tries) > 1)
    finally:
        seen.close()


@pytest.mark.parametrize(("code", "details"), [("NO_QUORUM", {}), ("OUTCOME_UNKNOWN", {}), ("LIMIT", {"errno": "EIO"})])
async def test_a_renewal_waits_for_quorum_and_disks(monkeypatch: pytest.MonkeyPatch, code: str, details: Any):
    """A failover takes a second. Its failed renewal must not be shown as a problem of the certificates afterwards."""
    results = iter([json.dumps({"error": {"code": code, "message": "x", **details}})] * 2 + ["{}"])
    monkeypatch.setattr(periodic, "CHECK_INTERVAL", 0.001)
    monkeypatch.setattr(periodic, "RENEWAL_DELAY", 0.001)
    monkeypatch.setattr(
        job_runner,
        "_start",
        lambda _: subprocess.Popen(["sh", "-c", 'echo "$0"', next(results)], stdout=subprocess.PIPE),
    )
    reports: list[Any] = []
    seen = started([], certificates=True)
    monkeypatch.setattr(seen, "_report", lambda check, problem: check == "certificates" and reports.append(problem))
    try:
        await wait_until_async(lambda: reports)
    finally:
        seen.close()
    assert reports == [None]


async def test_the_reason_of_a_failed_renewal_is_reported_without_advice(monkeypatch: pytest.MonkeyPatch):
    """The problem has its own advice. A long one from the command would be cut off in the middle of a command."""
    line = '{"error": {"message": "nodes/n1: quorum was lost", "hint": "run `clusterctl fs outcome 20-1`"}}'
    monkeypatch.setattr(periodic, "CHECK_INTERVAL", 0.001)
    monkeypatch.setattr(periodic, "RENEWAL_DELAY", 0.001)
    command = ["sh", "-c", 'echo "$0"; exit 1', line]
    monkeypatch.setattr(job_runner, "_start", lambda _: subprocess.Popen(command, stdout=subprocess.PIPE))
    seen = started([], certificates=True, reports=(reports := {}))
    try:
        await wait_until_async(lambda: "certificates" in reports)
    finally:
        seen.close()
    assert reports["certificates"]["text"] == "n1 cannot renew the certificates: nodes/n1: quorum was lost"


async def test_a_joining_host_gets_no_certificate(monkeypatch: pytest.MonkeyPatch):
    """If the join failed after the host received a certificate, the cluster would have to replace its authority, which
    invalidates all tokens."""
    asked: list[str] = []
    monkeypatch.setattr(periodic, "CHECK_INTERVAL", 0.001)
    monkeypatch.setattr(periodic, "RENEWAL_DELAY", 0.001)
    monkeypatch.setattr(job_runner, "_start", lambda command: asked.append("made") or subprocess.Popen(["true"]))
    seen = started(said := [], certificates=True, joining=True)
    await wait_until_async(lambda: said)
    await asyncio.sleep(0.02)
    seen.close()
    assert asked == []


def test_certificates_are_renewed_with_ordinary_priority():
    """A program that creates keys at real-time priority would delay everything else on the host."""
    with realtime_priority():
        assert job_runner._start(ORDINARY).wait() == 0
