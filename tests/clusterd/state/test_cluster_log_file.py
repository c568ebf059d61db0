"""Tests the copy of the cluster log on disk (clusterd/state/cluster_log_file.py)."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from cfs.node_status.log_shares import LONG_ENTRIES
from cfs.node_status.service import EntryLogged, NodeStatus
from clusterd.state import cluster_log_file
from clusterd.state.cluster_log_file import SLACK, ClusterLogFile
from tests.harness.waiting import wait_until_async
from transport.core import SilentLog


class Node:
    """A node that writes to the cluster log and keeps it in a file."""

    def __init__(self, path: Path, *listed: int) -> None:
        self.status = NodeStatus(1, listed or (1, 2), SilentLog())
        self.file = ClusterLogFile(path, self.status, SilentLog())
        self.file.load()
        self.file.start(asyncio.get_running_loop())
        self._time = 0

    def write(self, *texts: str) -> None:
        for text in texts:
            self._time += 1
            self.status.write_log_entry(self._time, "root@pam", "test", 7, 6, text)
        while self.status.events:
            event = self.status.events.popleft()
            assert isinstance(event, EntryLogged)
            self.file.append(event.node, event.entry)

    async def close(self) -> None:
        await asyncio.to_thread(self.file.close)

    def texts(self) -> list[str]:
        return [entry.text for _, entry in self.status.log.newest(10_000)]


def read(path: Path) -> list[str]:
    """Return the texts that a node would restore from the file, newest first."""
    status = NodeStatus(1, (1, 2), SilentLog())
    ClusterLogFile(path, status, SilentLog()).load()
    return [entry.text for _, entry in status.log.newest(10_000)]


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(cluster_log_file, "INTERVAL", 0.001)
    monkeypatch.setattr(cluster_log_file, "RETRY", 0.001)
    return tmp_path / cluster_log_file.NAME


async def saved(path: Path, *texts: str) -> bytes:
    """Write entries, each in a record of its own, and return the file's content."""
    for text in texts:
        node = Node(path)
        node._time = len(node.texts())
        node.write(text)
        await node.close()
    return path.read_bytes()


async def test_a_restarted_node_has_the_same_log(path: Path):
    node = Node(path)
    node.write("one", "two")
    await node.close()
    restarted = Node(path)
    assert restarted.texts() == ["two", "one"]
    assert restarted.status.log.node_log(1).digest == node.status.log.node_log(1).digest
    assert not restarted.status.events and not restarted.status.has_output


async def test_entries_are_written_while_the_node_runs(path: Path):
    """The log survives a power cut, without an orderly end."""
    node = Node(path)
    for text in ("one", "two"):
        node.write(text)
        await wait_until_async(lambda text=text: text in read(path))


@pytest.mark.parametrize("size", range(1, 60, 7))
async def test_an_incomplete_last_record_is_skipped(path: Path, size: int):
    """New entries are not appended to it."""
    data = await saved(path, "one", "two")
    path.write_bytes(data[:-size])
    node = Node(path)
    assert node.texts() == ["one"]
    node.write("three")
    await node.close()
    assert read(path) == ["three", "one"]


async def test_a_damaged_record_does_not_hide_the_others(path: Path):
    data = await saved(path, "one", "two", "three")
    path.write_bytes(data.replace(b"two", b"twx"))
    assert read(path) == ["three", "one"]


@pytest.mark.parametrize("data", [b"", b"\0" * 100_000, b"\xff" * 100, b"another format\n"])
async def test_unknown_content_is_replaced(path: Path, data: bytes):
    path.write_bytes(data)
    node = Node(path)
    node.write("one")
    await node.close()
    assert read(path) == ["one"]


async def test_a_file_that_cannot_be_read_or_written_does_not_matter(path: Path):
    """The entries are written once that is possible."""
    path.mkdir()
    node = Node(path)
    node.write("one")
    node.file._write_collected()
    async with asyncio.timeout(10):
        while node.file._writing is not None:
            await asyncio.sleep(0)
        path.rmdir()
    await wait_until_async(lambda: read(path) == ["one"])


async def test_entries_that_overtake_a_slow_disk_are_not_lost(path: Path, monkeypatch: pytest.MonkeyPatch):
    """Even if there are too many while an earlier write has not ended."""
    monkeypatch.setattr(cluster_log_file, "MAX_UNSAVED", 3)
    node = Node(path)
    node.write("first")
    node.file._write_collected()
    node.write(*map(str, range(9)))
    async with asyncio.timeout(10):
        while "first" not in read(path):
            await asyncio.sleep(0)
    await node.close()
    assert read(path) == node.texts()


async def test_the_size_of_the_file_is_limited(path: Path):
    node = Node(path)
    largest = 0
    for _ in range(30):
        node.write(*["x" * 4000] * 10)
        await node.close()
        node.file.start(asyncio.get_running_loop())
        await asyncio.sleep(0)
        largest = max(largest, path.stat().st_size)
    assert LONG_ENTRIES * 4000 < largest < 2 * LONG_ENTRIES * 4100 + SLACK + 50_000
    assert read(path) == node.texts()
