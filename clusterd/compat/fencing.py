"""Raises the token timeout when a program that can fence nodes, such as Pacemaker, connects.

By default, clusterd excludes an unresponsive node after 0.6 s, so that the other nodes can continue quickly. A fencing
program reboots every excluded node, even one that only paused for a second. clusterd therefore switches to corosync's
default timeouts, so that nodes are fenced no more often than with corosync.

The timeouts are set by an ordinary change to corosync.conf. A `totem.token` set by an administrator is never replaced.
If the cluster has chosen a longer timeout than corosync's, that one is set, because the network needs it.
"""

from __future__ import annotations

import asyncio
from collections import Counter

from clusterd.config import amend
from clusterd.config.draft import ConfigDraft
from clusterd.config.schema import ClusterConfig
from clusterd.node.node import Node
from clusterd.server.handlers.node_handlers import NodeHandlers
from clusterd.text import join_names
from transport.core import Log
from transport.errors import ClusterError
from transport.io.failures import log_failure

TOKEN_MS, COEFFICIENT_MS = 3000, 650
"""corosync's defaults for totem.token and totem.token_coefficient, which applies to each node above two."""
CHECK_INTERVAL = 1.0
"""Seconds between checks of the configuration while such a program is connected."""
_PROGRAMS = {
    b"stonith-ng": "Pacemaker",
    b"crmd": "Pacemaker",
    b"dlm:controld": "dlm_controld",
    b"sbd:cluster": "sbd",
}
"""Process group that a program joins -> name of the program."""


class FencingPrograms:
    """Tracks the local programs that can fence nodes.

    They are recognized by the process groups that they join, which the `cpg` service reports to this class.
    """

    def __init__(self, node: Node, handlers: NodeHandlers, log: Log) -> None:
        self._node = node
        self._handlers = handlers
        self._log = log
        self._joined: Counter[str] = Counter()
        self._task: asyncio.Task[None] | None = None
        self._refusal = ""

    def on_join(self, group: bytes) -> None:
        """Start enforcing the longer token timeout if a local program has joined a fencing program's process group."""
        if name := _PROGRAMS.get(group.rstrip(b"\0")):
            self._joined[name] += 1
            self._report()
            if self._task is None:
                self._task = log_failure(asyncio.get_running_loop().create_task(self._watch()))

    def on_leave(self, group: bytes) -> None:
        """Handle a local program that has left a process group or exited.

        When the last fencing program is gone, stop enforcing the longer token timeout.
        """
        if name := _PROGRAMS.get(group.rstrip(b"\0")):
            self._joined[name] -= 1
            self._report()
            if self._task is not None and not self._joined.total():
                self._task.cancel()
                self._task = None

    def _report(self) -> None:
        self._handlers.views.problems.fencing = tuple(sorted(+self._joined))

    async def _watch(self) -> None:
        """Set the longer token timeout whenever the configuration lacks one, for example after a rollback."""
        while True:
            if not _has_token(self._node.active_config.config.flat):
                await self._set_token()
            await asyncio.sleep(CHECK_INTERVAL)

    async def _set_token(self) -> None:
        """Set corosync's default timeouts on all members. If that is currently impossible, log the reason once."""
        admin = self._handlers.admin
        names = join_names(sorted(+self._joined))
        try:
            await admin.config_confirmed()  # until then, other changes are refused
            config = self._node.active_config.config
            if _has_token(config.flat):
                return
            text = amend.next_version(config.text, lambda draft: _add_timeouts(draft, config))
            await admin.configure(text, config.config_version, dry_run=False)
        except ClusterError as error:  # no quorum, or another node makes the same change
            if str(error) != self._refusal:
                self._refusal = str(error)
                self._log.info(f"fencing: cannot set totem.token for {names} yet: {error}")
            return
        self._refusal = ""
        self._handlers.local.log_as_daemon(
            f"totem.token is {_token_ms(config)} ms now, because {names} can fence nodes"
        )


def _has_token(flat: dict[str, str]) -> bool:
    return flat.get("totem.token", "0") != "0"  # 0 means default


def _token_ms(config: ClusterConfig) -> int:
    """Return the value for totem.token: corosync's default, unless the timeout would get shorter with it."""
    coefficient = config.timing.totem.token_coefficient
    added = max(0, len(config.transport.nodes) - 2) * (COEFFICIENT_MS if coefficient is None else coefficient)
    return max(TOKEN_MS, round(config.transport.totem.token * 1000) - added)


def _add_timeouts(draft: ConfigDraft, config: ClusterConfig) -> None:
    amend.set_totem(draft, "token", str(_token_ms(config)))
    if "totem.token_coefficient" not in config.flat:
        amend.set_totem(draft, "token_coefficient", str(COEFFICIENT_MS))
