"""The votes of the quorum device are corrected after an interrupted change of nodes."""

from __future__ import annotations

import logging

import pytest

from clusterd.config import amend, device_section
from clusterd.config.draft import ConfigDraft
from clusterd.config.reload import compare_configs
from clusterd.config.schema import NodeSelector, load_config
from clusterd.control.errors import ConfigRefused
from clusterd.reconfig.active_config import ConfigApplied
from clusterd.server.admission.device_votes import IDLE_TIMEOUT, DeviceVotes
from tests.clusterd.server.admission.test_admission import Cluster


class World:
    """Three nodes and a device with one vote, as after an interrupted `clusterctl join`."""

    def __init__(self) -> None:
        self.now = 0.0
        self.cluster = Cluster()
        self.edit(lambda draft: device_section.set_arbiter(draft, {"host": "10.0.0.9"}))
        self.edit(lambda draft: device_section.step_towards(draft, 1))
        self.device = DeviceVotes(self.cluster, lambda: self.now, logging.getLogger("device"))

    def edit(self, change: amend.Edit) -> None:
        self.cluster.config = load_config(amend.next_version(self.cluster.config.text, change), NodeSelector(node="n1"))

    @property
    def votes(self) -> int:
        return device_section.device_votes(ConfigDraft(self.cluster.config.text))

    async def wait(self, seconds: float = IDLE_TIMEOUT) -> None:
        await self.device.check()
        self.now += seconds
        await self.device.check()


@pytest.fixture
def world() -> World:
    return World()


async def test_an_interrupted_command_is_completed(world: World) -> None:
    """Three nodes need no vote of the device. The change waits, because a command may still be running."""
    await world.wait(IDLE_TIMEOUT - 0.1)
    assert world.votes == 1
    await world.wait(0.2)
    assert world.votes == 0
    assert ["has 0 votes" in line for line in world.cluster.log] == [True]


@pytest.mark.parametrize(
    ("initiator", "members", "votes"), [("n3", {1, 2}, 1), ("n3", {1, 2, 3}, 0), ("n1", {1, 2}, 0)]
)
async def test_no_timeout_is_awaited_once_a_node_has_removed_itself_and_left_the_ring(
    world: World, initiator: str, members: set[int], votes: int
) -> None:
    """A command on another node restores the votes itself, and `recover` may have more nodes to remove first."""
    before = world.cluster.config
    world.edit(lambda draft: device_section.step_towards(draft, 0))
    world.edit(lambda draft: amend.remove_node(draft, 3))
    world.cluster.online = frozenset(members)
    config = world.cluster.config
    world.device.on_config(ConfigApplied(config, compare_configs(before, config), initiator))
    await world.device.check()
    assert world.votes == votes


async def test_only_the_first_member_acts(world: World) -> None:
    world.cluster.first = False
    await world.wait()
    assert world.votes == 1


async def test_a_refused_change_is_repeated(world: World) -> None:
    """The members may need the device's vote now, for example because a node is offline."""
    world.cluster.fails = ConfigRefused("quorum would be lost")
    await world.wait()
    assert world.votes == 1
    world.cluster.fails = None
    await world.wait()
    assert world.votes == 0


async def test_lms_takes_several_steps(world: World) -> None:
    """With lms, the device gets one vote less than the nodes, one at a time."""
    world.edit(lambda draft: device_section.set_arbiter(draft, {"algorithm": "lms"}))
    before = world.cluster.config.config_version
    world.edit(lambda draft: device_section.step_towards(draft, 0))
    await world.wait()
    assert (world.votes, world.cluster.config.config_version) == (2, before + 3)


async def test_a_command_may_wait_longer_with_a_long_token_timeout(world: World) -> None:
    world.edit(lambda draft: amend.set_totem(draft, "token", "10000"))
    await world.wait(25.0)
    assert world.votes == 1
    await world.wait(6.0)
    assert world.votes == 0
