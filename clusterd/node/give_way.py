"""Takes a node out of the ring while its failed disk prevents the other members from writing, and brings it back later.

In a two-node cluster, both members must store each write. So a running node with a failed disk blocks the other node,
although a crashed node would not. The node therefore *gives way*: it gives up its quorum and the arbiter's vote, and
forms a ring of its own. The other nodes see an ordinary node failure, but keep their verdicts (lame_duck.py).
Giving way requires no disk write. For the rules, see docs/internals/store-protocol.md, "Stepping down".

A node that gives way loses its locks and protected guests. So it gives way only if the other nodes could then write. It
rejoins before its disk has recovered if they still cannot write, or if the disk would no longer block them. To detect
these cases, it exchanges `Notice` messages with them outside the ring.

A disk that hangs is usually only busy. So its node waits much longer than after an error (`store.hang_timeout`), and
for proof that the other disks work (disk_answers.py).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from math import inf

from cfs.events import DiskState
from cfs.log.durability import SLOW, STALL_TIMEOUT
from clusterd.node.device import NodeDevice
from clusterd.node.disk_answers import DiskAnswers
from clusterd.node.lame_duck import LameDuck
from clusterd.reconfig.context import NodeContext
from transport.events import PeerMessage
from transport.ids import NodeId

PROBE_INTERVAL = 30.0
"""Seconds between probes of the disk. Without them, an idle node would learn of a failure only when it is needed."""
QUICK_PROBE_INTERVAL = 3.0
"""The same while the disk is slow, or another member's is unavailable."""
GRACE = 3.0
"""Seconds for which a disk must have failed before its node gives way."""
STEADY = 1.0
"""Seconds for which a disk must work before its failure counts as over."""
HOLD_FIRST, HOLD_MAX, FORGET = 10.0, 60.0, 300.0
"""Seconds for which the disk must work if the node gives way again within FORGET seconds. It doubles each time."""
RETURN_TIMEOUT = 5.0
"""Seconds, plus two token timeouts, after which the node returns if the others do not write without it."""
RETRY_FIRST, RETRY_MAX = 10.0, 600.0
"""Seconds until the node gives way again after that has not helped. It doubles each time."""
KEY = "clusterd/gives-way"
"""The status value that a member has while its disk reports errors, and it would give way if the others needed that."""
FIRST_BYTE = b"\x62"
_HEAD = FIRST_BYTE + b"\x01"  # with the version
_CHECK_INTERVAL, _NOTICE_INTERVAL, _NOTICE_VALID = 0.25, 1.0, 3.0


class Notice(IntEnum):
    """A message between a node with a failed disk and a node outside its ring.

    The node with the failed disk sends DISK_FAILED or DISK_WORKS. The other node replies with STAY_AWAY, WELCOME or
    NOT_WRITING.
    """

    DISK_FAILED = 1
    DISK_WORKS = 2
    """The sender stays away until its disk has worked for long enough."""
    STAY_AWAY = 3
    """The sender writes, and could not if the receiver were a member."""
    WELCOME = 4
    """The sender would also write if the receiver were a member."""
    NOT_WRITING = 5


@dataclass(slots=True)
class _Absence:
    """The state of this node while it stays out of the ring because of its disk.

    hold:      how many seconds the disk must work before this node rejoins.
    return_at: when this node may rejoin if the other nodes still cannot write.
    helped:    True if the other nodes have been able to write since this node left.
    """

    since: float
    hold: float
    return_at: float
    helped: bool = False


class GiveWay:
    """Monitors this node's disk, and decides when to leave the ring because of a disk failure and when to rejoin.

    would_help: returns True if the members with working disks could write in a ring of their own.
    """

    def __init__(
        self, context: NodeContext, device: NodeDevice, lame_duck: LameDuck, would_help: Callable[[], bool], now: float
    ) -> None:
        self._context = context
        self._replica, self._endpoint = context.replica, context.endpoint
        self._device = device
        self._lame_duck = lame_duck
        self._would_help = would_help
        self._answers = DiskAnswers(context)
        self._absence: _Absence | None = None
        self._failed = self._is_stopped = False
        self._changed_at = -inf  # when `_failed` changed
        self._trouble_since = -inf  # a disk that works only for moments stays in the same trouble
        self._hold, self._returned_at = 0.0, -inf
        self._retry, self._retry_at = 0.0, -inf
        self._check_at, self._notice_at, self._probe_at = inf, -inf, now + PROBE_INTERVAL
        self._outside: dict[NodeId, tuple[Notice, float]] = {}  # the last notice of other nodes, and when it expires

    @property
    def away_since(self) -> float | None:
        """The time at which this node left the ring because of its disk; None if it has not left."""
        return None if self._absence is None else self._absence.since

    @property
    def returns_at(self) -> float | None:
        """The time at which this node will rejoin if its disk keeps working; None unless it is waiting to rejoin."""
        return None if self._absence is None or self._failed else self._changed_at + self._absence.hold

    def notice_of(self, node: NodeId, now: float) -> Notice | None:
        """Return the disk status of a node that has left the ring because of its disk: DISK_FAILED or DISK_WORKS.

        Return None for any other node.
        """
        if node == self._context.me:
            return None if self._absence is None else self._own_notice
        notice, until = self._outside.get(node, (None, -inf))
        return notice if now < until and node not in self._endpoint.srp.members else None

    # -- input -----------------------------------------------------------------------------------------------

    def set_stopped(self, is_stopped: bool) -> None:
        """Neither leave nor rejoin the ring while the cluster is shutting down."""
        self._is_stopped = is_stopped

    def on_store_status(self, now: float) -> None:
        failed = bool(self._replica.disk_trouble())
        self._probe_at = min(self._probe_at, now + self._probe_interval(now))
        if self._answers.is_wanted:
            self._check_at = min(self._check_at, now)
        if failed == self._failed:
            return
        if failed and now >= self._changed_at + STEADY:
            self._trouble_since = now
        self._failed, self._changed_at, self._check_at = failed, now, now

    def on_ring_numbers_used_up(self, now: float) -> None:
        """Test the disk immediately, because this node has run out of reserved ring numbers.

        Before the node can join another ring, it must reserve more numbers on disk. If the disk has failed, the node
        cannot join and must report why.
        """
        self._probe_at = now

    def on_peer_message(self, message: PeerMessage, now: float) -> None:
        """Handle a `Notice` from another node. Ignore unknown kinds, which a later version may send."""
        sender, payload = message.sender, message.payload
        kind = payload[len(_HEAD)] if payload.startswith(_HEAD) and len(payload) > len(_HEAD) else 0
        if kind in (Notice.DISK_FAILED, Notice.DISK_WORKS):
            self._outside[sender] = Notice(kind), now + _NOTICE_VALID
            if sender not in self._endpoint.srp.members:
                self._send(sender, self._answer_to(sender), now)
        elif self._absence is not None and not self._is_stopped:
            self._on_answer(self._absence, kind, now)

    def next_timeout(self) -> float:
        return inf if self._is_stopped else min(self._check_at, self._probe_at)

    def handle_timeout(self, now: float) -> None:
        if now >= self._probe_at:
            self._probe_at = now + self._probe_interval(now)
            # Nobody relies on the disk of a single node, but `status` must learn when it is no longer slow.
            if len(self._context.active_config.config.votes) > 1 or self._is_slow(now):
                self._replica.probe_disk(now)
        if now < self._check_at:
            return
        in_trouble = self._failed or now < self._changed_at + STEADY
        self._endpoint.srp.set_impaired(in_trouble, now)
        disk = self._replica.disk_state(now)
        self._context.node_status.update_value(KEY, b"\x01" if disk.has_error and now >= self._retry_at else b"", now)
        self._answers.update(disk.answered_at, now)
        self._endpoint.request_poll()
        if self._absence is None:
            is_due = self._has_failed(disk, now) and now >= max(self._trouble_since + GRACE, self._retry_at)
            if is_due and self._replica.holds_up_writes and self._would_help():
                self._leave(now)
        elif (returns_at := self.returns_at) is not None and now >= returns_at and disk.latencies[1] < STALL_TIMEOUT:
            self._return("this node's disk works again", now)
        if (self._failed or self._absence is not None) and now >= self._notice_at:
            self._notify_outsiders(now)
        is_watching = in_trouble or self._absence is not None or self._answers.is_wanted
        self._check_at = now + _CHECK_INTERVAL if is_watching else inf

    def _is_slow(self, now: float) -> bool:
        return self._replica.disk_state(now).latencies[1] >= SLOW

    def _probe_interval(self, now: float) -> float:
        if self._absence is not None:
            return STEADY / 2
        return QUICK_PROBE_INTERVAL if self._answers.is_wanted or self._is_slow(now) else PROBE_INTERVAL

    def _has_failed(self, disk: DiskState, now: float) -> bool:
        """Return True if the disk reports errors, or has hung for too long while the other disks work."""
        timeout = self._context.active_config.config.hang_timeout
        return disk.has_error or (0 < timeout <= disk.silence and self._answers.do_others_answer(now))

    # -- leaving and returning -------------------------------------------------------------------------------

    def _leave(self, now: float) -> None:
        is_again = now < self._returned_at + FORGET
        self._hold = min(max(2 * self._hold, HOLD_FIRST), HOLD_MAX) if is_again else STEADY
        self._absence = _Absence(now, self._hold, now + self._return_timeout)
        self._probe_at = now
        self._context.log.warning(
            "node: stepping down, so that the other nodes can write: "
            f"this node rejoins once its disk has worked for {self._hold:g} s"
        )
        self._lame_duck.start(now, delay=self._context.active_config.config.transport.totem.token)
        self._set_away(True, now)

    def _on_answer(self, absence: _Absence, kind: int, now: float) -> None:
        if kind == Notice.STAY_AWAY:
            absence.helped, absence.return_at, self._retry = True, now + self._return_timeout, 0.0
        elif not self._endpoint.srp.reserved:
            return  # joining would need a write to the disk
        elif kind == Notice.WELCOME:
            self._return("the other nodes can write without this node's disk", now)
        elif kind == Notice.NOT_WRITING and now >= absence.return_at:
            if not absence.helped:
                self._retry = min(max(2 * self._retry, RETRY_FIRST), RETRY_MAX)
                self._retry_at = now + self._retry
            self._return("the other nodes cannot write without this node either, and may need its vote", now)

    def _return(self, reason: str, now: float) -> None:
        self._absence, self._returned_at = None, now
        self._context.log.info(f"node: rejoining the ring: {reason}")
        self._lame_duck.stop()
        self._set_away(False, now)

    def _set_away(self, away: bool, now: float) -> None:
        """Leave the ring if `away` is True, otherwise rejoin it.

        Before leaving, this node gives up its quorum. With some quorum options, it would otherwise stay quorate while
        the other nodes write.
        """
        self._context.votequorum.set_abstaining(away, now)
        self._device.set_away(away, now)
        self._endpoint.srp.set_withdrawn(away, now)
        self._endpoint.request_poll()

    @property
    def _return_timeout(self) -> float:
        return RETURN_TIMEOUT + 2 * self._context.active_config.config.transport.totem.token

    # -- notices ---------------------------------------------------------------------------------------------

    @property
    def _own_notice(self) -> Notice:
        return Notice.DISK_FAILED if self._failed else Notice.DISK_WORKS

    def _notify_outsiders(self, now: float) -> None:
        """Send the state of this node's disk to all reachable nodes outside its ring.

        This also happens if the node cannot join a ring because its failed disk cannot store the ring number.
        """
        srp, self._notice_at = self._endpoint.srp, now + _NOTICE_INTERVAL
        members = srp.members if srp.phase == "operational" else ()
        for node in sorted(self._endpoint.links.reachable().difference(members)):
            self._send(node, self._own_notice, now)

    def _answer_to(self, node: NodeId) -> Notice:
        if self._replica.write_refusal() is not None:
            return Notice.NOT_WRITING
        return Notice.WELCOME if self._replica.tolerates_failed_disk(node) else Notice.STAY_AWAY

    def _send(self, node: NodeId, notice: Notice, now: float) -> None:
        self._endpoint.send_to_peer(node, _HEAD + bytes((notice,)), now)
        self._endpoint.request_poll()
