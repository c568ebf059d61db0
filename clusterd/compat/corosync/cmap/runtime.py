"""Returns the keys that describe the running node: timing, services, members and votes.

Corosync has further runtime keys, which describe components that clusterd does not have.
"""

from __future__ import annotations

from clusterd.compat.corosync.cmap.keys import Keys
from clusterd.compat.corosync.cmap.values import Value, string, u8, u16, u32, u64
from quorum.events import QuorumStatus
from transport.config import TransportConfig
from transport.events import ConfigurationChange
from transport.ids import NodeId
from transport.link.links import Resolve

SETTINGS = "runtime.config.totem."
SERVICES = {"cmap": 0, "cfg": 1, "cpg": 2, "quorum": 3, "votequorum": 5}
"""Corosync's numbers of its services."""


def service_keys() -> dict[str, Value]:
    keys = {}
    for name, number in SERVICES.items():
        keys[f"internal_configuration.service.{number}.name"] = string(f"corosync_{name}")
        keys[f"internal_configuration.service.{number}.ver"] = u32(0)
        keys[f"runtime.services.{name}.service_id"] = u16(number)
    return keys


def setting_keys(config: TransportConfig) -> dict[str, Value]:
    """Return the keys for the active timeouts and intervals, in milliseconds."""
    totem = config.totem
    times = {
        "token": totem.token,
        "token_retransmit": totem.token_retransmit,
        "hold": totem.hold,
        "join": totem.join,
        "consensus": totem.consensus,
        "merge": totem.merge,
    }
    for number, link in config.links.items():
        times[f"interface.{number}.knet_ping_interval"] = link.ping_interval
        times[f"interface.{number}.knet_ping_timeout"] = link.ping_timeout
    return {f"{SETTINGS}{name}": u32(round(seconds * 1000)) for name, seconds in times.items()}


def vote_keys(me: NodeId, status: QuorumStatus, two_node: bool, waits_for_all: bool) -> dict[str, Value]:
    """Return the `runtime.votequorum.*` keys for the current members.

    two_node, waits_for_all: the quorum options two_node and wait_for_all.
    """
    members = status.verdict.members or (me,)
    keys = {
        "this_node_id": u32(me),
        "lowest_node_id": u32(min(members)),
        "highest_node_id": u32(max(members)),
        "ev_barrier": u32(status.verdict.expected),
        "two_node": u8(two_node),
    }
    if waits_for_all:
        keys["wait_for_all_status"] = u8(status.waiting_for_all)
    return {f"runtime.votequorum.{name}": value for name, value in keys.items()}


class MemberKeys:
    """Maintains the keys `runtime.members.*`. Nodes that have left keep their keys."""

    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self._joins: dict[NodeId, int] = {}  # node -> how often it has joined since this object was created
        self._present: set[NodeId] = set()

    def on_ring_active(self, change: ConfigurationChange, resolve: Resolve, version: int) -> None:
        """Update the keys of the nodes that have joined or left.

        A node that restarted while the others kept running is reported as leaving and then joining again.
        version: the active config_version.
        """
        before, after = self._present, set(change.members)
        again = before & after & set(change.joined)
        for node in sorted(before - after | again):
            self._set(node, "status", string("left"))
        for node in sorted(after - before | again):
            self._joins[node] = joins = self._joins.get(node, 0) + 1
            self._set(node, "ip", string(_addresses(node, resolve)))
            self._set(node, "join_count", u32(joins))
            self._set(node, "status", string("joined"))
        self._present = after
        self.set_version(version)

    def set_version(self, version: int) -> None:
        """Set the `config_version` key of every current member. The active version is the same on all members."""
        for node in sorted(self._present):
            self._set(node, "config_version", u64(version))

    def _set(self, node: NodeId, name: str, value: Value) -> None:
        self._keys.set(f"runtime.members.{node}.{name}", value)


def _addresses(node: NodeId, resolve: Resolve) -> str:
    """Return a node's addresses as corosync prints them: `r(0) ip(10.0.0.1) `, with a blank after each."""
    links = sorted((link, address[0]) for (owner, link), address in resolve.items() if owner == node)
    return "".join(f"r({link}) ip({ip}) " for link, ip in links)
