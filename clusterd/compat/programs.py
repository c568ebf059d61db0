"""Connects the daemon with programs that were written for corosync and pmxcfs.

The services (clusterd/control/compat_services.py) are created only when clusterd-compat connects, so they cost nothing
on a host without such programs.
"""

from __future__ import annotations

import errno
from collections import Counter, deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from importlib import import_module

from clusterd.auth.credentials import Authority, Peer
from clusterd.compat.fencing import FencingPrograms
from clusterd.compat.ipc.connection import Connection
from clusterd.compat.service import AccessRules, Client, Credentials, EventObserver, IpcService, RingObserver
from clusterd.control.compat_services import SERVICES
from clusterd.control.log_kinds import Topic
from clusterd.control.reserved_names import is_own_group, is_reserved_group
from clusterd.control.responses.programs import Programs
from clusterd.node.events import NodeEvent
from clusterd.node.node import Node
from clusterd.server.handlers.node_handlers import NodeHandlers
from quorum.events import Verdict
from transport.core import Log
from transport.events import ConfigurationChange

UIDGID_DIRECTORY = "/etc/corosync/uidgid.d"
"""The directory with files that admit users to corosync's services, in addition to corosync.conf."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """A record of a program that was refused or disconnected.

    time:    when it happened, as Unix time.
    outcome: `refused` or `disconnected`.
    denied:  True if the cause is a missing permission.
    """

    time: float
    service: str
    credentials: Credentials
    name: str
    outcome: str
    cause: str
    denied: bool = False

    @property
    def fix(self) -> str | None:
        """A shell command that grants access to the program's user, or None if that would not help."""
        if not self.denied or self.service not in SERVICES["corosync"]:
            return None
        user = self.credentials.uid
        return f"printf 'uidgid {{\\n uid: {user}\\n}}\\n' >{UIDGID_DIRECTORY}/{user}"

    @property
    def reason(self) -> str:
        return f"{self.outcome}: {self.cause}" + (f"; to grant it, run `{self.fix}`" if self.fix else "")


class CompatServices:
    """All services of one daemon. The daemon passes the node's events to `on_event`.

    authority:   the rights of local users.
    record:      records who has made a change.
    change_votes: sets a node's votes as `clusterctl node set` does. Raises ClusterError.
    services:    name -> service. All services of corosync are created together, in the order of SERVICES.
    connections: open connections, in the order in which they were opened. The values have no meaning.
    closed:      name of a service -> the number of its closed connections.
    refusals:    the most recently refused or disconnected programs.
    fencing:     receives every group that a program joins or leaves, from the service cpg.
    """

    def __init__(
        self,
        node: Node,
        handlers: NodeHandlers,
        log: Log,
        *,
        authority: Authority,
        record: Callable[[Peer, Topic, str], None],
        change_votes: Callable[[int, int], Awaitable[None]],
    ) -> None:
        self.node = node
        self.handlers = handlers
        self.log = log
        self.authority = authority
        self._record = record
        self.change_votes = change_votes
        self.services: dict[str, IpcService] = {}
        self.connections: dict[Connection, None] = {}
        self.closed: Counter[str] = Counter()
        self.refusals: deque[Refusal] = deque(maxlen=32)
        self.fencing = FencingPrograms(node, handlers, log)
        self._change: ConfigurationChange | None = None  # the last regular one
        self._verdict: Verdict | None = None  # the one that activated the ring of `_change`
        self._access_rules: list[AccessRules] = []
        self._event_observers: list[EventObserver] = []
        self._ring_observers: list[RingObserver] = []

    def describe(self) -> Programs:
        """Return the connected and the refused programs, for `clusterctl compat status`."""
        return {
            "connected": [
                {
                    "service": one.service.name,
                    "name": one.name,
                    "pid": one.credentials.pid,
                    "uid": one.credentials.uid,
                    "gid": one.credentials.gid,
                    "group": one.group,
                    "since": one.since,
                }
                for one in self.connections
            ],
            "refused": [
                {
                    "service": one.service,
                    "name": one.name,
                    "pid": one.credentials.pid,
                    "uid": one.credentials.uid,
                    "gid": one.credentials.gid,
                    "reason": one.reason,
                    "outcome": one.outcome,
                    "cause": one.cause,
                    "fix": one.fix,
                    "time": one.time,
                }
                for one in self.refusals
                if not self._is_outdated(one)
            ],
        }

    def _is_outdated(self, refusal: Refusal) -> bool:
        """Return True if a program was refused for lack of permission, but its user has since been granted access."""
        return refusal.denied and self.services[refusal.service].check_access(refusal.credentials) != errno.EACCES

    @property
    def in_ring(self) -> bool:
        """True while a ring is active. At other times, corosync's services refuse new programs with EAGAIN."""
        return self._verdict is not None

    def check_access(self, credentials: Credentials) -> int:
        """Implement `IpcService.check_access` with the access rule that all of corosync's services share."""
        is_root = 0 in (credentials.uid, credentials.gid)
        if not is_root and not any(one.admits(credentials) for one in self._access_rules):
            return errno.EACCES
        return 0 if self.in_ring else errno.EAGAIN

    def may_control(self, credentials: Credentials) -> bool:
        """Return True if a program may change votes and keys, reload the configuration and stop nodes.

        Access granted only through corosync.conf does not include this right. The local socket follows the same rule.
        """
        return 0 in (credentials.uid, credentials.gid) or any(one.trusts(credentials) for one in self._access_rules)

    def record_change(self, client: Client, text: str) -> None:
        """Record a change that a program has made.

        text: a description of the change, starting with a verb in the past tense.
        """
        found = client.credentials
        self._record(Peer(found.pid, found.uid, found.gid), "change", f"{text}, with {client.name}")

    def may_join(self, credentials: Credentials, group: bytes) -> bool:
        """Return True if a program may join a process group."""
        name = group.decode(errors="replace")
        if is_own_group(name):
            return credentials.uid in (0, self.authority.uid)
        return not is_reserved_group(name) or self.may_control(credentials)

    def load(self, program: str) -> None:
        """Import the service modules for `program` (corosync or pve2).

        This can be called from another thread, and may raise any exception.
        """
        for path in SERVICES.get(program, {}).values():
            import_module(path.partition(":")[0])

    def create(self, program: str) -> None:
        """Create the services for `program` (corosync or pve2), unless they already exist."""
        for name, path in SERVICES.get(program, {}).items():
            if name not in self.services:
                self._call(self._create, name, path)

    def _create(self, name: str, path: str) -> None:
        module, _, factory = path.partition(":")
        service: IpcService = getattr(import_module(module), factory)(self)
        self.services[name] = service
        if isinstance(service, AccessRules):
            self._access_rules.append(service)
        if isinstance(service, EventObserver):
            self._event_observers.append(service)
        if isinstance(service, RingObserver):
            self._ring_observers.append(service)
            if self._change is not None and self._verdict is not None:
                service.on_ring_active(self._change, self._verdict)

    def on_event(self, event: NodeEvent) -> None:
        """Pass an event to the services, and detect new rings."""
        for observer in self._event_observers:
            self._call(observer.on_event, event)
        if isinstance(event, ConfigurationChange):
            if event.regular:
                self._change, self._verdict = event, None
        elif isinstance(event, Verdict):
            change = self._change
            # The node reports a verdict at the end of each membership change. Later ones may belong to the same ring.
            if self._verdict is None and change is not None and event.ring_active:
                self._verdict = event
                for ring_observer in self._ring_observers:
                    self._call(ring_observer.on_ring_active, change, event)

    def _call(self, method: Callable[..., None], *arguments: object) -> None:
        """Call a service's method. If it raises, log the error and disconnect all programs instead of crashing."""
        try:
            method(*arguments)
        except Exception as error:
            self.log.error("programs written for corosync or pmxcfs: internal error", exc_info=error)
            for connection in self.connections:
                connection.disconnect("internal error")
