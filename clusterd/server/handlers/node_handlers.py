"""Combines all handlers of one node.

Handlers translate between the local socket and the node's cores, which make the decisions. operations.py lists the
handler for each operation.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

from cfs.events import Outcome, ReadFailed, ReadReady
from cfs.node_status.service import ValueChanged
from cfs.replication.availability import LEAVING
from clusterd.control.codes import KEPT_EVENTS
from clusterd.control.requests.joining import JoiningHost
from clusterd.control.requests.logins import ChangeTotp
from clusterd.control.responses.cluster import JoinCheck, Joined, LoggedIn, LoggedOut, TakenBack, WebIdentity, WebLink
from clusterd.control.responses.device import ArbiterPath
from clusterd.control.responses.network import Probes
from clusterd.control.responses.programs import Programs
from clusterd.control.responses.status import (
    Cut,
    Event,
    LogEntry,
    PastEvents,
    Quorum,
)
from clusterd.host import own_certificate
from clusterd.node.node import Node
from clusterd.paths import (
    AUTHORITY,
    certificate_path,
    key_path,
    own_certificate_path,
    own_key_path,
)
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import TrialEnded
from clusterd.server.connections.subscriptions import Cancel
from clusterd.server.handlers.cluster import Administration
from clusterd.server.handlers.context import DaemonServices, HandlerContext
from clusterd.server.handlers.files import LocalFiles
from clusterd.server.handlers.group_senders import GroupSenders
from clusterd.server.handlers.groups import ProcessGroups
from clusterd.server.handlers.leases import LocalLeases
from clusterd.server.handlers.network import NetworkMeasurements
from clusterd.server.handlers.node_values import NodeValues
from clusterd.server.handlers.pending_changes import PendingChanges
from clusterd.server.handlers.record import Record
from clusterd.server.handlers.status import NodeViews
from clusterd.server.handlers.store_waits import Reopening
from clusterd.server.handlers.tree_history import TreeHistory
from transport.errors import NoQuorum, OutcomeUnknown
from transport.io.driver import Driver

_AWAITED = 3.0
"""Seconds after startup within which other members should appear."""


class Admission(Protocol):
    """Handles joining hosts. Implemented in clusterd/server/admission/admission.py."""

    async def check(self, address: str, secret: str, host: JoiningHost, code: str = "") -> JoinCheck: ...
    async def measure(self, address: str, secret: str, host: JoiningHost, probe: bytes, code: str = "") -> Probes: ...
    async def admit(
        self,
        address: str,
        secret: str,
        host: JoiningHost,
        ticket: str,
        by: str = "",
        force: bool = False,
        code: str = "",
    ) -> Joined: ...
    async def cancel_join(self, name: str, ticket: str) -> TakenBack: ...
    def on_config_applied(self) -> None: ...


class Login(Protocol):
    """Logs in users of the web interface. Implemented in clusterd/server/admission/login.py."""

    async def log_in(self, address: str, user: str, secret: str, code: str = "") -> LoggedIn: ...
    async def change_totp(self, asked: ChangeTotp) -> LoggedIn: ...
    def renew(self, ticket: str) -> LoggedIn: ...
    def log_out(self, ticket: str) -> LoggedOut: ...
    def on_value_changed(self, event: ValueChanged) -> None: ...
    def create_link(self) -> WebLink: ...


class ArbiterCheck(Protocol):
    """Has all members connect to an arbiter. Implemented in clusterd/server/admission/arbiter_check.py."""

    async def from_all(self, host: str, port: int) -> list[ArbiterPath]: ...
    def on_value_changed(self, event: ValueChanged) -> None: ...


class NodeHandlers:
    """The handlers of one node. The daemon passes the node's events to `on_*`."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        node: Node,
        driver: Driver[object],
        views: NodeViews,
        host: DaemonServices,
    ) -> None:
        self._context = context = HandlerContext(loop, node, driver, views, host, PendingChanges(loop, node))
        self._loop = loop
        self._node = node
        self.views = views
        self._reopening = Reopening(context, self.on_tree_change)
        self.files = LocalFiles(context, self._reopening, self._history)
        self.past = TreeHistory(context)
        self.processes = ProcessGroups(context)
        self.group_senders = GroupSenders(context)
        self.network = NetworkMeasurements(context)
        self.local = NodeValues(context)
        self.local_leases = LocalLeases(context, self.files.run)
        self.admin = Administration(context, self.local.write_log)
        self.admission: Admission
        """Handles joining hosts. Set by the daemon."""
        self.record: Record
        """Set by the daemon."""
        self.login: Login
        """Set by the daemon."""
        self.arbiter_check: ArbiterCheck
        """Set by the daemon."""
        self.list_programs: Callable[[], Programs]
        """Set by the daemon."""
        self._quorum_watchers: list[Callable[[Quorum], None]] = []
        self._event_watchers: list[Callable[[Event], None]] = []
        self._past_events: deque[Event] = deque(maxlen=KEPT_EVENTS)
        self._store_watchers: list[Callable[[], None]] = []
        self.tree_number = 0
        """Incremented when a tree from another history replaces this one, which makes earlier revisions meaningless."""
        self._life = os.urandom(8).hex()
        self._awaited_until = loop.time() + _AWAITED
        loop.call_later(_AWAITED, self.on_tree_change)

    # -- properties ------------------------------------------------------------------------------------------

    @property
    def node_id(self) -> int:
        return self._node.me

    @property
    def node_name(self) -> str:
        return self._node.active_config.config.name_of(self._node.me)

    @property
    def cluster_name(self) -> str:
        return self._node.active_config.config.cluster_name

    @property
    def version(self) -> str:
        return self._context.host.version

    @property
    def max_file_bytes(self) -> int:
        """The current size limit in bytes for a file in the tree. The server refuses larger files."""
        return self._node.replica.state.limits.file_bytes

    @property
    def log_index(self) -> int:
        """A log index of at least 1. Any operation first proposed from now on, on any node, gets a higher index."""
        # An applied record is committed, so every later log contains it. The first record is never an operation.
        return max(1, self._node.replica.state.index)

    @property
    def store_readable(self) -> bool:
        """True if clients may read the tree. Store watchers are called when this becomes true."""
        return self._node.replica.is_readable()

    @property
    def store_current(self) -> bool:
        """True if the tree belongs to an open primary. Otherwise, other nodes may have a newer tree.

        Store watchers are called when this changes.
        """
        return self._node.replica.is_current()

    @property
    def store_awaited(self) -> bool:
        """True shortly after the daemon's start, while the tree is not yet current.

        Clients without a copy wait until this is False.
        """
        return self._loop.time() < self._awaited_until and not self.store_current

    def call_core(self, method: Callable[..., Any], *arguments: Any) -> Any:
        """Call a method of the node with these arguments and the time, and handle its effects."""
        return self._context.driver.call_core(method, *arguments)

    # -- events of the node ----------------------------------------------------------------------------------

    def on_verdict(self) -> None:
        answer = self.views.quorum()
        for push in list(self._quorum_watchers):
            push(answer)
        if not answer["quorate"]:
            self._reopening.release(False)
        self._context.pending.on_expected(answer["votes"]["expected"])

    def on_event(self, event: Event) -> None:
        self._past_events.append(event)
        for push in list(self._event_watchers):
            push(event)

    def on_tree_change(self, replaced: bool = False) -> None:
        self.tree_number += replaced
        for wake in list(self._store_watchers):
            wake()

    def on_store_status(self) -> None:
        self._reopening.on_store_status()

    def on_outcome(self, outcome: Outcome) -> None:
        self.files.proposals.on_outcome(outcome)

    def on_barrier(self, event: ReadReady | ReadFailed) -> None:
        self.files.barriers.on_barrier(event)

    def on_concluded(self, event: ChangeConcluded, saved: bool) -> None:
        """See PendingChanges.on_concluded."""
        self._context.pending.on_concluded(event, saved)

    def on_trial_ended(self, event: TrialEnded) -> None:
        self._context.pending.on_trial_ended(event)

    def refuse_all(self) -> None:
        """Refuse all new and all waiting operations, because this node is leaving the cluster."""
        self._context.leaving = True
        self.files.proposals.refuse_waiting(NoQuorum(LEAVING))
        self.group_senders.refuse_waiting(NoQuorum(LEAVING))
        self._reopening.release(True)  # the operations are proposed again, and the store refuses them with the reason
        hint = "run `clusterctl status` on another node to see the result"
        self._context.pending.abort(OutcomeUnknown(f"{LEAVING}: {hint}"))
        self.network.probing.close()

    # -- subscriptions ---------------------------------------------------------------------------------------

    def watch_quorum(self, push: Callable[[Quorum], None]) -> Cancel:
        """Push each new verdict, including those caused only by an expired lease.

        Each verdict follows its membership event and precedes the messages of the new configuration.

        push: must not raise or block.
        """
        return _subscribe(self._quorum_watchers, push)

    def watch_events(self, push: Callable[[Event], None]) -> Cancel:
        """Push each new event about membership, quorum, links, the store or the configuration."""
        return _subscribe(self._event_watchers, push)

    def past_events(self) -> PastEvents:
        return {"events": list(self._past_events)}

    def watch_store(self, wake: Callable[[], None]) -> Cancel:
        """Call `wake` after changes to the visible tree. One call may cover several changes."""
        return _subscribe(self._store_watchers, wake)

    def after_events(self, callback: Callable[[], None]) -> None:
        """See Driver.after_events."""
        self._context.driver.after_events(callback)

    def watch_log(self, push: Callable[[LogEntry], None]) -> Cancel:
        """Push each new cluster log entry."""
        return _subscribe(self.local.watchers, push)

    def _history(self) -> str:
        return f"{self._life}.{self.tree_number}"

    def may_change(self, path: str) -> bool:
        """Return True if this entry exists and the store accepts changes."""
        replica = self._node.replica
        return not self._context.host.local and replica.write_refusal() is None and replica.state.get(path) is not None

    def web_identity(self) -> WebIdentity:
        """Return the certificate and key of this node's web service, from the tree. Raises NoSuchEntry."""
        self._context.require_readable()
        state = self._node.replica.state
        authority = state.get(AUTHORITY)
        found: WebIdentity = {
            "certificate": bytes(state.cat(certificate_path(self.node_name))).decode("utf-8", "replace"),
            "key": bytes(state.cat(key_path(self.node_name))).decode("utf-8", "replace"),
            "authority": None if authority is None else bytes(authority.data).decode("utf-8", "replace"),
        }
        if own := self.read_own_certificate():
            found["own_certificate"], found["own_key"] = (one.decode("latin-1") for one in own)
        return found

    def read_own_certificate(self) -> tuple[bytes, bytes] | None:
        """Return this node's own certificate and its key, or None if it has none. A missing key is empty."""
        state, name = self._node.replica.state, self.node_name
        chain, key = state.get(own_certificate_path(name)), state.get(own_key_path(name))
        if chain is None:
            return None
        end = own_certificate.MAX_BYTES + 1  # enough to notice a file that is too large
        return bytes(chain.data[:end]), b"" if key is None else bytes(key.data[:end])

    # -- the lab ---------------------------------------------------------------------------------------------

    def set_cuts(self, cuts: list[Cut]) -> None:
        """From now on, drop only the datagrams that `cuts` describes. Ignores cuts between other nodes."""
        self._context.host.set_cuts(cuts)


def _subscribe(watchers: list[Callable[..., None]], push: Callable[..., None]) -> Cancel:
    """Add a watcher. The result forgets it when called, so that a closed stream is not part of a reference cycle."""
    watchers.append(push)
    subscribed = [push]

    def cancel() -> None:
        if subscribed:
            watchers.remove(subscribed.pop())

    return cancel
