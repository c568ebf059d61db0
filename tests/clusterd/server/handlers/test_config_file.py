"""Changes to corosync.conf in the tree are active on all members before the tree changes, or are refused everywhere."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from cfs.errors import Conflict, Denied, NoSuchEntry
from clusterd.control.errors import ConfigRefused
from clusterd.control.requests.files import Part
from clusterd.paths import CONFIGURATION
from clusterd.server.handlers import cluster_problems
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.config_clients import NEW, SECOND, THIRD, Socket, ahead, everywhere, formed
from transport.errors import NoQuorum, OutcomeUnknown


def test_a_written_text_is_active_before_the_writer_is_answered() -> None:
    """All members run a written text, and show it in the tree, before the writer is answered."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 2)
        assert (await socket.put(CONFIGURATION, SECOND))["path"] == CONFIGURATION
        assert everywhere(memory) == {(SECOND, SECOND)}
        assert socket.written == [2]
        memory.run_action(3, lambda: memory.hosts[3].node.change_config(THIRD, memory.now))
        memory.run(0.2)
        assert everywhere(memory) == {(THIRD, THIRD)}

    asyncio.run(run())


def test_the_active_configuration_is_returned_as_written() -> None:
    """Each node returns the active text byte for byte."""

    async def run() -> None:
        memory = formed()
        sockets = [Socket(memory, number) for number in (1, 2, 3)]
        assert sockets[0].backend.views.config_text() == {"config_version": 1, "text": memory.text.decode()}
        await sockets[0].put(CONFIGURATION, SECOND)
        assert [s.backend.views.config_text()["config_version"] for s in sockets] == [2, 2, 2]
        assert {s.backend.views.config_text()["text"] for s in sockets} == {SECOND.decode()}

    asyncio.run(run())


def test_a_text_can_be_prepared_in_another_file_and_moved() -> None:
    """Copy, edit and mv work, even if the copy has just been written on another node."""

    async def run() -> None:
        memory = formed()
        socket, other = Socket(memory, 2), Socket(memory, 3)
        await other.put(NEW, SECOND)
        assert everywhere(memory) == {(memory.text, None)}
        await socket.answer(socket.backend.files.mv(NEW, CONFIGURATION, socket.ident()))
        assert everywhere(memory) == {(SECOND, SECOND)}
        assert memory.hosts[1].node.replica.state.get(NEW) is None

    asyncio.run(run())


def test_partial_writes_and_transactions_are_judged_by_the_resulting_text() -> None:
    """The members check the whole text that the file would have."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        await socket.put(CONFIGURATION, memory.text)
        assert everywhere(memory) == {(memory.text, memory.text)}
        at = memory.text.index(b"config_version: 1") + len(b"config_version: ")
        await socket.answer(socket.backend.files.write(CONFIGURATION, at, b"2", False, socket.ident()))
        assert everywhere(memory) == {(SECOND, SECOND)}
        parts = [Part(op="put", path="tmp", data=THIRD), Part(op="mv", path="tmp", to=CONFIGURATION)]
        await socket.answer(socket.backend.files.transaction([], parts, socket.ident()))
        assert everywhere(memory) == {(THIRD, THIRD)}

    asyncio.run(run())


def test_a_refused_text_changes_nothing_and_is_explained() -> None:
    """The log contains every reason with its line, because a mounted file system returns only an errno."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 2)
        await socket.put(CONFIGURATION, SECOND)
        for text, reason in (
            (SECOND.replace(b"version: 2", b"version: x"), "corosync.conf:2: "),
            (memory.text, "config_version is 1, but 2 is active"),
            (SECOND + b"# another one", "raise it to 3 or more"),
        ):
            await socket.put(NEW, text)
            with pytest.raises(ConfigRefused) as refused:
                await socket.answer(socket.backend.files.mv(NEW, CONFIGURATION, socket.ident()))
            assert reason in refused.value.problems[0]
            assert socket.told[-1] == refused.value.problems
            assert everywhere(memory) == {(SECOND, SECOND)}
            assert memory.hosts[3].node.replica.state.cat(NEW) == text
        with pytest.raises(Denied):
            await socket.answer(socket.backend.files.rm(CONFIGURATION, False, socket.ident()))
        assert "cannot be removed" in socket.told[-1][0]
        with pytest.raises(NoSuchEntry):
            await socket.answer(socket.backend.files.mv("nothing", CONFIGURATION, socket.ident()))
        with pytest.raises(Conflict):
            await socket.put(CONFIGURATION, THIRD, revision=99)
        assert everywhere(memory) == {(SECOND, SECOND)}

    asyncio.run(run())


@pytest.mark.slow
def test_a_write_activates_a_text_on_a_node_that_is_ahead() -> None:
    """A node that is ahead can activate its own text, or a new text based on the one in the tree."""

    async def run() -> None:
        memory = ahead()
        socket = Socket(memory, 1)
        await socket.put(CONFIGURATION, THIRD)
        assert everywhere(memory) == {(THIRD, THIRD)}
        memory, fourth = ahead(), config_text(3, version=4)
        socket = Socket(memory, 1)
        await socket.put(CONFIGURATION, fourth, socket.node.replica.state.stat(CONFIGURATION).revision)
        assert everywhere(memory) == {(fourth, fourth)}

    asyncio.run(run())


def test_a_text_replaced_after_the_agreement_is_not_moved() -> None:
    """The agreed text is active and in the tree, the newer one stays in `.new`, and the client gets OutcomeUnknown."""

    async def run() -> None:
        memory = formed()
        socket, other = Socket(memory, 2), Socket(memory, 3)
        await socket.put(CONFIGURATION, memory.text)
        await socket.put(NEW, SECOND)
        late: list[asyncio.Future[Any]] = []

        def write() -> None:
            socket.between = lambda: None
            late.append(asyncio.ensure_future(other.backend.files.put(NEW, THIRD, None, other.ident())))

        moving = asyncio.ensure_future(socket.backend.files.mv(NEW, CONFIGURATION, socket.ident()))
        held: list[Any] = []
        told = socket.backend.on_concluded
        socket.backend.on_concluded = lambda *words: held.append(words)  # type: ignore[method-assign]
        socket.between = write
        while not (late and late[0].done()):
            await socket.step()
            await other.step()
        told(*held[0])
        with pytest.raises(OutcomeUnknown, match="configuration version 2 is active"):
            await socket.answer(moving)
        assert everywhere(memory) == {(SECOND, SECOND)}
        assert memory.hosts[1].node.replica.state.cat(NEW) == THIRD

    asyncio.run(run())


def test_a_repeated_request_gets_the_same_answer() -> None:
    """A request that is repeated on another connection gets the same answer as the first."""

    async def run() -> None:
        memory = formed()
        socket, other = Socket(memory, 2), Socket(memory, 3)
        await socket.put(NEW, SECOND)
        ident = socket.ident()
        moving, again = (asyncio.ensure_future(socket.backend.files.mv(NEW, CONFIGURATION, ident)) for _ in range(2))
        first = await socket.answer(moving)
        assert await again == first
        assert await other.answer(other.backend.files.mv(NEW, CONFIGURATION, ident)) == first

    asyncio.run(run())


def test_a_request_repeated_after_a_crash_between_its_steps_succeeds() -> None:
    """The file has followed the active text, so the revision that the client has seen is outdated, but accepted for the
    same text."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 2)
        await socket.put(CONFIGURATION, SECOND)
        seen = socket.node.replica.state.stat(CONFIGURATION).revision
        memory.run_action(2, lambda: memory.hosts[2].node.change_config(THIRD, memory.now))
        memory.run(0.2)
        assert everywhere(memory) == {(THIRD, THIRD)}
        assert (await socket.put(CONFIGURATION, THIRD, seen))["path"] == CONFIGURATION
        with pytest.raises(Conflict):
            await socket.put(CONFIGURATION, config_text(3, version=4), seen)

    asyncio.run(run())


def test_a_transaction_can_release_a_lock_of_this_node() -> None:
    """The preliminary check takes the lock's owner into account."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 2)
        await socket.put(CONFIGURATION, memory.text)
        await socket.answer(socket.backend.files.mkdir("priv/lock/x", True, socket.ident()))
        parts = [Part(op="put", path=CONFIGURATION, data=SECOND), Part(op="rm", path="priv/lock/x")]
        await socket.answer(socket.backend.files.transaction([], parts, socket.ident()))
        assert everywhere(memory) == {(SECOND, SECOND)}
        assert socket.node.replica.state.get("priv/lock/x") is None

    asyncio.run(run())


def test_a_change_completes_after_its_client_has_disconnected() -> None:
    """Once the members have agreed, the change is completed in full."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 2)
        await socket.put(NEW, SECOND)
        moving = asyncio.ensure_future(socket.backend.files.mv(NEW, CONFIGURATION, socket.ident()))
        socket.between = lambda: moving.cancel() and None
        with pytest.raises(asyncio.CancelledError):
            await socket.answer(moving)
        for _ in range(20):
            await socket.step()
        assert everywhere(memory) == {(SECOND, SECOND)}
        assert memory.hosts[1].node.replica.state.get(NEW) is None

    asyncio.run(run())


def test_without_quorum_and_in_local_mode() -> None:
    """Without quorum, the write is refused. In local mode, corosync.conf is an ordinary file."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        memory.kill(2)
        memory.kill(3)
        memory.run(5.0)
        with pytest.raises(NoQuorum):
            await socket.put(CONFIGURATION, SECOND)
        assert everywhere(memory) == {(memory.text, None)}
        memory = formed()
        socket = Socket(memory, 1)
        socket.local = True
        await socket.put(CONFIGURATION, b"no configuration at all")
        await socket.answer(socket.backend.files.rm(CONFIGURATION, False, socket.ident()))
        assert everywhere(memory) == {(memory.text, None)}

    asyncio.run(run())


def test_comments_in_another_encoding_are_preserved() -> None:
    """Clients see the text as UTF-8, and unchanged lines keep their original bytes."""

    async def run() -> None:
        present = b"# B\xfcro\n" + config_text(3)
        memory = MemoryCluster(3, present)
        memory.run(2.0)
        socket = Socket(memory, 1)
        text = socket.backend.views.config_text()["text"].replace("config_version: 1", "config_version: 2")
        await socket.answer(socket.backend.admin.configure(text.encode(), 1, False))
        assert socket.node.active_config.config.text == present.replace(b"config_version: 1", b"config_version: 2")

    asyncio.run(run())


async def test_a_node_added_by_another_program_is_refused_without_leftovers() -> None:
    """Proxmox VE's `pvecm addnode` first makes the node's directories, then replaces corosync.conf."""
    memory = formed()
    socket = Socket(memory, 2)
    await socket.put(CONFIGURATION, memory.text)
    before = memory.hosts[1].node.replica.state.ls(recursive=True)

    async def add(text: bytes) -> str:
        for name in ("priv", "qemu-server"):
            await socket.answer(socket.backend.files.mkdir(f"nodes/n4/{name}", True, socket.ident()))
        await socket.put(NEW, text)
        with pytest.raises(ConfigRefused) as refused:
            await socket.answer(socket.backend.files.mv(NEW, CONFIGURATION, socket.ident()))
        return str(refused.value)

    node = "node {\n  name: n4\n  nodeid: 4\n  ring0_addr: 10.0.0.4\n  }\n"
    text = SECOND.replace(b"nodelist {\n", f"nodelist {{\n  {node}".encode())
    assert await add(text) == "n4 cannot be added this way: run `clusterctl join 10.0.0.2` on n4"
    left = memory.hosts[1].node.replica.state.ls(recursive=True)
    assert [entry.path for entry in left] == [entry.path for entry in before if entry.path] + ["nodes"]
    await add(text.replace(b"totem {\n", b"totem {\n merge: 300\n"))  # a user may want to keep an edited file
    assert memory.hosts[1].node.replica.state.get(NEW) is not None


async def test_a_refused_node_is_a_problem_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    """The other program shows only an errno, so `clusterctl status` names the command that adds the node."""
    monkeypatch.setattr(cluster_problems, "REFUSED_JOIN_TIME", 1.0)
    memory = formed()
    socket = Socket(memory, 2)
    node = b"nodelist {\n  node {\n  name: n4\n  nodeid: 4\n  ring0_addr: 10.0.0.4\n  }\n"
    with pytest.raises(ConfigRefused):
        await socket.put(CONFIGURATION, SECOND.replace(b"nodelist {\n", node))
    (problem,) = socket.views.problems.update().problems
    assert problem["code"] == "foreign_join" and "n4" in problem["text"]
    assert problem["fix"] == "on n4: clusterctl join 10.0.0.2"
    memory.run(1.0)
    assert not socket.views.problems.update().problems
