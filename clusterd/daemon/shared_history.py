"""Writes lasting changes of membership, quorum, links and stores to the cluster log, which all nodes share.

Each change is logged once, not once per node. The member with the lowest id reports membership and quorum changes, so
each partition has one reporter. Each node reports on its own store and links. Links to an unreachable node are not
reported individually, because all links to a stopped host are down.

A change is logged only if it still holds a second later, so shorter interruptions do not appear. After MAX_RECENT
entries in an hour, changes are logged only every five minutes. This keeps an unstable cluster from pushing older
entries out of the log.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from cfs.events import StoreStatus
from clusterd.config.schema import ClusterConfig
from clusterd.control.log_kinds import LogKind
from clusterd.daemon.link_log import LASTING
from transport.events import PathChange
from transport.ids import LinkId, NodeId
from transport.link.status import PathRow

STARTING = 5.0
"""Seconds within which the other nodes and links should appear after the start. They are not reported as missing."""
MAX_RECENT = 60
"""Number of entries per hour, separately for links and the store, after which changes are combined."""
UNSTABLE = 300.0
"""Seconds between comparisons beyond MAX_RECENT."""
_HOUR = 3600.0
FAILED = ("damaged", "disk_error")
"""States of a store that need an administrator's attention."""

Later = Callable[[float, Callable[[], None]], object]
"""Calls a function after a number of seconds."""
Write = Callable[[LogKind, str, bool], None]
"""Adds an entry to the cluster log: its kind, its text, and True for a warning."""
WasWarning = Callable[[], bool | None]
"""Returns whether this node's last entry of one kind, even from before a restart, is a warning; None without one."""


class Pace:
    """Rate-limits cluster log entries by combining changes.

    compare: a callback that logs whatever has changed since it was last called.
    """

    def __init__(self, write: Write, later: Later, compare: Callable[[], None]) -> None:
        self._write = write
        self._later = later
        self._compare = compare
        self._waiting = False
        self._recent = 0

    def schedule(self, delay: float = LASTING) -> None:
        """Call `compare` after `delay` seconds. Use a longer delay if many entries have been logged recently."""
        if not self._waiting:
            self._waiting = True
            self._later(delay if self._recent < MAX_RECENT else UNSTABLE, self._run)

    def write(self, kind: LogKind, text: str, warn: bool) -> None:
        self._recent += 1
        self._later(_HOUR, self._forget)
        self._write(kind, text, warn)

    def _run(self) -> None:
        self._waiting = False
        self._compare()

    def _forget(self) -> None:
        self._recent -= 1


@dataclass(frozen=True, slots=True)
class RingState:
    """The state of a ring.

    members: node -> incarnation, which changes when the node's daemon restarts.
    left:    the absent nodes that have announced their departure.
    """

    members: Mapping[NodeId, int]
    quorate: bool
    reason: str
    left: frozenset[NodeId] = frozenset()


def describe_members(
    before: Mapping[NodeId, int], now: Mapping[NodeId, int], left: frozenset[NodeId], config: ClusterConfig
) -> str:
    """Describe which members have left, failed, restarted or joined, or return "" if there is nothing to report.

    Nodes that were removed from the cluster are omitted, because their removal is logged separately.

    before, now: map each member to its incarnation, which changes when its daemon restarts.
    left:        the absent nodes that have announced their departure.
    """
    gone = before.keys() & config.votes.keys() - now.keys()
    groups = {
        "left": gone & left,
        "stopped responding": gone - left,
        "restarted": {node for node in before.keys() & now.keys() if before[node] != now[node]},
        "joined": now.keys() - before.keys() - {config.me},
    }
    return ", ".join(
        f"{', '.join(map(config.name_of, sorted(nodes)))} {what}" for what, nodes in groups.items() if nodes
    )


class RingHistory:
    """Reports changes of membership and quorum.

    config: returns the active configuration.
    """

    def __init__(
        self,
        config: Callable[[], ClusterConfig],
        was_warning: WasWarning,
        write: Write,
        later: Later,
    ) -> None:
        self._config = config
        self._was_warning = was_warning
        self._pace = Pace(write, later, self._compare)
        self._now: RingState | None = None
        self._before: RingState | None = None  # at the last comparison; None since the daemon's start

    def on_state(self, state: RingState) -> None:
        self._now = state
        self._pace.schedule(STARTING if self._before is None else LASTING)

    def _compare(self) -> None:
        now, before = self._now, self._before
        assert now is not None
        self._before = now
        config = self._config()
        reports = config.me == min(now.members)
        started = f"{config.name_of(config.me)} started"
        news = describe_members(before.members, now.members, now.left, config) if before is not None else started
        if reports and news:
            present, listed = len(now.members), len(config.votes)
            some = f"{present} of {listed} nodes {'is' if present == 1 else 'are'} present"
            state = "" if listed == 1 else f": {some if present < listed else 'all nodes are present'}"
            self._pace.write("membership", news + state, False)
        lost = self._was_warning()
        known = before.quorate if before is not None else None if lost is None else not lost
        if now.quorate != known and (reports or lost):  # who has reported a loss also reports its end
            self._pace.write("quorum", f"{'quorate' if now.quorate else 'not quorate'}: {now.reason}", not now.quorate)


class LinkHistory:
    """Reports which of this node's links have failed or recovered.

    rows: returns the current state of all paths.
    """

    def __init__(
        self, rows: Callable[[], Sequence[PathRow]], was_warning: WasWarning, write: Write, later: Later
    ) -> None:
        self._rows = rows
        self._was_warning = was_warning
        self._pace = Pace(write, later, self._compare)
        self._delay = STARTING
        self._down: frozenset[tuple[NodeId, LinkId]] = frozenset()
        """The paths last reported as down."""

    def on_path(self, _: PathChange) -> None:
        self._pace.schedule(self._delay)

    def _compare(self) -> None:
        started, self._delay = self._delay == STARTING, LASTING
        rows = self._rows()
        reached = {row.peer for row in rows if row.state == "up"}
        changes: dict[tuple[LinkId, bool], list[PathRow]] = {}
        still_down = set()
        for row in rows:
            path = row.peer, row.link
            was_down = path in self._down
            down = row.state != "up" if row.peer in reached else was_down
            if down:
                still_down.add(path)
            if down != was_down:
                changes.setdefault((row.link, down), []).append(row)
        self._down = frozenset(still_down)
        if started and reached and not still_down and self._was_warning():
            self._pace.write("link", "all links to the connected nodes are up again", False)
        for (link, down), paths in sorted(changes.items(), key=lambda change: change[0]):
            state = f" is down: {paths[0].reason}" if down else " is up again"
            self._pace.write("link", f"link {link} to {', '.join(row.name for row in paths)}{state}", down)


class StoreHistory:
    """Reports when this node's copy of the tree needs an administrator's attention, and when it is writable again.

    status: returns the store's status.
    """

    def __init__(self, status: Callable[[], StoreStatus], was_warning: WasWarning, write: Write, later: Later) -> None:
        self._status = status
        self._was_warning = was_warning
        self._pace = Pace(write, later, self._compare)
        self._failed: bool | None = None  # None until the first status

    def on_status(self, status: StoreStatus) -> None:
        if self._failed is None:
            self._failed = bool(self._was_warning())
        if self._failed or _has_failed(status):
            self._pace.schedule()

    def _compare(self) -> None:
        status = self._status()
        if not self._failed and _has_failed(status):
            self._failed = True
            self._pace.write("store", f"{status.state.replace('_', ' ')}: {status.reason}", True)
        elif self._failed and status.writable:
            self._failed = False
            self._pace.write("store", "the files of this node can be changed again", False)


def _has_failed(status: StoreStatus) -> bool:
    return status.alarm or status.state in FAILED
