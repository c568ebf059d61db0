"""Restores the quorum device's votes after an interrupted attempt to add or remove a node.

The commands that add and remove nodes first set the device's votes to zero, and restore them at the end. A command
cannot do so if it is interrupted, or if it runs on the departing node. The lowest-numbered member then sets the
device's votes to match the current nodes.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from clusterd.config import amend, device_section
from clusterd.config.draft import ConfigDraft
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

    async def check(self) -> None:
        """Correct the quorum device's votes if they do not match the current nodes. Call this every few seconds."""
        config = self._cluster.config
        if config.config_version != self._version:
            self._version, self._since, self._checked = config.config_version, self._clock(), False
        idle = max(IDLE_TIMEOUT, IDLE_TOKENS * config.transport.totem.token)
        if self._checked or self._clock() - self._since < idle or not self._cluster.first:
            return
        draft = ConfigDraft(config.text)
        votes = device_section.wanted_votes(draft)
        self._checked = device_section.has_votes(draft, votes)
        try:
            while not device_section.has_votes(draft, votes):
                edit = partial(device_section.step_towards, votes=votes)
                await self._cluster.configure(amend.next_version(draft.text, edit))
                draft = ConfigDraft(self._cluster.config.text)
            if not self._checked:
                self._cluster.write_log(f"the quorum device has {plural(votes, 'vote')} now, to suit the nodes")
        except ClusterError as error:  # another change is in progress, or the members need the device's votes
            self._log.debug(f"quorum device: its votes cannot be changed yet: {error}")
