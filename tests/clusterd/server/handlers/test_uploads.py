"""The queue of large files."""

from __future__ import annotations

import asyncio

import pytest

from clusterd.server.handlers.uploads import Share, Uploads
from transport.errors import NoQuorum, QueueFull


def uploads(size: int = 10, count: int = 2, waiting: int = 100) -> Uploads:
    return Uploads(asyncio.get_running_loop(), lambda: Share(size, count), waiting)


async def start_upload(queue: Uploads, size: int) -> asyncio.Task[None]:
    task = asyncio.ensure_future(queue.enter(size))
    await asyncio.sleep(0)
    return task


async def test_uploads_start_while_they_fit():
    """Uploads start while their number and their total size are within the share."""
    queue = uploads(size=10, count=3)
    tasks = [await start_upload(queue, size) for size in (4, 6, 1)]
    assert [task.done() for task in tasks] == [True, True, False]
    queue.leave(4)
    await asyncio.sleep(0)
    assert tasks[2].done()


async def test_a_single_upload_may_exceed_the_share():
    """An upload that is larger than the share starts if it is the only one."""
    queue = uploads(size=10)
    assert (await start_upload(queue, 50)).done()


async def test_uploads_start_in_the_order_of_arrival():
    """A small upload does not overtake a large one that is waiting."""
    queue = uploads(size=10)
    first, large, small = [await start_upload(queue, size) for size in (6, 8, 2)]
    assert (first.done(), large.done(), small.done()) == (True, False, False)
    queue.leave(6)
    await asyncio.sleep(0)
    assert (large.done(), small.done()) == (True, True)


async def test_a_cancelled_upload_makes_room_for_the_next():
    """The next upload starts when a waiting one is cancelled."""
    queue = uploads(size=10)
    await start_upload(queue, 6)
    large, small = await start_upload(queue, 8), await start_upload(queue, 2)
    large.cancel()
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert (large.cancelled(), small.done()) == (True, True)


async def test_an_upload_cancelled_at_its_start_frees_its_room():
    """An upload that is cancelled at the moment of its start does not keep its share."""
    queue = uploads(size=10)
    await start_upload(queue, 10)
    second, third = await start_upload(queue, 10), await start_upload(queue, 10)
    queue.leave(10)
    second.cancel()
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert (second.cancelled(), third.done()) == (True, True)


async def test_the_size_of_waiting_uploads_is_limited():
    """An upload is refused if the waiting ones exceed the memory limit."""
    queue = uploads(size=10, waiting=20)
    await start_upload(queue, 10)
    await start_upload(queue, 15)
    with pytest.raises(QueueFull):
        await queue.enter(6)
    assert not (await start_upload(queue, 5)).done()


async def test_all_waiting_uploads_can_be_refused():
    """All waiting uploads get the error with which a leaving node refuses them."""
    queue = uploads(size=10)
    await start_upload(queue, 10)
    waiting = [await start_upload(queue, 5) for _ in range(3)]
    queue.refuse(NoQuorum("leaving"))
    await asyncio.sleep(0)
    assert all(isinstance(task.exception(), NoQuorum) for task in waiting)
    queue.leave(10)
    assert (await start_upload(queue, 10)).done()
