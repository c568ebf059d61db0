"""Adapts a node's protocol cores and request handlers to the interfaces that the admission code uses."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import TYPE_CHECKING

from cfs.tree.state import TreeState
from clusterd.config.schema import ClusterConfig
from clusterd.control.requests.files import Part
from clusterd.control.responses.network import ProbeRow, ProbeTarget, TooSlow
from clusterd.host.waiting import wait_until_async
from clusterd.node.node import Node
from clusterd.reconfig.agreement import ChangeKind
from clusterd.server.admission.member_query import StatusValues
from clusterd.server.admission.network import MemberMeasurement
from transport.core import Log
from transport.errors import Refused
from transport.ids import NodeId
from transport.io.alarm import clock
from transport.security.keyring import Keyring

if TYPE_CHECKING:
    from clusterd.server.handlers.node_handlers import NodeHandlers

MEASURED = 0.5
"""Seconds for which each member measures its paths to a joining host."""
RAISED_WITHIN = 15.0
"""Seconds in which all members must have raised their timeouts for a joining host."""


def status_values(
    loop: asyncio.AbstractEventLoop, node: Node, set_value: Callable[[str, bytes], None], log: Log
) -> StatusValues:
    """Create the object through which a node reads and sets status values.

    set_value: sets one of this node's status values.
    """

    def names() -> dict[NodeId, str]:
        members = node.configuration.members if node.configuration is not None else ()
        return {member: node.active_config.config.name_of(member) for member in members}

    def get_value(owner: NodeId, key: str) -> bytes:
        value = node.node_status.get_value(owner, key)
        return value.data if value is not None else b""

    return StatusValues(loop, node.me, names, set_value, get_value, log)


class NodeCluster:
    """Implements `admission.Cluster` and `session_keys.Cluster`.

    keyring: the cluster keys, as in the authkey file.
    """

    def __init__(self, node: Node, handlers: NodeHandlers, measuring: MemberMeasurement, keyring: Keyring) -> None:
        self._node = node
        self._handlers = handlers
        self._measuring = measuring
        self._keyring = keyring

    @property
    def version(self) -> str:
        return self._handlers.version

    @property
    def config(self) -> ClusterConfig:
        return self._node.active_config.config

    @property
    def online(self) -> frozenset[NodeId]:
        return frozenset(self._node.configuration.members) if self._node.configuration is not None else frozenset()

    @property
    def removed(self) -> frozenset[NodeId]:
        """The ids of removed nodes whose removal is still on record."""
        return self._node.removed

    @property
    def missing(self) -> str:
        quorum = self._handlers.views.quorum()
        return "" if quorum["quorate"] else quorum["reason"]

    @property
    def first(self) -> bool:
        """True if this node has quorum and is the lowest-numbered member that is in the nodelist."""
        listed = self.online & self.config.transport.nodes.keys()
        return self._handlers.views.quorum()["quorate"] and min(listed, default=0) == self._node.me

    @property
    def state(self) -> TreeState:
        """The current tree. Raises Refused while it is not readable."""
        status = self._node.replica.status()
        if not status.readable:
            raise Refused(status.unreadable)
        return self._node.replica.state

    @property
    def revision(self) -> int:
        return self._node.replica.state.revision

    @property
    def cluster_key(self) -> bytes:
        return self._keyring.current.secret

    @property
    def is_key_exposed(self) -> bool:
        return self._node.is_key_exposed

    async def measure(self, targets: list[ProbeTarget], secret: bytes) -> list[ProbeRow]:
        return await self._measuring.from_all(targets, secret, MEASURED)

    def too_slow(self, round_trips: list[float]) -> TooSlow | None:
        found = self._node.timeouts.shortfall_with(round_trips)
        return None if found is None else {"text": str(found), "remedy": found.remedy}

    def token_with(self, round_trips: list[float]) -> float:
        return self._node.timeouts.token_with(round_trips)

    async def raise_timeouts(self, round_trips: list[float]) -> None:
        least = self._node.timeouts.expect_host(round_trips, clock())
        if not await wait_until_async(lambda: self._node.agreement.shortest_exclusion >= least, RAISED_WITHIN):
            raise Refused(
                "not all members have raised their timeouts for this host: run `clusterctl status` on a member"
            )

    def objections(self, text: bytes) -> list[str]:
        return self._node.active_config.find_objections(ChangeKind.CONFIG, text, False) or []

    def write_log(self, text: str) -> None:
        self._handlers.local.log_as_daemon(text)

    async def change(self, conditions: dict[str, int], parts: list[Part]) -> None:
        index = max(1, self._node.replica.state.index)
        await self._handlers.files.transaction(list(conditions.items()), parts, f"{os.urandom(16).hex()}-{index:x}")

    async def configure(self, text: bytes) -> None:
        """Wait until any unconfirmed change has been confirmed or rolled back, then change the configuration."""
        await self._handlers.admin.config_confirmed()
        await self._handlers.admin.activate(text)
