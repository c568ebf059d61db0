"""Defines the parts of a node that its handlers share."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from cfs.io.discarded import DiscardedItem
from cfs.io.history import History
from cfs.replication.availability import LEAVING
from clusterd.auth.credentials import Authority
from clusterd.control.responses.cluster import Rewritten
from clusterd.control.responses.files import Quarantined
from clusterd.control.responses.programs import Programs
from clusterd.control.responses.status import Cut, Delay, Verification
from clusterd.node.node import Node
from clusterd.server.handlers.pending_changes import PendingChanges
from clusterd.server.handlers.status import NodeViews
from transport.core import Log
from transport.errors import NoQuorum, Refused
from transport.ids import LinkId
from transport.io.driver import Driver
from transport.link.events import Address
from transport.security.keyring import Keyring


class DaemonServices(Protocol):
    """The daemon services that handlers use in addition to the node's cores."""

    version: str
    local: bool
    """True in local mode: the node has no network sockets, and corosync.conf in its tree is an ordinary file."""
    config_name: str
    """The name of the configuration file, as shown in error messages about its content."""
    history: History
    """The changes to the tree that this node has recorded."""
    log: Log
    authority: Authority
    keyring: Keyring

    def read_state(self, name: str) -> bytes | None:
        """Return the content of a state file, or None if it is missing or unreadable.

        This call blocks, so use it only during startup.
        """
        ...

    def write_state(self, name: str, data: bytes, done: Callable[[], None] | None = None) -> None:
        """Replace a state file in the background.

        done: called once the new content is on disk.
        """
        ...

    def read_config(self) -> bytes:
        """Return the current content of the configuration file. Raises ClusterError."""
        ...

    async def rewrite_config(self, dry_run: bool) -> Rewritten:
        """Replace the configuration file with the active configuration. Raises ClusterError."""
        ...

    def config_refused(self, reasons: tuple[str, ...]) -> None:
        """Log why a configuration was refused.

        A program that writes the configuration through the mount receives only an errno, not the reasons.
        """
        ...

    def config_written(self, version: int) -> None:
        """Record in the cluster log that a local client, such as a text editor, has changed the configuration."""
        ...

    async def discarded(self) -> list[DiscardedItem]: ...
    async def read_discarded(self, ident: str, path: str) -> Quarantined: ...
    async def verify_store(self) -> Verification: ...
    def list_programs(self) -> Programs: ...
    def set_cuts(self, cuts: list[Cut], delays: list[Delay]) -> None: ...
    def send_probes(self, link: LinkId, address: Address, run: list[bytes]) -> None:
        """Send probe datagrams from this node's socket on `link`, as a single batch (a packet train)."""
        ...


@dataclass(slots=True)
class HandlerContext:
    """The parts of a node that its handlers share.

    leaving: whether this node is leaving the cluster. If so, it accepts no more requests.
    """

    loop: asyncio.AbstractEventLoop
    node: Node
    driver: Driver[object]
    views: NodeViews
    host: DaemonServices
    pending: PendingChanges
    leaving: bool = False

    def require_staying(self) -> None:
        """Raise NoQuorum if this node is leaving the cluster."""
        if self.leaving:
            raise NoQuorum(LEAVING)

    def require_readable(self) -> None:
        """Raise Refused while the tree is not readable."""
        if reason := self.node.replica.read_refusal():
            if self.node.replica.status().state == "damaged":
                reason += f". {self.views.problems.way_out()}"
            else:
                reason += ": see `clusterctl status`"
            raise Refused(reason)

    def stays_quorate(self) -> bool:
        return not self.leaving and self.views.quorum()["quorate"]
