"""Reloads and other changes of the active configuration: mistakes, dry runs, confirmations and rollbacks."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from clusterd.control.errors import ConfigRefused
from clusterd.paths import CONFIGURATION
from quorum.overlap import TOO_MUCH
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.config_clients import SECOND, SLOWER, THIRD, Socket, ahead, everywhere, formed
from tests.clusterd.server.handlers.views import views_of
from transport.errors import NoQuorum, OutcomeUnknown, Refused


async def _change(socket: Socket, way: str, text: bytes) -> Any:
    """Change the configuration in one of the ways that users have."""
    if way == "write":
        return await socket.put(CONFIGURATION, text)
    if way == "set":
        return await socket.answer(socket.backend.admin.configure(text, 1, dry_run=False))
    socket.read_config = lambda: text  # type: ignore[method-assign]
    return await socket.answer(socket.backend.admin.reload(dry_run=way == "dry run"))


@pytest.mark.parametrize("way", ["reload", "dry run", "set", "write"])
@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        (b"memory\n", b"memory\n tokne: 5000\n", ":4: Unknown key tokne has no effect; did you mean token?"),
        (b"nodelist {", b"nothing {\n}\nnodelist {", ":6: Unknown section nothing has no effect"),
        (b"memory\n", b"memo\xe2\x80\x8bry\n", ":3: cluster_name contains an invisible character: memo<U+200B>ry"),
        (b"nodeid: 2", b"nodeid: 7", "the id of n2 cannot be changed from 2 to 7; remove the node and add it again"),
        (b"memory\n", b"memory\n token: 99999999\n", "The token timeout must be at most 60000 ms, not 99999999 ms"),
    ],
)
def test_a_slip_is_refused_whichever_way_it_comes(way: str, old: bytes, new: bytes, reason: str) -> None:
    """A change with a part that has no effect, or that would replace a node or stop the cluster, changes nothing."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        with pytest.raises(ConfigRefused) as refused:
            await _change(socket, way, SECOND.replace(old, new, 1))
        assert len(refused.value.problems) == 1 and refused.value.problems[0].endswith(reason)
        assert everywhere(memory) == {(memory.text, None)}

    asyncio.run(run())


def test_a_node_is_not_removed_by_an_edit_of_its_own_id() -> None:
    """The refusal is the same on the node itself."""

    async def run() -> None:
        memory = MemoryCluster(1)
        memory.run(2.0)
        with pytest.raises(ConfigRefused, match="the id of n1 cannot be changed from 1 to 7"):
            await _change(Socket(memory, 1), "reload", config_text(1, version=2).replace(b"nodeid: 1", b"nodeid: 7"))

    asyncio.run(run())


@pytest.mark.parametrize(("way", "refused"), [("reload", True), ("write", True), ("set", False)])
def test_a_node_is_renamed_by_the_command_that_moves_its_files(way: str, refused: bool) -> None:
    """`clusterctl rename` moves the node's files too; an editor does not."""

    async def run() -> None:
        memory = formed()
        change = _change(Socket(memory, 1), way, SECOND.replace(b"name: n2", b"name: web"))
        if refused:
            with pytest.raises(ConfigRefused, match="run `clusterctl node rename n2 web`"):
                await change
        else:
            await change

    asyncio.run(run())


def test_unknown_names_stay_valid_in_a_running_cluster() -> None:
    """A cluster that has started with an unknown name can change everything else, and can return to it."""

    async def run() -> None:
        odd = config_text(3, totem=" tokne: 5\n")
        memory = MemoryCluster(3, odd)
        memory.run(2.0)
        socket = Socket(memory, 1)
        await _change(socket, "reload", SECOND)
        await socket.answer(socket.backend.admin.config_back())
        assert everywhere(memory) == {(odd.replace(b"config_version: 1", b"config_version: 3"), None)}
        await _change(socket, "reload", config_text(3, version=4, totem=" tokne: 5\n token: 900\n"))

    asyncio.run(run())


def test_a_setting_without_effect_is_reported() -> None:
    """It is not a slip, so the change is made, and the answer contains the warning."""

    async def run() -> None:
        memory = formed()
        answer = await _change(Socket(memory, 1), "reload", config_text(3, version=2, totem=" token_warning: 50\n"))
        (warning,) = answer["warnings"]
        assert "token_warning has no effect" in warning

    asyncio.run(run())


def test_one_objection_is_one_problem() -> None:
    """Removing two of five nodes at once is reported as one problem, although its text contains a semicolon."""

    async def run() -> None:
        memory = MemoryCluster(5)
        memory.run(2.0)
        socket = Socket(memory, 1)
        with pytest.raises(ConfigRefused, match="too much at once") as refused:
            await socket.answer(socket.backend.admin.activate(SECOND))
        assert refused.value.problems == (TOO_MUCH,)

    asyncio.run(run())


def test_a_reload_activates_a_file_that_is_ahead_of_the_cluster() -> None:
    """The reloading node already runs the text, but the others do not."""

    async def run() -> None:
        memory = ahead()
        socket = Socket(memory, 1)
        assert (await socket.answer(socket.backend.admin.reload()))["config_version"] == 3
        assert everywhere(memory) == {(THIRD, THIRD)}

    asyncio.run(run())


def test_a_reload_without_quorum_fails_even_without_edits() -> None:
    """Without quorum, a reload fails, because the other nodes may run another configuration by now."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        assert (await socket.backend.admin.reload())["config_version"] == 1
        memory.kill(2)
        memory.kill(3)
        memory.run(5.0)
        with pytest.raises(NoQuorum):
            await socket.backend.admin.reload()

    asyncio.run(run())


def test_a_client_can_wait_for_the_confirmation() -> None:
    """The client is answered when the trial ends, and later requests are answered at once."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        await socket.put(CONFIGURATION, SLOWER)
        changed = ["totem.token: (not set) -> 700"]
        trial = {"until": 1.7e9 + 60, "missing": [], "changed": changed}
        assert socket.backend.views.status()["cluster"]["trial"] == trial
        confirmed = {"config_version": 2, "confirmed": True, "reasons": []}
        assert await socket.answer(socket.backend.admin.config_confirmed()) == confirmed
        cluster = socket.backend.views.status()["cluster"]
        ended = {"time": 1.7e9, "config_version": 2, "confirmed": True, "reasons": [], "changed": changed}
        assert (cluster["trial"], cluster["last_trial"]) == (None, ended)
        assert await socket.backend.admin.config_confirmed() == confirmed

    asyncio.run(run())


def test_a_client_sees_that_a_change_is_being_agreed_on() -> None:
    memory, seen = formed(), []
    views = views_of(memory, memory.hosts[2].node)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(SECOND, memory.now))
    for _ in range(1000):
        memory.run(0.0001)
        seen.append((views.config_text()["config_version"], views.config_text().get("pending", False)))
    assert list(dict.fromkeys(seen))[-2:] == [(1, True), (2, False)]


def test_a_client_can_roll_an_unconfirmed_change_back() -> None:
    """Waiting clients are informed, and a second rollback is refused."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        await socket.put(CONFIGURATION, SLOWER)
        waiting = asyncio.ensure_future(socket.backend.admin.config_confirmed())
        answer = await socket.answer(socket.backend.admin.config_back())
        assert (answer["config_version"], answer["changed"]) == (3, ["totem.token: 700 -> (not set)"])
        await socket.step()
        assert await waiting == {"config_version": 3, "confirmed": False, "reasons": []}
        assert everywhere(memory) == {(config_text(3, version=3), config_text(3, version=3))}
        with pytest.raises(Refused, match="no unconfirmed change to undo"):
            await socket.backend.admin.config_back()

    asyncio.run(run())


def test_a_rollback_can_be_previewed() -> None:
    """The dry run changes nothing."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        await socket.put(CONFIGURATION, SLOWER)
        answer = await socket.answer(socket.backend.admin.config_back(dry_run=True))
        assert (answer["config_version"], answer["changed"]) == (2, ["totem.token: 700 -> (not set)"])
        assert everywhere(memory) == {(SLOWER, SLOWER)}

    asyncio.run(run())


def test_changes_are_reported_after_host_names_are_resolved(monkeypatch: pytest.MonkeyPatch) -> None:
    """Changes and dry runs wait for the lookup."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        changes, known = socket.node.active_config, False
        load = changes._load
        monkeypatch.setattr(changes, "_load", lambda text, active: load(text, active) if known else None)
        for dry_run in (True, False):
            known = False
            asked = asyncio.ensure_future(socket.backend.admin.configure(SLOWER, 1, dry_run))
            await socket.step()
            known = True
            socket.call_core(socket.node.on_names_resolved)
            assert (await socket.answer(asked))["changed"] == ["totem.token: (not set) -> 700"]

    asyncio.run(run())


def test_dry_runs_need_quorum() -> None:
    """A dry run fails without quorum, because the node could carry out neither the change nor the key rotation."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        memory.kill(2)
        memory.kill(3)
        memory.run(3.0)
        admin = socket.backend.admin
        for work in (admin.configure(SLOWER, 1, True), admin.rotate_key(dry_run=True)):
            with pytest.raises(NoQuorum):
                await work

    asyncio.run(run())


def test_clients_waiting_for_a_confirmation_are_answered_when_the_node_leaves() -> None:
    """A client that waits for a confirmation gets an error when the node leaves."""

    async def run() -> None:
        memory = formed()
        socket = Socket(memory, 1)
        await socket.put(CONFIGURATION, SLOWER)
        waiting = asyncio.ensure_future(socket.backend.admin.config_confirmed())
        await asyncio.sleep(0)
        socket.backend.refuse_all()
        with pytest.raises(OutcomeUnknown, match="leaving"):
            await waiting

    asyncio.run(run())
