"""The daemon runs jobs in processes of their own (clusterd/daemon/job_runner.py)."""

from __future__ import annotations

import subprocess

import pytest

from clusterd.client import Timeout
from clusterd.daemon import job_runner
from clusterd.daemon.job_runner import Crashed, run_job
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


@pytest.mark.full
async def test_the_renewal_creates_missing_certificates(node: ServedNode):
    assert (await run_job(node.path, "renew", timeout=60))["made"]
    assert node.backend.files.stat(AUTHORITY)["size"]
