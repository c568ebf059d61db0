"""Acquires and releases leases for this node's processes (cfs/tree/leases.py).

In the store, each request is represented by a session, which ends when the process releases the lease or exits.
Sessions are removed from the store as follows:
- A node removes its own sessions once no process uses them, including those from before a restart.
- The ready members remove the sessions of nodes that have left the membership. The member with the lowest id does so
  immediately; the others step in later if necessary.
- A node that cannot write to its disk would not notice being granted a lease. It therefore removes its waiting
  sessions as well as its ended ones.

Two processes never hold the same lease at the same time. When a node loses quorum, it revokes its leases before the
other nodes continue without it (docs/reference/guarantees.md, Q4). A session is never reused afterwards, so an old log
entry cannot grant a lease. Fencing tokens cover the remaining cases: options that allow two quorate partitions
(docs/reference/quorum.md), and holders that notice the loss too late.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from cfs.errors import DiskFailed
from cfs.events import Outcome
from cfs.replica import Replica
from cfs.tree import leases
from cfs.tree.leases import MAX_QUEUE, SESSION_BYTES, Action, LeaseRequest, QueueEntry
from cfs.tree.operations import Operation
from cfs.tree.outcome_errors import outcome_error
from cfs.tree.paths import check_path
from clusterd.node.events import LeaseUpdate, NodeEvent
from transport.core import Entropy, earliest
from transport.errors import BadArgument, ClusterError, NoQuorum
from transport.ids import NodeId

OPENING = 0.5
"""Seconds that a new request waits for the store to become writable before it is refused."""
RETRY = 1.0
"""Seconds before a refused operation is retried, and before the next member takes over from one that does not act."""
REPEAT = 60.0
"""Seconds after which a node that cannot write to its disk repeats a release, because it cannot see the result."""
TURN = 32
"""Maximum number of leases processed per turn of the event loop."""
PAUSE = 0.002
"""Seconds between turns."""
TAKEN = "it was released with `clusterctl lock release`"


@dataclass(slots=True)
class _Request:
    """A process's request for a lease.

    session:  id of its session in the store.
    deadline: when to stop waiting for the store to become writable; None if the request is not waiting.
    token:    the fencing token while the process holds the lease, otherwise 0.
    before:   the number of requests ahead of this one, as last reported.
    accepted: True once the request has had a place in the queue.
    asked:    True while an ACQUIRE operation is in progress.
    """

    number: int
    name: str
    text: str
    wait: bool
    session: bytes
    deadline: float | None = None
    token: int = 0
    before: int | None = None
    accepted: bool = False
    asked: bool = False


class LeaseRequests:
    """Tracks the lease requests of this node's processes. Times are in seconds on the node's monotonic clock."""

    def __init__(
        self,
        me: NodeId,
        replica: Replica,
        submit: Callable[[Operation, Callable[[Outcome], None], bool], None],
        events: deque[NodeEvent],
        entropy: Entropy,
    ) -> None:
        """Start without requests. `submit` proposes an operation to the store (see `OwnOperations.submit`)."""
        self.members: tuple[NodeId, ...] = ()
        """The members of the current ring."""
        self._me = me
        self._replica = replica
        self._submit = submit
        self._events = events
        self._entropy = entropy
        self._requests: dict[int, _Request] = {}
        self._by_name: dict[str, list[_Request]] = {}
        self._queued: dict[str, None] = {}  # names of leases to check, in this order
        self._scheduled: dict[str, float] = {}  # lease name -> when to check it
        self._turn_at = 0.0
        self._released_at: dict[bytes, float] = {}  # released session -> when to repeat the release
        self._absent_since: dict[str, float] = {}  # lease name -> when an absent node was first found in its queue

    # --- for processes -------------------------------------------------------------------------------------------

    def add_request(self, number: int, name: str, text: str, wait: bool, quorate: bool) -> None:
        """Request a lease for a process. LeaseUpdate events follow until the lease is lost, released or refused.

        number: identifies the request in these events. It must not have been used before.
        text:   the purpose of the lease, shown to other clients.
        wait:   True to queue for the lease. If False, the request is refused while another process holds the lease.

        Raises BadArgument if the name is invalid. Raises NoQuorum if this node has no quorum.
        """
        if "/" in name or check_path(name, 1):
            raise BadArgument(f"{name!r} is not a valid lease name: use 1 to 255 bytes without a slash")
        if not quorate:
            raise self._replica.write_refusal() or NoQuorum("this node is not quorate")
        session = self._entropy(SESSION_BYTES)
        request = _Request(number, name, leases.clean_text(text), wait, session)
        self._requests[request.number] = request
        self._by_name.setdefault(name, []).append(request)
        self._queued[name] = None

    def remove_request(self, number: int) -> None:
        """Release the lease or cancel the request. Do nothing if the request has already ended."""
        request = self._requests.pop(number, None)
        if request is not None:
            here = self._by_name[request.name]
            here.remove(request)
            if not here:
                del self._by_name[request.name]
            self._queued[request.name] = None

    # --- events --------------------------------------------------------------------------------------------------

    def on_path_changed(self, path: str) -> None:
        """Schedule a check of the affected lease if the changed path, which is below `priv`, belongs to one."""
        name = leases.lease_name(path)
        if name:
            self._queued[name] = None

    def check_all(self) -> None:
        """Check all leases, because the tree has been replaced or the store may have become writable."""
        found = self._replica.state.get(leases.DIRECTORY)
        if found is not None and found.is_directory:
            for entry in self._replica.state.ls(leases.DIRECTORY):
                self._queued[leases.lease_name(entry.path)] = None
        self._queued |= dict.fromkeys(self._by_name)
        self._released_at.clear()

    def revoke_all(self, reason: str) -> None:
        """Revoke all leases, because this node has lost quorum and the others may continue without it."""
        for request in list(self._requests.values()):
            if request.token:
                self._revoke(request, f"this node has lost quorum: {reason}")
            else:
                request.deadline = 0.0
                self._queue_again(request)

    def is_due(self, now: float) -> bool:
        if not self._queued and not self._scheduled:  # nearly always
            return False
        when = self.next_timeout()
        return when is not None and now >= when

    def next_timeout(self) -> float | None:
        """Return when the next lease must be checked."""
        return earliest(self._turn_at if self._queued else None, *self._scheduled.values())

    def check_queued(self, now: float) -> None:
        """Process the leases that are due for a check. One call handles at most TURN of them."""
        for name in [name for name, when in self._scheduled.items() if now >= when]:
            del self._scheduled[name]
            self._queued[name] = None
        if now < self._turn_at:
            return
        for name in list(self._queued)[:TURN]:
            del self._queued[name]
            self._check_lease(name, now)
        if self._queued:
            self._turn_at = now + PAUSE

    # --- one lease -----------------------------------------------------------------------------------------------

    def _check_lease(self, name: str, now: float) -> None:
        replica = self._replica
        cannot = replica.write_refusal()
        entry = replica.state.get(leases.lease_path(name))
        queue = leases.parse_queue(entry.data) if entry is not None else []
        sessions = {queued.session: number for number, queued in enumerate(queue)}
        unseen: list[bytes] = []  # sessions that may have a place in the queue that this node cannot see
        if isinstance(cannot, DiskFailed):  # this node would not notice that it has been granted a lease
            for request in self._by_name.get(name, ()):
                if request.asked:
                    unseen.append(request.session)
                if not request.token:
                    self._queue_again(request)
        if cannot is None or isinstance(cannot, DiskFailed):
            self._release(name, queue, unseen, now)  # first: an ended session must not block others
        for request in list(self._by_name.get(name, ())):
            number = sessions.get(request.session)
            if number is not None:
                self._report_position(request, number, queue[number])
            elif request.token and replica.is_readable():
                self._revoke(request, TAKEN)
            elif cannot is None and not request.asked:
                request.deadline = None
                self._acquire(request, now)
            elif cannot is not None and not request.accepted:
                self._wait_or_refuse(request, cannot, now)

    def _wait_or_refuse(self, request: _Request, cannot: ClusterError, now: float) -> None:
        """Refuse the request if the store does not become writable within OPENING seconds, and is not reopening."""
        if request.deadline is None or (request.deadline and self._replica.is_reopening(now)):
            request.deadline = now + OPENING
        if now >= request.deadline:
            self._refuse(request, cannot)
        else:
            self._scheduled[request.name] = min(request.deadline, self._scheduled.get(request.name, request.deadline))

    def _queue_again(self, request: _Request) -> None:
        """Give a lease request a new session, with which it is queued again once the store is writable.

        The old session is released.
        """
        request.session, request.asked, request.before = self._entropy(SESSION_BYTES), False, None

    def _report_position(self, request: _Request, number: int, queued: QueueEntry) -> None:
        request.accepted = True
        if (request.before, request.token) != (number, queued.token):
            request.before, request.token = number, queued.token
            self._events.append(LeaseUpdate(request.number, number, queued.token))

    def _revoke(self, request: _Request, reason: str) -> None:
        self.remove_request(request.number)
        self._events.append(LeaseUpdate(request.number, None, lost=reason))

    def _refuse(self, request: _Request, error: ClusterError) -> None:
        self.remove_request(request.number)
        self._events.append(LeaseUpdate(request.number, None, refused=error))

    def _acquire(self, request: _Request, now: float) -> None:
        asked = LeaseRequest(Action.ACQUIRE if request.wait else Action.TRY, (request.session,), request.text)
        request.asked = True
        try:
            self._submit(
                leases.lease_operation(request.name, asked), partial(self._acquired, request, request.session), False
            )
        except ClusterError as error:
            request.asked = False
            if request.accepted:
                self._scheduled[request.name] = now + RETRY
            else:
                self._refuse(request, error)

    def _acquired(self, request: _Request, session: bytes, outcome: Outcome) -> None:
        if self._requests.get(request.number) is not request or request.session != session:
            return  # the request has ended, and its place is released like that of any ended session
        request.asked = False
        error = outcome_error(outcome.operation, outcome.result) if outcome.result is not None else None
        if error is not None:
            self._refuse(request, error)
        else:
            self._queued[request.name] = None

    def _release(self, name: str, queue: list[QueueEntry], unseen: list[bytes], now: float) -> None:
        """Remove stale entries from the queue of the lease `name`: ended requests, and requests from absent nodes."""
        here = {request.session for request in self._by_name.get(name, ())}
        gone = unseen + [queued.session for queued in queue if queued.node == self._me and queued.session not in here]
        away = [queued.session for queued in queue if queued.node != self._me and queued.node not in self.members]
        if not away:
            self._absent_since.pop(name, None)
        else:
            turn = RETRY * len([node for node in self._replica.primary_members if node < self._me])
            when = self._absent_since.setdefault(name, now) + turn
            if now >= when:
                gone += away
            else:
                self._scheduled[name] = when
        gone = [session for session in gone if now >= self._released_at.get(session, now)][:MAX_QUEUE]
        if not gone:
            return
        self._released_at |= dict.fromkeys(gone, now + REPEAT)
        try:
            operation = leases.lease_operation(name, LeaseRequest(Action.RELEASE, tuple(gone)))
            self._submit(operation, partial(self._released, name, gone, now + REPEAT), True)
        except ClusterError:
            self._forget(gone)
            self._scheduled[name] = now + RETRY

    def _released(self, name: str, gone: list[bytes], again: float, outcome: Outcome) -> None:
        if outcome.result is None and isinstance(self._replica.write_refusal(), DiskFailed):
            self._scheduled[name] = again
        else:
            self._forget(gone)
            self._queued[name] = None

    def _forget(self, gone: list[bytes]) -> None:
        for session in gone:
            self._released_at.pop(session, None)
