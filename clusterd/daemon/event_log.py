"""Reports events to subscribers, to systemd as a status line, to the log, and to the history that all nodes share.

The log is for administrators: one line for each lasting change that concerns them. Subscribers receive every event.
The history (clusterd/daemon/shared_history.py) has one entry for each lasting change in the whole cluster.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from syslog import LOG_WARNING
from typing import Any

from cfs.events import StoreStatus, TreeChanged, TreeReplaced
from cfs.node_status.log_filter import LogFilter
from clusterd.control.log_kinds import LogKind, tag_of
from clusterd.control.responses.status import Event
from clusterd.daemon.link_log import LASTING, LinkLog
from clusterd.daemon.shared_history import (
    FAILED,
    LinkHistory,
    RingHistory,
    RingState,
    StoreHistory,
    Write,
    describe_members,
)
from clusterd.host.systemd import Notifier
from clusterd.node.node import Node
from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, SelfRemoved
from clusterd.reconfig.events import TrialEnded, TrialStarted
from quorum.votequorum import Verdict
from transport.core import Log
from transport.events import ConfigurationChange, PathChange
from transport.ids import NodeId
from transport.security.key_exchange import RemovalNotice


class EventLog:
    """Reports a node's events to subscribers, systemd and the logs.

    push:  sends an event to the subscribers.
    write: adds an entry to the cluster log.
    later: calls a function after a number of seconds.

    Invariant: `status` is the last status line sent to systemd by this class, or "" before the first one.
    """

    def __init__(
        self,
        node: Node,
        log: Log,
        notifier: Notifier,
        push: Callable[[Event], None],
        write: Write,
        later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._node = node
        self._log = log
        self._notify = notifier
        self._push = push
        self._write = write
        self._later = later
        self.status = ""
        self._links = LinkLog(log, node.endpoint.links.path_rows, later)
        self._link_history = LinkHistory(
            node.endpoint.links.path_rows, partial(_was_warning, node, "link"), write, later
        )
        self._store_history = StoreHistory(node.replica.status, partial(_was_warning, node, "store"), write, later)
        self._ring_history = RingHistory(
            lambda: node.active_config.config, partial(_was_warning, node, "quorum"), write, later
        )
        self._members: dict[NodeId, int] = {}  # the last logged members and their incarnations
        self._left: frozenset[NodeId] = frozenset()  # the absent nodes that have announced their departure
        self._unlogged: ConfigurationChange | None = None  # logged together with its verdict
        self._verdict: tuple[bool, str] | None = None
        self._store: tuple[str, bool, str] | None = None
        self._logged: tuple[str, bool] | None = None  # the last logged store state, and whether it was writable
        self._revision = 0
        self._removed = ""

    def report(self, kind: Any, message: str, data: dict[str, object], warn: bool = False) -> None:
        """Log one event and push it to subscribers.

        kind: membership, quorum, link, store or config.
        """
        (self._log.warning if warn else self._log.info)(f"{kind}: {message}")
        self._push_event(kind, message, data)

    def _push_event(self, kind: Any, message: str, data: dict[str, object]) -> None:
        self._push({"time": time.time(), "node_id": self._node.me, "type": kind, "message": message, "data": data})

    def on_membership(self, change: ConfigurationChange) -> None:
        name = self._node.active_config.config.name_of
        parts = [f"ring {change.ring_id} with {', '.join(name(n) for n in change.members)}"]
        if change.joined:
            parts.append("joined: " + ", ".join(name(n) for n in change.joined))
        left = {node for node in change.left if self._node.endpoint.srp.has_left(node)}
        self._left = frozenset(self._left - set(change.members) | left)
        lost = [node for node in change.left if node not in left and node not in change.members]
        for word, nodes in ("left", sorted(left)), ("stopped responding", lost):
            if nodes:
                parts.append(f"{word}: {', '.join(map(name, nodes))}")
        data: dict[str, object] = {
            "ring_id": str(change.ring_id),
            "members": list(change.members),
            "joined": list(change.joined),
            "left": list(change.left),
            "lost": lost,
        }
        self._push_event("membership", "; ".join(parts), data)
        self._unlogged = change

    def on_verdict(self, verdict: Verdict) -> None:
        before, self._verdict = self._verdict, (verdict.quorate, verdict.reason)
        changed = before is None or before[0] != verdict.quorate
        state = "quorate" if verdict.quorate else "not quorate"
        data: dict[str, object] = {"quorate": verdict.quorate, "ring_id": str(verdict.ring_id)}
        news = [self._describe_members()]
        if changed:  # quorum/votequorum.py has logged the verdict
            self._push_event("quorum", f"{state}: {verdict.reason}", data)
        elif before != self._verdict:
            news.append(f"still {state}: {verdict.reason}")
        if line := "; ".join(filter(None, news)):
            self._log.info(line)
        if self._members:
            self._ring_history.on_state(RingState(self._members, verdict.quorate, verdict.reason, self._left))
        self._notify_systemd(
            f"{state}, {len(verdict.members)} of {len(self._node.active_config.config.votes)} nodes present"
        )

    def _describe_members(self) -> str:
        """Describe how the membership has changed since it was last logged. Return "" if there is nothing to log."""
        change, self._unlogged = self._unlogged, None
        if change is None:
            return ""
        before, self._members = self._members, change.incarnations
        if before == self._members:
            return "membership: interrupted for a moment, but all members are still present"
        news = describe_members(before, self._members, self._left, self._node.active_config.config)
        return f"membership: {news}" if news else ""

    def on_path(self, change: PathChange) -> None:
        name = self._node.active_config.config.name_of(change.peer)
        state = "up" if change.up else "down"
        message = f"link {change.link} to {name} is {state}" + (f": {change.reason}" if change.reason else "")
        data: dict[str, object] = {"peer": change.peer, "link": change.link, "up": change.up}
        self._push_event("link", message, data)
        self._links.on_path(change)
        self._link_history.on_path(change)

    def on_tree(self, event: TreeChanged | TreeReplaced) -> None:
        """Report that the whole file tree was replaced, unless the previous tree was empty.

        Changes to individual files are not reported here. `clusterctl fs watch` shows them.
        """
        if isinstance(event, TreeReplaced) and self._revision:
            self.report("store", f"this node's copy of /etc/pve was replaced: {event.reason}", {})

    def on_store_status(self) -> None:
        """Send each new store state to subscribers, and log the important ones.

        Writable states and failures are logged at once. Other states are logged only if they persist.
        """
        status = self._node.replica.status()
        before, self._store = self._store, (status.state, status.writable, status.reason)
        if before == self._store:
            return
        data: dict[str, object] = {
            "state": status.state,
            "writable": status.writable,
            "revision": status.revision,
            "reason": status.reason,
        }
        self._store_history.on_status(status)
        self._revision = status.revision
        self._push_event("store", self._store_words(status), data)
        if status.alarm or status.writable or status.state in FAILED:
            self._log_store()
        elif before is None or before[:2] != self._store[:2]:
            begun = self._store[:2]
            self._later(LASTING, lambda: self._log_lasting_store(begun))

    def _log_lasting_store(self, begun: tuple[str, bool]) -> None:
        if self._store is not None and self._store[:2] == begun:
            self._log_store()

    def _log_store(self) -> None:
        status = self._node.replica.status()
        if status.state == "syncing" and not status.alarm and self._verdict is not None and not self._verdict[0]:
            return  # without quorum, every store is read-only
        stands = (status.state, status.writable)
        if stands != self._logged or status.alarm:
            self._logged = stands
            self._log.info(f"store: {self._store_words(status)}")

    def _store_words(self, status: StoreStatus) -> str:
        what = "writable" if status.writable else f"read-only: {status.reason}"
        return f"{status.state} at revision {status.revision}, {what}"

    def on_config(self, event: ConfigApplied) -> None:
        version = event.config.config_version
        what = "; ".join(event.difference.changed) or "no settings changed"
        data: dict[str, object] = {"config_version": version, "changed": list(event.difference.changed)}
        self.report("config", f"version {version} is active, changed by {event.initiator}: {what}", data)
        for sentence in event.difference.needs_restart:
            self._log.warning(f"config: not active until clusterd restarts: {sentence}")

    def on_keys(self, event: KeysChanged) -> None:
        if event.step:
            self._log.debug(f"config: {event.message}")
            self._push_event("config", event.message, {})
        else:
            self.report("config", event.message, {})

    def on_trial(self, event: TrialStarted | TrialEnded) -> None:
        """Report that a configuration change awaits confirmation, or was confirmed, replaced or rolled back."""
        version = event.version
        data: dict[str, object] = {"config_version": version}
        if isinstance(event, TrialStarted):
            text = f"version {version} will be rolled back in {event.window} s unless all nodes confirm it"
            self._push_event("config", text, {**data, "confirmed": None})
            token = self._node.active_config.config.transport.totem.token
            waited = min(max(event.window / 10, 1.5 * token), event.window / 2)  # healthy nodes take one token timeout
            self._later(waited, lambda: self._log_unconfirmed(version, event.window - waited))
        elif event.kept:
            self.report("config", f"version {version} confirmed by all nodes", {**data, "confirmed": True})
        else:
            why = f": {'; '.join(event.reasons)}" if event.reasons else ""
            text = f"version {version} replaced by version {event.now}{why}"
            if event.back:
                same = f"version {event.now} restores version {event.before}"
                text = f"version {version} rolled back after {event.seconds} s{why}; {same}"
                if why and self._node.me == min(self._members, default=self._node.me):  # commands report who undid one
                    self._write("admin", f"configuration version {version} was rolled back on all nodes{why}", True)
            data |= {"confirmed": False, "reasons": list(event.reasons)}
            self.report("config", text, data, warn=event.back)

    def _log_unconfirmed(self, version: int, left: float) -> None:
        trial = self._node.trial_coordinator.trial
        if trial.is_open and not trial.waits_for_disk and self._node.active_config.config.config_version == version:
            why = f": {'; '.join(missing)}" if (missing := trial.missing()) else ""
            self._log.warning(
                f"config: version {version} will be rolled back in {left:.0f} s: not confirmed by all nodes{why}"
            )

    def on_config_refused(self, reasons: tuple[str, ...]) -> None:
        """Report that a change to corosync.conf in the tree was refused."""
        self.report(
            "config", f"corosync.conf not changed: {'; '.join(reasons)}", {"problems": list(reasons)}, warn=True
        )

    def on_removed(self, event: SelfRemoved | RemovalNotice) -> None:
        if isinstance(event, RemovalNotice):
            date = time.strftime("%Y-%m-%d %H:%M", time.localtime(event.date))
            message = f"this node was removed from the cluster on {date} by {event.by}; its files are kept"
        else:
            message = f"this node was removed from the cluster by {event.by}; its files are kept"
        if message != self._removed:  # every member sends the notice
            self._removed = message
            self.report("membership", message, {}, warn=True)

    def _notify_systemd(self, status: str) -> None:
        self.status = status
        self._notify.status(status)


def _was_warning(node: Node, kind: LogKind) -> bool | None:
    """Return True if this node's last entry of this kind in the cluster log is a warning, or None if there is none."""
    selected = LogFilter(node=node.me, accepts_tag=tag_of(kind).__eq__)
    return next((entry.priority <= LOG_WARNING for _, entry in node.node_status.log.newest(1, selected)), None)
