"""The keys follow the configuration and the ring."""

from __future__ import annotations

import logging
from types import SimpleNamespace
from typing import cast

import pytest

from clusterd.compat.corosync.cmap.service import Cmap
from clusterd.config.reload import compare_configs
from clusterd.config.schema import ClusterConfig
from clusterd.control import compat_services as table
from clusterd.reconfig.active_config import ConfigApplied
from quorum.events import QuorumStatus, Verdict
from tests.clusterd.compat.corosync.cmap.requests import PREFIX, call, changes, get, list_keys, set_key, track
from tests.clusterd.compat.fake_client import FakeClient
from tests.clusterd.compat.services import create_services
from tests.clusterd.config.samples import config_of, three
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.ids import RingId

ALL = 1 | 2 | 4 | PREFIX
RING = RingId(8, 1)


class World:
    """A daemon with a connected program."""

    def __init__(self) -> None:
        self.verdict = Verdict(True, RING, (1, 2), 3, 3, 2, 2, (), "")
        self.cancelled = 0
        self.node = SimpleNamespace(me=1, active_config=SimpleNamespace(config=config_of(three()), resolve={}))
        self.node.votequorum = SimpleNamespace(status=lambda: cast(QuorumStatus, SimpleNamespace(verdict=self.verdict)))
        handlers = SimpleNamespace(admin=SimpleNamespace(cancel_wait=self.cancel_wait))
        self.programs = create_services(self.node, handlers, logging.getLogger("cmap"))
        self.programs.create("corosync")
        for event in (ConfigurationChange(True, RING, (1, 2), joined=(1, 2)), self.verdict):
            self.programs.on_event(event)
        self.client = FakeClient()
        service = self.programs.services["cmap"]
        assert isinstance(service, Cmap)
        self.session = service.connect(self.client)

    def cancel_wait(self) -> None:
        self.cancelled += 1
        raise Refused("wait_for_all is not configured")

    def call(self, message: bytes) -> tuple[int, bytes]:
        return call(self.session, self.client, message)

    def apply(self, config: ClusterConfig) -> None:
        difference = compare_configs(self.node.active_config.config, config)
        self.node.active_config.config = config
        self.programs.on_event(ConfigApplied(config, difference, "n2"))


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setitem(table.SERVICES, "corosync", {"cmap": table.SERVICES["corosync"]["cmap"]})
    return World()


async def test_programs_find_the_cluster(world: World):
    assert world.call(get("totem.cluster_name", 100))[1][16:] == b"lab\0"
    assert world.call(get("runtime.votequorum.this_node_id", 4))[1][16:] == bytes((1, 0, 0, 0))
    assert [key for key in list_keys(world.session, world.client, "runtime.members.") if "status" in key] == [
        "runtime.members.1.status",
        "runtime.members.2.status",
    ]


async def test_a_reload_changes_only_what_is_different(world: World):
    """Corosync reports the start and the end of a reload. Programs read the new keys at its end."""
    world.call(set_key("quorum.device.model", 11, b"net"))
    world.call(track("", ALL, 1))
    world.apply(config_of(three().replace("config_version: 3", "config_version: 4\n  token: 3000")))
    seen = [(key, new) for _, _, key, new, _ in changes(world.client) if not key.startswith("runtime.config.")]
    assert seen == [
        ("config.totemconfig_reload_in_progress", b"\1"),
        ("config.reload_in_progress", b"\1"),
        ("quorum.device.model", b""),
        ("totem.config_version", bytes((4, *bytes(7)))),
        ("totem.token", (3000).to_bytes(4, "little")),
        ("runtime.members.1.config_version", bytes((4, *bytes(7)))),
        ("runtime.members.2.config_version", bytes((4, *bytes(7)))),
        ("config.reload_status", bytes((1, 0, 0, 0))),
        ("config.totemconfig_reload_in_progress", b"\0"),
        ("config.reload_in_progress", b"\0"),
    ]


async def test_a_refused_request_to_stop_waiting_is_logged(world: World, caplog: pytest.LogCaptureFixture):
    """Corosync reports success too, because the program only sets a key."""
    assert world.call(set_key("quorum.cancel_wait_for_all", 2, b"\1"))[0] == 1
    assert world.cancelled == 1
    assert caplog.messages == ["cmap: cannot cancel wait_for_all: wait_for_all is not configured"]
