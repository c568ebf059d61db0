"""The stream of the whole tree to a copy of it (clusterd/server/handlers/tree_stream.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from random import Random
from typing import Any

import pytest

from cfs.tree.operations import ID_BYTES, Flag, Kind, Operation
from cfs.tree.state import TreeState
from clusterd.control.tree_steps import Step, since, whole
from clusterd.mount.mirror import Mirror
from clusterd.server.handlers import tree_stream
from clusterd.server.handlers.tree_stream import TreeStream
from tests.cfs.building import mkdir, mv, op, put, rm, run
from tests.sim.tree_load import KINDS, draw


class TreeClient:
    """A client that reads `room` times and then stops. It also acts as the node, with a single TreeState."""

    def __init__(self, state: TreeState | None = None, room: int = 1 << 30) -> None:
        self.state = state or TreeState()
        self.files = self
        self.store_readable = self.store_current = True
        self.store_awaited = False
        self.last_texts: dict[str, str] | None = None
        self.room = room
        self.sent: list[Mapping[str, Any]] = []
        self.history = "h1"
        self.wake: Callable[[], None] = lambda: None

    @property
    def writable(self) -> bool:
        return self.room > 0

    def send(self, *messages: Mapping[str, Any]) -> None:
        self.room -= 1
        self.sent += [message["event"] for message in messages]

    def watch_store(self, wake: Callable[[], None]) -> Callable[[], None]:
        self.wake = wake
        return lambda: None

    def mark(self) -> dict[str, Any]:
        mark = {"node": "n1", "revision": self.state.revision, "history": self.history, "digest": "", "reason": ""}
        return {**mark, "writable": self.store_current}

    def after_events(self, callback: Callable[[], None]) -> None:
        callback()

    def step(self, known: Mapping[str, Any] | None, mark: Mapping[str, Any]) -> Step:
        self.wake()  # as if a request for a higher level had changed the store's status
        if known is None or known["history"] != self.history:
            return whole(self.state)
        return since(self.state, known["revision"])


def same(mirror: Mirror, state: TreeState) -> None:
    """Check that the copy equals the tree."""
    there = {entry.path: entry for entry in state.all_entries()}
    assert {path: (file.data, file.inode, file.revision, file.mtime) for path, file in mirror.files.items()} == {
        path: (entry.data, entry.created, entry.revision, entry.mtime) for path, entry in there.items()
    }
    for path in ["", *(path for path, entry in there.items() if entry.is_directory)]:
        assert sorted(mirror.entries_in(path)) == [entry.path.rpartition("/")[2] for entry in state.ls(path)]
    assert (mirror.size, mirror.revision) == (state.data_bytes, state.revision)


async def read(client: TreeClient, mirror: Mirror) -> set[str]:
    """Let the client read everything. Return the changed paths."""
    client.wake()
    await asyncio.sleep(0)
    changed: set[str] = set()
    while client.sent:
        for event in client.sent:
            changed |= mirror.feed(event) or set()
        client.sent.clear()
        await asyncio.sleep(0)
    return changed


@pytest.mark.parametrize("seed", range(10))
def test_the_copy_equals_the_tree_after_any_changes(seed: int) -> None:
    """Steps may contain any number of changes, including removed and recreated paths."""

    async def main() -> None:
        random, client, mirror = Random(seed), TreeClient(), Mirror()
        run(client.state, op(Kind.RAISE, data=b"\2"))
        TreeStream(client, 1, client, None)
        for _ in range(150):
            for _ in range(random.choice((1, 1, 2, 30))):
                for _, operation in draw(random, random.choice([kind for kind in KINDS if kind != "limits"])):
                    run(client.state, operation)
            await read(client, mirror)
            same(mirror, client.state)

    asyncio.run(main())


def test_steps_report_the_changed_paths() -> None:
    """The mount needs the changed paths to invalidate the kernel's caches."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        run(client.state, mkdir("a"), put("a/f"), put("g"), put("h"))
        TreeStream(client, 1, client, None)
        assert await read(client, mirror) == {"a", "a/f", "g", "h"}
        run(client.state, rm("a", recursive=True), mv("g", "h"))
        assert await read(client, mirror) == {"a", "a/f", "g", "h"}
        client.history = "h2"
        run(client.state, put("h", b"new"))
        assert await read(client, mirror) == {"h"}  # the whole tree was sent again, and one file differs
        assert await read(client, mirror) == set()

    asyncio.run(main())


def test_a_small_step_wakes_the_client_once() -> None:
    """All events of a rename leave with one system call."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        run(client.state, put("a"))
        TreeStream(client, 1, client, None)
        await read(client, mirror)
        run(client.state, mv("a", "b"))
        client.room = 1
        assert await read(client, mirror) == {"a", "b"}

    asyncio.run(main())


def test_a_large_file_is_sent_in_pieces() -> None:
    """No single event may block the daemon's loop for milliseconds."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        big, ident = Random(1).randbytes(900_000), bytes(ID_BYTES)
        for start in range(0, len(big), 250_000):
            chunk = big[start : start + 250_000]
            run(client.state, op(Kind.STAGE, data=chunk, staging=ident, offset=start))
        run(client.state, put("before"), Operation(b"x" * 16, Kind.PUT_STAGED, "big", size=len(big), staging=ident))
        TreeStream(client, 1, client, None)
        client.wake()
        await asyncio.sleep(0)
        assert not any("mark" in event for event in client.sent)  # the loop has its turn before all is over
        await read(client, mirror)
        same(mirror, client.state)
        assert len(big) / 4 > tree_stream.PIECE

    asyncio.run(main())


def test_the_copy_becomes_read_only_if_the_store_is_unreadable() -> None:
    """While the store is unreadable, the copy keeps its content and is read-only."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        run(client.state, put("a", b"old"))
        TreeStream(client, 1, client, None)
        await read(client, mirror)
        client.store_readable = False
        run(client.state, put("a", b"new"))
        await read(client, mirror)
        assert mirror.mark is not None
        assert (mirror.files["a"].data, mirror.mark["writable"]) == (b"old", False)
        client.store_readable = True
        await read(client, mirror)
        assert (mirror.files["a"].data, mirror.mark["writable"]) == (b"new", True)

    asyncio.run(main())


def test_the_copy_never_goes_back_to_an_older_tree() -> None:
    """After a restart, the daemon may be behind its copies until it has caught up."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        run(client.state, put("a", b"old"), put("a", b"new"))
        TreeStream(client, 1, client, None)
        await read(client, mirror)
        again = TreeClient()
        again.history, again.store_current = "h2", False
        run(again.state, put("a", b"old"))
        TreeStream(again, 1, again, mirror.mark)
        assert await read(again, mirror) == set()
        assert mirror.mark is not None
        assert (mirror.files["a"].data, mirror.revision, mirror.mark["writable"]) == (b"new", 2, False)
        run(again.state, put("a", b"new"), put("b"))
        again.store_current = True
        assert "b" in await read(again, mirror)
        same(mirror, again.state)

    asyncio.run(main())


def test_the_copy_follows_a_primary_with_fewer_revisions() -> None:
    """Once a primary is open, its tree is authoritative."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        run(client.state, put("a", b"old"), put("a", b"new"))
        TreeStream(client, 1, client, None)
        await read(client, mirror)
        again = TreeClient()
        again.history = "h2"
        run(again.state, put("a", b"old"))
        TreeStream(again, 1, again, mirror.mark)
        await read(again, mirror)
        same(mirror, again.state)

    asyncio.run(main())


def test_a_new_copy_waits_for_a_daemon_that_has_just_started() -> None:
    """A new copy waits at first, because the tree on the disk of a restarted daemon may be outdated."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        run(client.state, put("a", b"old"))
        client.store_current, client.store_awaited = False, True
        TreeStream(client, 1, client, None)
        await read(client, mirror)
        assert mirror.mark is None
        client.store_awaited = False  # no other member has appeared
        await read(client, mirror)
        assert mirror.files["a"].data == b"old"

    asyncio.run(main())


def test_a_client_that_does_not_read_costs_one_step() -> None:
    """All changes that a client has not read are combined in one further step."""

    async def main() -> None:
        client, mirror = TreeClient(room=1), Mirror()
        run(client.state, put("a"), put("b"))
        TreeStream(client, 1, client, None)
        for number in range(50):
            run(client.state, put("a", b"%d" % number), op(Kind.WRITE, "b", b"x", flags=Flag.TRUNCATE))
            client.wake()
            await asyncio.sleep(0)
        client.room = 1 << 30
        client.wake()
        await asyncio.sleep(0)
        assert sum("mark" in event for event in client.sent) == 2
        await read(client, mirror)
        same(mirror, client.state)

    asyncio.run(main())


def test_an_incomplete_step_does_not_change_the_copy() -> None:
    """If the connection ends during a step, the copy is unchanged, and the next connection continues from the last
    mark."""

    async def main() -> None:
        client, mirror = TreeClient(), Mirror()
        run(client.state, put("a", b"old"))
        first = TreeStream(client, 1, client, None)
        await read(client, mirror)
        run(client.state, put("a", b"new"), put("b", bytes(tree_stream.PIECE)))
        client.room = 1
        client.wake()
        await asyncio.sleep(0)
        assert [mirror.feed(event) for event in client.sent] == [None]
        assert mirror.files["a"].data == b"old"
        first.close()
        mirror.restart()
        client.sent.clear()
        client.room = 1 << 30
        TreeStream(client, 2, client, mirror.mark)
        assert await read(client, mirror) == {"a", "b"}
        same(mirror, client.state)

    asyncio.run(main())


async def test_a_restart_is_announced_once_and_before_the_tree_becomes_read_only() -> None:
    client = TreeClient()
    TreeStream(client, 1, client, None)
    await read(client, Mirror())
    client.last_texts, client.store_current = {".vmlist": "guests"}, False
    client.wake()
    client.wake()
    assert [*client.sent[0].items(), *map(list, client.sent[1:])] == [("restarting", client.last_texts), ["mark"]]
