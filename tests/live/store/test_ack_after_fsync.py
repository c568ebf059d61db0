"""Acknowledgements are sent only after the fsyncs of the required set, as strace shows.

See docs/reference/guarantees.md, S1.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from clusterd.client import AsyncClient
from clusterd.control import frames
from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until
from tests.live.store.tracing import (
    Call,
    find_acknowledged,
    find_early_answers,
    find_synced,
    read_trace,
    trace_processes,
)

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]
NODES = (1, 2, 3)
MAJORITY = 2
ONE_BY_ONE, AT_ONCE = 60, 100


def write_files(cluster: Cluster) -> list[str]:
    """Write files one by one through node 1, then many at once through the others. Return their names."""
    with cluster.client(1) as client:
        names = [f"single-{number:04}-end" for number in range(ONE_BY_ONE)]
        for name in names:
            client.put(name, name.encode() * 5)

    async def many(node: int) -> list[str]:
        names = [f"many-{node}-{number:04}-end" for number in range(AT_ONCE)]
        async with AsyncClient(cluster.client(node).path) as client:
            await asyncio.gather(*(client.put(name, b"x" * 100, timeout=30.0) for name in names))
        return names

    async def both() -> list[list[str]]:
        return await asyncio.gather(many(2), many(3))

    return names + [name for several in asyncio.run(both()) for name in several]


def on_all_disks(cluster: Cluster, revision: int) -> bool:
    store = cluster.status(1)["store"]
    return bool(store["durable_revision"] >= revision and store["durable_on"] == list(NODES))


@pytest.mark.system
@pytest.mark.needs("root", "strace")
def test_every_fsync_returns_before_its_acknowledgement_leaves(lab: Lab, tmp_path: Path) -> None:
    """Every write is on the required disks before its acknowledgement is sent."""
    cluster = lab(3, "totem.token=5000")  # a traced daemon is slow
    with trace_processes({node: cluster.pid(node) for node in NODES}, tmp_path) as files:
        names = write_files(cluster)
        # The answers need only two disks, but the records are checked on all three.
        last = max(cluster.status(node)["store"]["revision"] for node in NODES)
        wait_until(lambda: on_all_disks(cluster, last), "on all disks")
    calls = {node: read_trace(file.read_text()) for node, file in files.items()}
    acks = [ack for node in NODES for ack in find_acknowledged(node, calls[node])]
    assert sorted(ack.path for ack in acks) == sorted(names)
    disks = {node: find_synced(calls[node], names) for node in NODES}
    assert all(found.keys() == set(names) for found in disks.values()), "records were not found in the traces"
    assert find_early_answers(acks, disks, MAJORITY) == []
    # The check must find each single fsync that returns later.
    alone = [ack for ack in acks if ack.path.startswith("single")]  # no later fsync had ended before their answers
    for ack in alone[::6]:
        late = _delay_fsync(calls[ack.node], disks[ack.node][ack.path], ack.at)
        moved = {**disks, ack.node: find_synced(late, names)}
        assert any(problem.startswith(ack.path) for problem in find_early_answers(acks, moved, MAJORITY)), ack


def _delay_fsync(calls: list[Call], returned: float, at: float) -> list[Call]:
    """Return the trace with the fsync that ended at `returned` delayed until just after `at`."""
    return [
        replace(call, ended=at + 1e-6) if call.ended == returned and call.name.startswith("f") else call
        for call in calls
    ]


def _line(thread: int, at: float, call: str, data: bytes, rest: str) -> str:
    written = '"' + "".join(f"\\x{byte:02x}" for byte in data) + '"'
    return f"{thread} {at:.9f} {call}, {written}, {rest}" if data else f"{thread} {at:.9f} {call}{rest}"


def _trace(ack: float, synced: float, result: int = 0) -> str:
    """Return the trace of a daemon: request at 1, write at 2, fsync from 3 to `synced`, answer at `ack`."""
    client, log = '7<UNIX-STREAM:[5->4,"\\x2f\\x73"]>', "9<\\x2f\\x31\\x2e\\x6c\\x6f\\x67>"
    request = frames.pack({"id": 1, "op": "fs_put", "args": {"path": "name", "data": b"x"}})
    answer = frames.pack({"id": 1, "ok": {"durable_on": [1]}})
    lines = [
        (1.0, _line(1, 1.0, f"read({client}", request, f"65536) = {len(request)} <0.000001000>")),
        (2.0, _line(2, 2.0, f"pwrite64({log}", b"..name..", "8, 0) = 8 <0.000001000>")),
        (3.0, _line(2, 3.0, f"fdatasync({log}", b"", " <unfinished ...>")),
        (synced, f"2 {synced:.9f} <... fdatasync resumed>) = {result} <0.1>"),
        (ack, _line(1, ack, f"write({client}", answer, f"{len(answer)}) = {len(answer)} <0.000001000>")),
    ]
    return "\n".join(text for _, text in sorted(lines))


@pytest.mark.parametrize(
    ("ack", "synced", "result", "good"), [(5.0, 4.0, 0, True), (4.0, 5.0, 0, False), (5.0, 4.0, -1, False)]
)
def test_only_a_successful_fsync_before_the_answer_counts(ack: float, synced: float, result: int, good: bool) -> None:
    """An fsync counts only if it started after the write, succeeded, and returned before the answer."""
    calls = read_trace(_trace(ack, synced, result))
    found = find_early_answers(find_acknowledged(1, calls), {1: find_synced(calls, ["name"])}, 1)
    assert found == [] if good else found == ["name: acknowledged by node 1 while on disk on [] only"]
