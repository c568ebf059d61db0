"""Combines all handlers of one node.

Handlers translate between the local socket and the node's cores, which make the decisions. operations.py lists the
handler for each operation.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from cfs.events import Outcome, ReadFailed, ReadReady
from cfs.limits import LEVEL
from cfs.node_status.service import ValueChanged
from cfs.node_status.special_files import SPECIAL_FILES
from cfs.replication.availability import LEAVING
from clusterd import build
from clusterd.auth import web_users
from clusterd.control.codes import KEPT_EVENTS
from clusterd.control.requests.files import Part
from clusterd.control.responses.cluster import WebIdentity
from clusterd.control.responses.programs import Programs
from clusterd.control.responses.shutdown import ShutdownState
from clusterd.control.responses.status import (
    Cut,
    Delay,
    Event,
    LogEntry,
    PastEvents,
    Quorum,
)
from clusterd.health import running_version
from clusterd.health.running_version import RunningVersion
from clusterd.host import own_certificate
from clusterd.node.node import Node
from clusterd.paths import (
    AUTHORITY,
    certificate_path,
    key_path,
    own_certificate_path,
    own_key_path,
    sleep_path,
)
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import TrialEnded
from clusterd.server.admission import guesses, known_addresses
from clusterd.server.admission.admission import Admission
from clusterd.server.admission.arbiter_check import ArbiterCheck
from clusterd.server.admission.device_votes import DeviceVotes
from clusterd.server.admission.ended_sessions import EndedSessions
from clusterd.server.admission.login import Login
from clusterd.server.admission.member_query import StatusValues
from clusterd.server.admission.network import MemberMeasurement
from clusterd.server.admission.node_adapter import NodeCluster, status_values
from clusterd.server.admission.password_check import PasswordCheck
from clusterd.server.admission.used_codes import UsedCodes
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
from clusterd.server.handlers.shutdown import ClusterShutdown
from clusterd.server.handlers.status import NodeViews
from clusterd.server.handlers.store_waits import Reopening
from clusterd.server.handlers.tasks import KEY as TASKS_KEY
from clusterd.server.handlers.tasks import TaskTable
from clusterd.server.handlers.tree_history import TreeHistory
from clusterd.state.damage import ENDED_SESSIONS, KNOWN_ADDRESSES, USED_CODES
from transport.errors import NoQuorum, OutcomeUnknown, Refused
from transport.io.driver import Driver
from transport.io.repeat import Repeater

_AWAITED = 3.0
"""Seconds after startup within which other members should appear."""


class NodeHandlers:
    """Combines the request handlers of one node. The daemon passes the node's events to the `on_*` methods."""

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
        self.shutdown = ClusterShutdown(context)
        self.tasks = TaskTable(
            host.authority,
            lambda: views.nodes()["nodes"],
            lambda name: self.local.value(TASKS_KEY, name)["data"],
            self._publish_tasks,
        )
        self.record = Record(
            self.local.write_log, host.log, host.authority, self._exists, time.monotonic, loop.call_later
        )
        values = status_values(loop, node, self.local.publish, host.log)
        self._measuring = MemberMeasurement(values, self.network)
        self.arbiter_check = ArbiterCheck(values)
        self._passwords = _load_password_check(values, host, self.local)
        self._ended_sessions = EndedSessions(
            values, time.time, partial(host.write_state, ENDED_SESSIONS), host.read_state(ENDED_SESSIONS)
        )
        self._cluster = cluster = NodeCluster(node, self, self._measuring, host.keyring)
        self.admission = Admission(cluster, time.monotonic, time.time, host.log, self._passwords)
        self.login = Login(cluster, self._passwords, self._ended_sessions, time.time)
        self.device_votes = DeviceVotes(cluster, time.monotonic, host.log)
        self.login_values: dict[str, Callable[[], bytes]] = {
            web_users.TOKEN_USES: self.login.encode_token_uses,
            guesses.KEY: self._passwords.guesses.encode,
            known_addresses.KEY: self._passwords.known.encode,
        }
        """The status values about logins that must be published when they change: key -> encoder."""
        self._quorum_watchers: list[Callable[[Quorum], None]] = []
        self._event_watchers: list[Callable[[Event], None]] = []
        self._past_events: deque[Event] = deque(maxlen=KEPT_EVENTS)
        self._store_watchers: list[Callable[[], None]] = []
        self.tree_number = 0
        """Incremented when a tree from another history replaces this one, which makes earlier revisions meaningless."""
        self.last_texts: dict[str, str] | None = None
        """The special files by name, once the daemon has announced that it stops for a restart. None until then."""
        self._life = os.urandom(8).hex()
        self._awaited_until = loop.time() + _AWAITED
        loop.call_later(_AWAITED, self.on_tree_change)

    def start(self, tasks: Repeater) -> None:
        """Publish this node's status values, and keep them up to date. The node must have been started."""
        log = self._context.host.log
        self.local.start_reports(tasks, log)
        self._ended_sessions.publish()
        self._passwords.used.publish()  # before the version: 0.4.0 ignores a member with a version but no list
        self.local.publish(running_version.KEY, RunningVersion(self.version, time.time(), LEVEL, build()).encode())
        self.views.problems.start(tasks, self.local.publish, log)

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
        """The current index of the replicated log, at least 1. New operations from any node get a higher index."""
        # An applied record is committed, so every later log contains it. The first record is never an operation.
        return max(1, self._node.replica.state.index)

    @property
    def store_readable(self) -> bool:
        """True if clients may read the tree. Store watchers are called when this becomes true."""
        return self._node.replica.is_readable()

    @property
    def store_current(self) -> bool:
        """True if this node's store is part of an active primary partition.

        Otherwise, other nodes may have a newer tree. Store watchers are called when this value changes.
        """
        return self._node.replica.is_current()

    @property
    def store_awaited(self) -> bool:
        """True if the daemon has just started and its tree is not yet up to date.

        Clients that do not have a copy of the tree yet wait until this is False.
        """
        return self._loop.time() < self._awaited_until and not self.store_current

    def list_programs(self) -> Programs:
        return self._context.host.list_programs()

    def call_core(self, method: Callable[..., Any], *arguments: Any) -> Any:
        """Call a method of the node with `arguments` followed by the current time. Then process the node's output."""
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

    def on_value_changed(self, event: ValueChanged) -> None:
        self.local.on_value_changed(event)
        self._measuring.on_value_changed(event)
        self.arbiter_check.on_value_changed(event)
        self.login.on_value_changed(event)
        if event.key == TASKS_KEY:
            self.tasks.on_change()

    def on_outcome(self, outcome: Outcome) -> None:
        self.files.proposals.on_outcome(outcome)

    def on_barrier(self, event: ReadReady | ReadFailed) -> None:
        self.files.barriers.on_barrier(event)

    def on_concluded(self, event: ChangeConcluded, saved: bool) -> None:
        """Answer the client that is waiting for this cluster change. See PendingChanges.on_concluded."""
        self._context.pending.on_concluded(event, saved)

    def on_trial_ended(self, event: TrialEnded) -> None:
        self._context.pending.on_trial_ended(event)

    def announce_restart(self) -> None:
        """Notify the mounts that the daemon is about to stop for a restart, and send them the special files."""
        self.last_texts = {}
        for name in SPECIAL_FILES:
            with contextlib.suppress(Refused):
                self.last_texts[name] = self.local.specials.text(name)
        self.on_tree_change()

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
        """Call `push` with each new quorum state, even if it changed only because the quorum lease expired.

        The call comes after the related membership event, and before any message from the new ring.
        `push` must not raise or block.
        """
        return _subscribe(self._quorum_watchers, push)

    def watch_events(self, push: Callable[[Event], None]) -> Cancel:
        """Call `push` with each new event about membership, quorum, links, the store or the configuration."""
        return _subscribe(self._event_watchers, push)

    def watch_shutdown(self, push: Callable[[ShutdownState], None]) -> Cancel:
        """Call `push` whenever a shutdown of the cluster has advanced."""
        return _subscribe(self.shutdown.watchers, push)

    def past_events(self) -> PastEvents:
        return {"events": list(self._past_events)}

    def watch_store(self, wake: Callable[[], None]) -> Cancel:
        """Call `wake` after changes to the visible tree. One call may cover several changes."""
        return _subscribe(self._store_watchers, wake)

    def after_events(self, callback: Callable[[], None]) -> None:
        """Call `callback` after the node has reported all pending events.

        If the node is not currently reporting events, call it immediately.
        """
        self._context.driver.after_events(callback)

    def watch_log(self, push: Callable[[LogEntry], None]) -> Cancel:
        """Call `push` with each new cluster log entry."""
        return _subscribe(self.local.watchers, push)

    def _publish_tasks(self, data: bytes) -> None:
        with contextlib.suppress(Refused):  # this node is leaving
            self.local.publish(TASKS_KEY, data)

    def _history(self) -> str:
        return f"{self._life}.{self.tree_number}"

    def _exists(self, path: str) -> bool:
        return self._node.replica.state.get(path) is not None

    def may_change(self, path: str) -> bool:
        """Return True if this entry exists and the store accepts changes."""
        return not self._context.host.local and self._node.replica.write_refusal() is None and self._exists(path)

    async def end_sleep(self) -> None:
        """Delete the file that keeps guests away, once this node has its votes back after a boot. Raises Refused."""
        node, path = self._node, sleep_path(self.node_name)
        entry = node.replica.state.get(path) if self.may_change(path) else None
        is_old = entry is not None and bytes(entry.data) != node.sleep.boot.encode()
        if entry is not None and is_old and node.me not in node.active_config.config.sleeping:
            await self._cluster.change({path: entry.revision}, [Part(op="rm", path=path)])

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
        """Return this node's custom certificate and its key, or None if there is no custom certificate.

        If the key file is missing, the key is returned as empty bytes.
        """
        state, name = self._node.replica.state, self.node_name
        chain, key = state.get(own_certificate_path(name)), state.get(own_key_path(name))
        if chain is None:
            return None
        end = own_certificate.MAX_BYTES + 1  # enough to notice a file that is too large
        return bytes(chain.data[:end]), b"" if key is None else bytes(key.data[:end])

    # -- the lab ---------------------------------------------------------------------------------------------

    def set_cuts(self, cuts: list[Cut], delays: list[Delay]) -> None:
        """Simulate a bad network: drop the datagrams that match `cuts`, and hold back those that match `delays`.

        This replaces all earlier rules. Rules that concern only other nodes are ignored.
        """
        self._context.host.set_cuts(cuts, delays)


def _load_password_check(values: StatusValues, host: DaemonServices, local: NodeValues) -> PasswordCheck:
    """Create the password checker, and load the used codes and known addresses from disk."""
    read, write = host.read_state, host.write_state
    return PasswordCheck(
        guesses.Guesses(values, time.time),
        known_addresses.KnownAddresses(values, partial(write, KNOWN_ADDRESSES), read(KNOWN_ADDRESSES)),
        UsedCodes(values, partial(write, USED_CODES), read(USED_CODES)),
        time.monotonic,
        time.time,
        local.log_as_daemon,
    )


def _subscribe(watchers: list[Callable[..., None]], push: Callable[..., None]) -> Cancel:
    """Add a watcher, and return a function that removes it.

    That function also releases its own reference to the watcher, to avoid reference cycles.
    """
    watchers.append(push)
    subscribed = [push]

    def cancel() -> None:
        if subscribed:
            watchers.remove(subscribed.pop())

    return cancel
