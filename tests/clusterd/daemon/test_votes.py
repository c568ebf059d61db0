"""The daemon changes votes for programs of corosync in one job at a time."""

from __future__ import annotations

import asyncio

import pytest

from clusterd.daemon import votes
from transport.errors import QueueFull


async def test_a_second_change_is_refused_until_the_job_has_ended(monkeypatch: pytest.MonkeyPatch):
    """The job outlives a cancelled caller, so a program cannot start more jobs by reconnecting."""
    started, running, release = list[tuple[str, ...]](), asyncio.Event(), asyncio.Event()

    async def run_job(socket: str, name: str, *arguments: str, timeout: float) -> None:
        started.append(arguments)
        running.set()
        await release.wait()

    monkeypatch.setattr(votes, "run_job", run_job)
    changer = votes.VoteChanger("")
    first = asyncio.create_task(changer.change(1, 2))
    await running.wait()
    first.cancel()
    await asyncio.wait([first])
    with pytest.raises(QueueFull):
        await asyncio.wait_for(changer.change(2, 3), 5)
    release.set()
    await asyncio.sleep(0)
    await changer.change(3, 4)
    assert started == [("1", "2"), ("3", "4")]
