"""The daemon runs jobs in processes of their own (clusterd/daemon/job_runner.py)."""

from __future__ import annotations

import asyncio
import gc
import subprocess
import threading
from typing import Any

import pytest

from clusterd.client import Timeout
from clusterd.daemon import job_runner
from clusterd.daemon.job_runner import Crashed, run_job
from clusterd.host.own_thread import run_in_own_thread
from clusterd.paths import AUTHORITY
from tests.clusterd.conftest import ServedNode
from tests.harness.waiting import wait_until_async


def replace_job(monkeypatch: pytest.MonkeyPatch, script: str) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE)
    monkeypatch.setattr(job_runner, "_start", lambda _: process)
    return process


async def test_a_warning_before_the_result_is_ignored(monkeypatch: pytest.MonkeyPatch):
    replace_job(monkeypatch, """echo deprecated; echo '{"made": []}'""")
    assert await run_job("", "renew", timeout=60) == {"made": []}


async def test_a_crash_is_reported_with_its_output(monkeypatch: pytest.MonkeyPatch):
    replace_job(monkeypatch, "echo MemoryError; exit 1")
    with pytest.raises(Crashed, match="MemoryError"):
        await run_job("", "renew", timeout=60)


async def test_a_job_that_hangs_is_killed(monkeypatch: pytest.MonkeyPatch):
    process = replace_job(monkeypatch, "exec sleep 600")
    with pytest.raises(Timeout):
        await run_job("", "renew", timeout=0.01)
    await wait_until_async(lambda: process.poll() == -9)


async def test_a_job_is_killed_if_its_caller_is_cancelled_while_it_starts(monkeypatch: pytest.MonkeyPatch):
    process, entered, go = replace_job(monkeypatch, "exec sleep 60"), threading.Event(), threading.Event()

    def start(_: list[str]) -> subprocess.Popen[bytes]:
        entered.set()
        go.wait()
        return process

    monkeypatch.setattr(job_runner, "_start", start)
    caller = asyncio.create_task(run_job("", "renew", timeout=60))
    await wait_until_async(entered.is_set)
    caller.cancel()
    await asyncio.wait([caller])
    go.set()
    await wait_until_async(lambda: process.poll() == -9)


async def test_an_error_is_not_logged_if_the_caller_is_cancelled_while_the_thread_starts(
    monkeypatch: pytest.MonkeyPatch,
):
    """The error of a killed job contains its output, which may be a part of a private file."""
    loop, logged, starts = asyncio.get_running_loop(), list[object](), list[Any]()

    def fail() -> None:
        raise Crashed("secret")

    def start_later(_: None, start: object) -> asyncio.Future[None]:
        starts.append(start)
        return loop.create_future()

    with monkeypatch.context() as patch:
        patch.setattr(loop, "call_exception_handler", logged.append)
        patch.setattr(loop, "run_in_executor", start_later)
        caller = asyncio.create_task(run_in_own_thread(fail))
        await wait_until_async(lambda: starts)
        caller.cancel()
        await asyncio.wait([caller])
        starts.pop().__self__.run()
        del caller
        await asyncio.sleep(0)
        gc.collect()
    assert logged == []


@pytest.mark.full
async def test_the_renewal_creates_missing_certificates(node: ServedNode):
    assert (await run_job(node.path, "renew", timeout=60))["made"]
    assert node.backend.files.stat(AUTHORITY)["size"]
