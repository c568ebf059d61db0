"""Restores the quorum device's votes when a command that changes the nodes cannot do so.

The commands that add and remove nodes first set the device's votes to zero, and restore them at the end. A command
cannot do so if it is interrupted, or if it runs on the departing node. The lowest-numbered member then sets the
device's votes to match the current nodes: after a timeout in the first case, and at once in the second.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from clusterd.config import amend, device_section
from clusterd.config.draft import ConfigDraft
from clusterd.reconfig.active_config import ConfigApplied
from clusterd.server.admission.admission import Cluster
from clusterd.text import plural
from transport.core import Log
from transport.errors import ClusterError

IDLE_TIMEOUT, IDLE_TOKENS = 5.0, 3.0
"""A command counts as interrupted after this many seconds and token timeouts without a configuration change. It waits
for about one token timeout until a change is confirmed, and as long for the arbiter's vote."""


class DeviceVotes:
    """Checks the quorum device's votes, and corrects them if necessary.

    clock: returns monotonic time in seconds.
    """

    def __init__(self, cluster: Cluster, clock: Callable[[], float], log: Log) -> None:
        self._cluster = cluster
        self._clock = clock
        self._log = log
        self._version = 0
        self._since = 0.0  # when this configuration was first seen
        self._checked = False  # True if this configuration needs no change
        self._left_at = 0  # the version of the configuration with which a node last removed itself

    def on_config(self, event: ConfigApplied) -> None:
        """Note if a node has removed itself, because its command cannot make any further change."""
        if all(node.name != event.initiator for node in event.config.transport.nodes.values()):
            self._left_at = event.config.config_version

    @property
    def is_due(self) -> bool:
        """True if the last change was that of a leaving node, and that node is no longer in the ring."""
        config = self._cluster.config
        return config.config_version == self._left_at and self._cluster.online <= config.transport.nodes.keys()

    async def check(self) -> None:
        """Correct the quorum device's votes if they do not match the current nodes.

        Call this every few seconds, and after each change of the ring while `is_due` is True.
        """
        config = self._cluster.config
        if config.config_version != self._version:
            self._version, self._since, self._checked = config.config_version, self._clock(), False
        idle = max(IDLE_TIMEOUT, IDLE_TOKENS * config.transport.totem.token)
        is_idle = self._clock() - self._since >= idle
        if self._checked or not (is_idle or self.is_due) or not self._cluster.first:
            return
        draft = ConfigDraft(config.text)
        votes = device_section.wanted_votes(draft)
        reason = "because a node has left" if self.is_due else "to match the nodes' votes"
        self._checked = device_section.has_votes(draft, votes)
        try:
            while not device_section.has_votes(draft, votes):
                edit = partial(device_section.step_towards, votes=votes)
                await self._cluster.configure(amend.next_version(draft.text, edit))
                draft = ConfigDraft(self._cluster.config.text)
            if not self._checked:
                self._cluster.write_log(f"the quorum device has {plural(votes, 'vote')} now, {reason}")
        except ClusterError as error:  # another change is in progress, or the members need the device's votes
            self._log.debug(f"quorum device: its votes cannot be changed yet: {error}")
