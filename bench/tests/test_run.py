"""The benchmark as started by users: it writes its results, cleans up after Ctrl-C, and rejects invalid input."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench import results
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full]
ROOT = Path(__file__).resolve().parents[2]


def start(*arguments: str) -> subprocess.Popen[str]:
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "bench", "--peers", "none", *arguments]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment)


def test_a_short_run_writes_what_it_prints(tmp_path: Path) -> None:
    """A short run writes its latencies, facts about the machine, and a line for the finished suite, even if the
    directory's path is too long for a socket."""
    file = tmp_path / "out.jsonl"
    deep = tmp_path / ("d" * 100)
    deep.mkdir()
    run = start("latency", "--samples", "40", "--rounds", "1", "--json", str(file), "--dir", str(deep))
    told, errors = run.communicate(timeout=100)
    assert (run.returncode, errors) == (0, "")
    assert "64 B, one at a time, in the last of three" in told
    rows = results.read(file)
    assert results.done(rows) == {"latency"}
    assert {row["subject"] for row in rows if row["suite"] == "latency" and "p50" in row} == {"clusterd"}


def test_nothing_is_left_after_an_interruption(tmp_path: Path) -> None:
    """After Ctrl-C all daemons, directories and networks are removed, and the exit status is 130."""
    run = start("idle", "--json", str(tmp_path / "out.jsonl"), "--dir", str(tmp_path))
    sockets = wait_until(lambda: list(tmp_path.glob("clusterd-bench-*/n*/clusterd.sock")), timeout=60)
    assert sockets
    run.send_signal(signal.SIGINT)
    _, errors = run.communicate(timeout=30)
    assert run.returncode == 130
    assert errors == "bench: interrupted; nothing is left running\n"
    assert list(tmp_path.glob("clusterd-bench-*")) == []
    assert list(Path("/run").glob(f"netns/clusterd-bench-{run.pid}-*")) == []


def test_a_file_without_results_is_refused_before_anything_runs(tmp_path: Path) -> None:
    """A file without results is rejected with one line, before anything is measured."""
    file = tmp_path / "old.jsonl"
    file.write_text("nothing\n")
    run = start("idle", "--compare", str(file))
    _, errors = run.communicate(timeout=30)
    assert run.returncode == 2
    assert errors == f"bench: {file} contains no results: it must be a file written by this benchmark\n"
