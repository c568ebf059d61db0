"""Tests when the daemon reads its store back (docs/reference/guarantees.md, S7)."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path

import pytest

from cfs.io import files
from clusterd.control.responses.status import Verification
from clusterd.daemon import store_verifier
from clusterd.daemon.store_verifier import INTERVAL, NAME, StoreVerifier
from tests.cfs.scenes import settled
from transport.core import SilentLog


def run_daemon(root: Path, monkeypatch: pytest.MonkeyPatch, disk_fails: bool = False) -> int:
    """Let a verifier check ten times whether a read is due. Return the number of reads."""
    monkeypatch.setattr(store_verifier, "TICK", 0.0)
    reads: list[int] = []
    monkeypatch.setattr(StoreVerifier, "_read", lambda self, index: reads.append(index) or "")
    cluster, results = settled(1), list[Verification]()

    async def run() -> None:
        verifier = StoreVerifier(root, cluster.replica(1), lambda damage: None, results.append, SilentLog())
        if disk_fails:
            cluster.replica(1).on_persisted([(0, "I/O error")], cluster.now)
            verifier.on_store_status()
            cluster.replica(1).on_persisted([(0, None)], cluster.now)
        verifier.start()
        for _ in range(10):
            await asyncio.sleep(0)
        if verifier._running is not None:
            await verifier._running
        verifier.close()

    asyncio.run(run())
    return len(reads)


@pytest.mark.parametrize(
    ("age", "disk_fails", "reads"),
    [(INTERVAL - 60, False, 0), (INTERVAL + 60, False, 1), (-3600, False, 1), (60, True, 1)],
)
def test_read_is_due_a_day_after_the_last_one_of_any_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, age: float, disk_fails: bool, reads: int
) -> None:
    """It is also due after the clock went back, and after a disk error. The next process does not repeat it."""
    files.write_line(tmp_path / NAME, json.dumps({"time": time.time() - age, "damage": None, "repaired": False}))
    assert run_daemon(tmp_path, monkeypatch, disk_fails) == reads
    assert run_daemon(tmp_path, monkeypatch) == 0


def test_first_read_is_due_a_day_after_the_store_was_created(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "CURRENT").touch()
    assert run_daemon(tmp_path, monkeypatch) == 0
    monkeypatch.setattr(time, "time", lambda: (tmp_path / "CURRENT").stat().st_mtime + INTERVAL + 1)
    assert run_daemon(tmp_path, monkeypatch) == 1
