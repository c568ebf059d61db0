"""Programs that can fence nodes get corosync's token timeout."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from clusterd.compat import fencing
from clusterd.compat.fencing import FencingPrograms
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.config_clients import Socket, formed
from transport.core import SilentLog

FENCER = b"stonith-ng\0"


class Host(Socket):
    """A node in memory with its tracker of such programs."""

    def __init__(self, memory: MemoryCluster, number: int) -> None:
        super().__init__(memory, number)
        self.fencing = FencingPrograms(self.node, self.backend, SilentLog())

    @property
    def flat(self) -> dict[str, str]:
        return self.node.active_config.config.flat

    @property
    def times(self) -> tuple[str | None, str | None]:
        return self.flat.get("totem.token"), self.flat.get("totem.token_coefficient")


async def until(true: Callable[[], bool], *hosts: Host) -> None:
    """Let time pass on these hosts until the condition is true."""
    for _ in range(4000):
        if true():
            return
        for host in hosts:
            await host.step()
    raise AssertionError("the condition did not become true")


@pytest.fixture(autouse=True)
def checks_often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fencing, "CHECK_INTERVAL", 0.0)


@pytest.mark.slow
async def test_pacemaker_gets_the_default_timeouts_of_corosync() -> None:
    """Pacemaker starts on all nodes at the same time, but the configuration changes only once."""
    memory = formed()
    hosts = [Host(memory, number) for number in (1, 2, 3)]
    for host in hosts:
        host.fencing.on_join(FENCER)
    await until(lambda: all(host.times == ("3000", "650") for host in hosts), *hosts)
    await until(lambda: not hosts[0].node.trial_coordinator.trial.is_open, *hosts)
    for host in hosts:
        assert host.node.active_config.config.config_version == 2
        assert host.node.active_config.config.transport.totem.token == 3.65  # as corosync's with three nodes
        host.fencing.on_leave(FENCER)


async def test_a_longer_timeout_that_the_network_needs_is_kept() -> None:
    """With corosync's shorter one, healthy nodes would be fenced."""
    memory = formed()
    hosts = [Host(memory, number) for number in (1, 2, 3)]
    hosts[0].node.timeouts.expect_host([1.0], memory.now)
    await until(lambda: all(host.node.agreement.shortest_exclusion == 5.0 for host in hosts), *hosts)
    hosts[0].fencing.on_join(FENCER)
    await until(lambda: all(host.times == ("4350", "650") for host in hosts), *hosts)
    hosts[0].fencing.on_leave(FENCER)


async def test_other_programs_change_nothing() -> None:
    memory = formed()
    host = Host(memory, 1)
    host.fencing.on_join(b"pve_dcdb_v1\0")
    await host.answer(asyncio.sleep(0))
    assert host.times == (None, None)


async def test_a_configured_timeout_is_kept() -> None:
    """The status reports that it is too short."""
    memory = MemoryCluster(3, config_text(3, totem=" token: 1000\n"))
    memory.run(2.0)
    host = Host(memory, 1)
    host.fencing.on_join(FENCER)
    for _ in range(200):
        await host.step()
    host.backend.views.problems.update()
    status = host.backend.views.status()
    assert host.times == ("1000", None)
    assert status["cluster"]["fencing"] == ["Pacemaker"]
    assert [one["fix"] for one in status["problems"]] == ["clusterctl config set totem.token 3000"]
    host.fencing.on_leave(FENCER)


@pytest.mark.slow
async def test_a_program_connects_before_there_is_a_quorum() -> None:
    memory = MemoryCluster(3)
    memory.kill(2)
    memory.kill(3)
    memory.run(3.0)
    host = Host(memory, 1)
    host.fencing.on_join(b"dlm:controld")
    for _ in range(100):
        await host.step()
    assert host.times == (None, None)
    memory.boot(2, ring_seq=1000)
    await until(lambda: host.times == ("3000", "650"), host)
    host.fencing.on_leave(b"dlm:controld")


async def test_a_program_connects_while_a_change_is_on_trial() -> None:
    """The timeouts are added to the new configuration once all nodes have confirmed it."""
    memory = formed()
    host = Host(memory, 1)
    await host.answer(host.backend.admin.activate(config_text(3, version=2, totem=" merge: 300\n")))
    assert host.node.trial_coordinator.trial.is_open
    host.fencing.on_join(FENCER)
    await until(lambda: host.times == ("3000", "650"), host)
    assert host.flat["totem.merge"] == "300"
    host.fencing.on_leave(FENCER)


@pytest.mark.slow
async def test_the_timeouts_return_after_a_rollback() -> None:
    """A change is rolled back if a node dies before all have confirmed it. But then, a timeout that is too short
    would be especially dangerous."""
    memory = MemoryCluster(3, config_text(3, totem=" confirm: 12\n"))
    memory.run(2.0)
    host = Host(memory, 1)
    host.fencing.on_join(FENCER)
    await until(lambda: host.times == ("3000", "650"), host)
    memory.kill(3)
    await until(lambda: host.node.active_config.config.config_version >= 4, host)
    assert host.times == ("3000", "650")
    host.fencing.on_leave(FENCER)
