"""Serves cmap, and keeps its keys up to date with the configuration and the ring."""

from __future__ import annotations

import asyncio

from clusterd.compat.corosync.cmap import configured, runtime
from clusterd.compat.corosync.cmap.access import AccessList
from clusterd.compat.corosync.cmap.session import CmapSession
from clusterd.compat.corosync.cmap.settings import Settings
from clusterd.compat.corosync.cmap.stats import Statistics, link_stats, program_stats, ring_stats
from clusterd.compat.corosync.cmap.values import Kind, Value, number, u8
from clusterd.compat.ipc.messages import CsError
from clusterd.compat.programs import CompatServices
from clusterd.compat.service import Client, Credentials
from clusterd.config.schema import ClusterConfig
from clusterd.node.events import NodeEvent
from clusterd.reconfig.active_config import ConfigApplied
from quorum.events import Verdict
from transport.errors import ClusterError
from transport.events import ConfigurationChange

_RELOADS = "config.totemconfig_reload_in_progress", "config.reload_in_progress"


class Cmap:
    """The service `cmap`. It also implements `AccessRules`."""

    name = "cmap"
    max_message = 1 << 16

    def __init__(self, programs: CompatServices) -> None:
        self._programs = programs
        self._node = programs.node
        self._log = programs.log
        loop = asyncio.get_running_loop()
        self.settings = Settings(self._cancel_wait, programs.log)
        self._statistics = Statistics(self._read_statistics, loop)
        self._members = runtime.MemberKeys(self.settings.keys)
        self._access = AccessList(self.settings.keys, loop, programs.log)
        self.admits = self._access.admits
        self.trusts = self._access.trusts
        config = self._node.active_config.config
        self.settings.keys.replace((), {**runtime.service_keys(), **self._configured(config)})
        self._access.load(config.text)

    def check_access(self, credentials: Credentials) -> int:
        return self._programs.check_access(credentials)

    def connect(self, client: Client) -> CmapSession:
        return CmapSession(client, (self.settings, self._statistics), self._programs.may_control(client.credentials))

    # -- events of the node ----------------------------------------------------------------------------------

    def on_ring_active(self, change: ConfigurationChange, verdict: Verdict) -> None:
        active = self._node.active_config
        self._members.on_ring_active(change, active.resolve, active.config.config_version)
        self._update_votes()

    def on_event(self, event: NodeEvent) -> None:
        if isinstance(event, ConfigApplied):
            self._on_config(event.config)
        elif isinstance(event, Verdict):
            self._update_votes()

    def _on_config(self, config: ClusterConfig) -> None:
        """Replace the configuration keys. As in corosync, the `config.*` keys signal a reload's start and end."""
        keys = self.settings.keys
        for name in _RELOADS:
            keys.set(name, u8(1))
        keys.replace((*configured.PREFIXES, runtime.SETTINGS), self._configured(config))
        self._members.set_version(config.config_version)
        self._update_votes()
        keys.set("config.reload_status", number(Kind.INT32, CsError.OK))
        for name in _RELOADS:
            keys.set(name, u8(0))
        self._access.load(config.text)

    def _configured(self, config: ClusterConfig) -> dict[str, Value]:
        return {**configured.configured_keys(config), **runtime.setting_keys(config.transport)}

    def _update_votes(self) -> None:
        options, status = self._node.active_config.config.quorum, self._node.votequorum.status()
        keys = runtime.vote_keys(self._node.me, status, options.two_node, options.waits_for_all)
        self.settings.keys.replace(("runtime.votequorum.",), keys)

    # -- parts of the node -----------------------------------------------------------------------------------

    def _read_statistics(self) -> dict[str, Value]:
        endpoint, programs = self._node.endpoint, self._programs
        return {
            **ring_stats(endpoint.srp.stats),
            **link_stats(endpoint.links.path_rows()),
            **program_stats(programs.connections, programs.closed),
        }

    def _cancel_wait(self) -> None:
        try:
            self._programs.handlers.admin.cancel_wait()
        except ClusterError as error:
            self._log.warning(f"cmap: cannot cancel wait_for_all: {error}")
