"""Metrics reach RRD files through the real rrdcached."""

from __future__ import annotations

import re
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.compat.listener import rrd_files
from clusterd.compat.listener.rrd_files import VERSION_8, VERSION_9, Layout, RrdFiles
from tests.harness.processes import DIE_WITH_US
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.needs("rrdcached")]
START = 1_800_000_000  # a multiple of the step


@pytest.fixture
def rrdcached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Start rrdcached. Return its socket."""
    files, path = tmp_path / "db", tmp_path / "socket"
    files.mkdir()
    monkeypatch.setattr(rrd_files, "DIRECTORY", files)
    monkeypatch.setattr(rrd_files, "SOCKET", path)
    process = subprocess.Popen(
        [*DIE_WITH_US, "rrdcached", "-g", "-B", "-b", str(files), "-l", f"unix:{path}", "-p", str(tmp_path / "pid")]
    )
    wait_until(path.exists)
    yield path
    process.terminate()
    process.wait()


def ask(path: Path, command: str) -> list[str]:
    """Return rrdcached's response."""
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as lines:
        connection.connect(str(path))
        connection.sendall(f"{command}\n".encode())
        count = int(lines.readline().split()[0])
        assert count >= 0
        return [lines.readline().strip() for _ in range(count)]


def node(time: int, received: int) -> str:
    return f"pve2-node/hp1:5000::{time}:0.5:4:0.1:0:100:50:10:1:200:20:{received}:0"


async def test_metrics_are_stored(rrdcached: Path) -> None:
    """A file is created with its first sample. Samples that are already stored are not sent again."""
    files = RrdFiles(VERSION_8)
    for step in range(4):
        lines = [node(START + 60 * step, 6000 * step), f"pve2-storage/hp1/local:{START + 60 * step}:9:1"]
        assert await files.store(lines) == ""
    assert await RrdFiles(VERSION_8).store(lines) == ""  # after a restart
    rows = ask(rrdcached, f"FETCH pve2-node/hp1 AVERAGE {START} {START + 120}")
    names = next(row for row in rows if row.startswith("DSName")).split()[1:]
    (values,) = (row.split()[1:] for row in rows if row.startswith(f"{START + 120}:"))
    assert (names[0], float(values[0])) == ("loadavg", 0.5)
    assert (names[10], float(values[10])) == ("netin", 100.0)  # bytes per second
    assert ask(rrdcached, "INFO pve2-storage/hp1/local")


@pytest.mark.parametrize("layout, columns, rows", [(VERSION_8, 12, {70}), (VERSION_9, 19, {1440, 570})])
async def test_new_files_have_all_columns_and_archives(
    rrdcached: Path, layout: Layout, columns: int, rows: set[int]
) -> None:
    assert await RrdFiles(layout).store([node(START, 0)]) == ""
    info = ask(rrdcached, f"INFO {layout.kinds['node'].directory}/hp1")
    assert len([line for line in info if re.match(r"ds\[\w+\].index", line)]) == columns
    assert {int(line.split()[-1]) for line in info if re.match(r"rra\[\d+\].rows", line)} == rows


async def test_errors_are_returned(rrdcached: Path) -> None:
    (rrd_files.DIRECTORY / "pve2-node").mkdir()
    (rrd_files.DIRECTORY / "pve2-node/hp1").write_text("not an RRD file")
    assert "RRD Error" in await RrdFiles(VERSION_8).store([node(START, 0)])
