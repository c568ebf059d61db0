"""Generates the special files, such as `.members`, and maintains their version counters.

A file's text is generated when the file is read. In `.members`, `online` means that a node is a member of the ring and
has not reported a damaged store or a disk error. Proxmox VE, in contrast, shows a node with a full disk as online, even
though its files are stale.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from cfs.events import TreeChanged, TreeReplaced
from cfs.node_status import special_files
from cfs.node_status.change_counters import ChangeCounters
from cfs.node_status.cluster_log import DEFAULT_COUNT
from cfs.node_status.log_filter import LogFilter
from cfs.node_status.service import NODE_IP_KEY, STORE_STATE_KEY
from cfs.node_status.special_files import ClusterInfo, MemberInfo
from clusterd.health import clock_report, link_report, problems, running_version
from clusterd.host import log
from clusterd.node.node import Node
from transport.errors import BadArgument, Refused
from transport.ids import MAX_LINKS, NodeId


class SpecialFiles:
    """Generates the special files of one node.

    now:     returns the time on the cores' clock.
    started: Unix time of the daemon's start.
    """

    def __init__(self, node: Node, now: Callable[[], float], started: float) -> None:
        self._node = node
        self._now = now
        self._started = int(started)
        self._versions = ChangeCounters()
        self._vmlist: tuple[int, str] | None = None  # (version, text)

    def on_tree_change(self, event: TreeChanged | TreeReplaced) -> None:
        """Update the version counters after the tree has been changed or replaced."""
        if isinstance(event, TreeChanged):
            self._versions.on_changes(event.changes)
        else:
            self._versions.on_replaced()

    def count_members_change(self) -> None:
        """Update the version counter of `.members`. Must be called after every event that may change the file."""
        self._versions.update_members((self._cluster(), self._members()))

    def text(self, name: str) -> str:
        """Return a special file's text.

        Raises BadArgument for an unknown name. Raises Refused for `.vmlist` while the tree is not readable.
        """
        match name:
            case ".members":
                self.count_members_change()
                own = self._node.active_config.config.name_of(self._node.me)
                return special_files.format_members(own, self._versions.members, self._cluster(), self._members())
            case ".vmlist":
                return self._guests()
            case ".version":
                self.count_members_change()
                versions = self._versions
                return special_files.format_version(
                    self._started, versions.members, versions.guests, versions.files, self._value_versions()
                )
            case ".clusterlog":
                return self.cluster_log(DEFAULT_COUNT)
            case ".rrd":
                now = self._now()
                metrics = self._node.node_status.metrics
                lines = [line for node in sorted(metrics) for line in metrics[node].latest_lines(now)]
                return special_files.format_rrd(
                    (line.key, line.text) for line in lines if not line.key.startswith(clock_report.KEY)
                )
            case ".debug":
                return special_files.format_debug(log.threshold.debugging)
        raise BadArgument(f"unknown special file {name}: use one of {', '.join(special_files.SPECIAL_FILES)}")

    def cluster_log(self, limit: int, user: str = "", size: int = sys.maxsize) -> str:
        """Return the text of `.clusterlog`, limited to `limit` entries and `size` bytes.

        user: include only this user's entries. "" includes all users.
        """
        name_of = self._node.active_config.config.name_of
        entries = self._node.node_status.log.newest(limit, LogFilter(user))
        return special_files.format_clusterlog(((name_of(node), entry) for node, entry in entries), size)

    @property
    def guests_version(self) -> int:
        """The version of `.vmlist`. It increases with each change to a guest's configuration."""
        return self._versions.guests

    def _cluster(self) -> ClusterInfo:
        config = self._node.active_config.config
        quorate = self._node.quorate(self._now())
        return ClusterInfo(config.cluster_name, config.config_version, len(config.transport.nodes), quorate)

    def _members(self) -> tuple[MemberInfo, ...]:
        node = self._node
        present = node.configuration.members if node.configuration is not None else ()
        return tuple(
            MemberInfo(
                listed.name,
                listed.id,
                listed.id in present and node.node_status.get_value(listed.id, STORE_STATE_KEY) is None,
                self._address(listed.id),
            )
            for _, listed in sorted(node.active_config.config.transport.nodes.items())
        )

    def _address(self, node: NodeId) -> str | None:
        """Return the address that the node has reported, or else its address on the first link; None if unknown."""
        reported = self._node.node_status.get_value(node, NODE_IP_KEY)
        if reported is not None:
            return reported.data.decode(errors="replace")
        resolved = self._node.active_config.resolve
        return next((resolved[node, link][0] for link in range(MAX_LINKS) if (node, link) in resolved), None)

    def _guests(self) -> str:
        replica, version = self._node.replica, self._versions.guests
        if reason := replica.read_refusal():
            raise Refused(reason)
        if self._vmlist is None or self._vmlist[0] != version:
            guests = replica.state.guests.all_guests()
            rows = [(one.number, one.node, one.kind, self._versions.guest_version(one.path)) for one in guests]
            self._vmlist = version, special_files.format_vmlist(version, rows)
        return self._vmlist[1]

    def _value_versions(self) -> dict[str, dict[str, int]]:
        """Return the versions of all status values set by programs, except `nodeip`, which `.members` already shows."""
        found: dict[str, dict[str, int]] = {}
        for node, values in sorted(self._node.node_status.values.items()):
            counters = values.versions()
            for hidden in (NODE_IP_KEY, STORE_STATE_KEY, problems.KEY, running_version.KEY, link_report.KEY):
                counters.pop(hidden, None)
            found[self._node.active_config.config.name_of(node)] = counters
        return found
