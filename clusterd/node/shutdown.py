"""Takes this node through a shutdown of the whole cluster, in step with the other nodes.

The nodes exchange notices outside the ring, so a shutdown needs no quorum, ring or disk. Nothing is stored, and the
next boot is like one after a power failure. Each node passes through these stages:

    GUESTS   It refuses writes, so no guest can start or move. It keeps its quorum, which protected guests need.
    IDLE     Its guests are off, its pending writes have ended, and its process has not just started.
    CLOSED   All nodes are idle. It gives up its quorum and its arbiter, so that no smaller ring can change the votes.
    OFF      All nodes are closed. It leaves the ring, and its host powers off.

An order to shut down is never passed on to a third node, so a removed node reaches only nodes that still list it.
A node takes the order from the node that began the shutdown. It returns the order only to that node, whose daemon may
have restarted. An order is void once its sender is removed from the nodelist. A node without a valid order goes back to
RUNNING, unless it is already CLOSED.

A node stops waiting for a peer that has fallen silent, and for anything at all when the deadline comes near.
docs/internals/wire-protocol.md specifies the notices. Times are seconds on this node's clock.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum
from math import inf

from clusterd.control.codes import MAX_STOP_RANK, STOP_RANK_KEY
from clusterd.node.device import NodeDevice
from clusterd.node.events import NodeEvent, PowerOff, ShutdownProgress
from clusterd.node.give_way import GiveWay
from clusterd.node.sleep import Sleep
from clusterd.reconfig.context import NodeContext
from quorum.reasons import SHUTTING_DOWN
from transport.events import PeerMessage
from transport.ids import NodeId

RESERVE = 10.0
"""Seconds before the deadline at which the remaining guests are switched off. It is at most a third of the time."""
SILENCE = 2.0
"""Seconds, plus the token timeout, after which a silent peer is not waited for. By then it is outside the ring."""
STARTUP = 2.0
"""Seconds after its start in which a process is not idle, because it may not have heard of its guests and peers yet."""
FIRST_BYTE = b"\x63"
_HEAD = FIRST_BYTE + b"\x01"  # with the version
_NOTICE = struct.Struct("!BIQQIII")  # stage, rank, stamp, echo, and the milliseconds until the three times
_INTERVAL, _PROGRESS_INTERVAL = 0.1, 1.0
_NOBODY = MAX_STOP_RANK + 1  # the turn while the rank of a peer is unknown


class Stage(IntEnum):
    """The progress of a node. A node that is RUNNING takes no part in a shutdown."""

    RUNNING = 0
    GUESTS = 1
    IDLE = 2
    CLOSED = 3
    OFF = 4


class _Role(IntEnum):
    """The relation of a notice's sender to its receiver. All roles but BYSTANDER make the notice an order.

    BYSTANDER: the sender only reports its progress.
    AUTHOR:    the sender began the shutdown.
    FOLLOWER:  the sender returns an order that it has from the receiver.
    UNSTATED:  the sender runs 0.4.0, whose notices have no role. It began the shutdown, or passes it on.
    """

    UNSTATED = -1
    BYSTANDER = 0
    AUTHOR = 1
    FOLLOWER = 2


_ORIGINS = {
    _Role.AUTHOR: "{} began it",
    _Role.FOLLOWER: "{} continues it, and this node took part before its restart",
    _Role.UNSTATED: "{} began it or passed it on; its version of clusterd does not say which",
}


@dataclass(frozen=True, slots=True)
class _Order:
    """The times of a shutdown.

    hurry_at: from then on, a slow guest no longer keeps the others from shutting down.
    late_at:  when the guests that still run are switched off.
    deadline: when the host powers off at the latest.
    """

    hurry_at: float = inf
    late_at: float = inf
    deadline: float = inf


def _earliest(orders: Iterable[_Order]) -> _Order:
    """Return the order that keeps the times of all these orders."""
    result = _Order()
    for order in orders:
        result = _Order(
            min(result.hurry_at, order.hurry_at),
            min(result.late_at, order.late_at),
            min(result.deadline, order.deadline),
        )
    return result


def _read_role(ending: bytes) -> _Role:
    """Return the role in the bytes after a notice's times. An unknown role orders nothing."""
    if not ending:
        return _Role.UNSTATED
    return _Role(ending[0]) if ending[0] in (_Role.AUTHOR, _Role.FOLLOWER) else _Role.BYSTANDER


@dataclass(slots=True)
class _Peer:
    """The latest notice of another node.

    heard_at: when it arrived or, before the first one, when this node began to wait for it.
    rank:     the highest rank of the peer's running guests.
    stamp:    the peer's clock in milliseconds.
    """

    heard_at: float
    stage: Stage = Stage.RUNNING
    rank: int = _NOBODY
    stamp: int = 0


class Shutdown:
    """This node's part in a shutdown of the cluster.

    turn:    guests with at least this rank may be shut down now (see STOP_RANK_KEY).
    is_late: True if the guests that still run must be switched off.
    """

    def __init__(
        self,
        context: NodeContext,
        device: NodeDevice,
        give_way: GiveWay,
        sleep: Sleep,
        events: deque[NodeEvent],
        now: float,
    ) -> None:
        self._context = context
        self._device = device
        self._give_way = give_way
        self._sleep = sleep
        self._events = events
        self.stage = Stage.RUNNING
        self.turn = _NOBODY
        self.is_late = False
        self._orders: dict[NodeId, _Order] = {}  # by their authenticated sender; this node's own, if it began
        self._times = _Order()  # the earliest of the orders
        self._informed_at = now + STARTUP
        self._peers: dict[NodeId, _Peer] = {}
        self._notice_at, self._progress_at = inf, -inf

    @property
    def is_active(self) -> bool:
        return self.stage is not Stage.RUNNING

    @property
    def deadline(self) -> float:
        """When this node powers off at the latest."""
        return self._times.deadline

    def stage_of(self, node: NodeId) -> Stage:
        """Return the last stage that a node has reported."""
        peer = self._peers.get(node)
        return self.stage if node == self._context.me else Stage.RUNNING if peer is None else peer.stage

    # -- input -----------------------------------------------------------------------------------------------

    def begin(self, seconds: float, now: float) -> None:
        """Shut the cluster down within `seconds`. If a shutdown is in progress, the earlier deadline applies."""
        for_guests = seconds - min(RESERVE, seconds / 3)
        order = _Order(now + for_guests / 2, now + for_guests, now + seconds)
        self._obey(self._context.me, _Role.AUTHOR, order, now)
        self.handle_timeout(now)

    def on_peer_message(self, message: PeerMessage, now: float) -> None:
        """Handle a notice from another node. Ignore one that is malformed."""
        payload = message.payload
        if not payload.startswith(_HEAD) or len(payload) < len(_HEAD) + _NOTICE.size:
            return
        number, rank, stamp, echo, hurry, late, end = _NOTICE.unpack_from(payload, len(_HEAD))
        if number > Stage.OFF:
            return
        peer = _Peer(now, Stage(number), rank, stamp)
        role = _read_role(payload[len(_HEAD) + _NOTICE.size :])
        is_under_way = Stage.RUNNING < peer.stage < Stage.OFF  # a host that is powering off stops none that has booted
        if is_under_way and role is not _Role.BYSTANDER:
            if echo and 0 <= now - echo / 1000 < self._silence:
                order = _Order(now + hurry / 1000, now + late / 1000, now + end / 1000)
                self._obey(message.sender, role, order, now)
            elif not self.is_active:
                self._send(message.sender, peer, now)  # the notice may have waited since before the power returned
        if self.is_active:
            self._peers[message.sender] = peer
            self._update(now)

    def next_timeout(self) -> float:
        return self._notice_at if self.stage is Stage.OFF else min(self._notice_at, self.deadline)

    def handle_timeout(self, now: float) -> None:
        self._notice_at = now
        self._update(now)

    # -- the orders ------------------------------------------------------------------------------------------

    def _obey(self, sender: NodeId, role: _Role, order: _Order, now: float) -> None:
        """Take part in a shutdown. A repeated order can only make its times earlier."""
        is_new_author = role is _Role.AUTHOR and sender not in self._orders
        self._orders[sender] = _earliest([order, self._orders.get(sender, order)])
        self._times = _earliest(self._orders.values())
        if is_new_author or not self.is_active:
            origin = _ORIGINS[role].format(self._context.active_config.config.name_of(sender))
            left = self.deadline - now
            self._context.log.warning(
                f"shutdown: {origin}. Writes are refused from now on, and this host powers off within {left:.0f} s"
            )
        if not self.is_active:
            self.stage = Stage.GUESTS
            self._notice_at = now
            self._context.replica.end_writes(SHUTTING_DOWN, now)
            self._give_way.set_stopped(True)
            self._sleep.set_paused(True, now)

    def _drop_void_orders(self) -> None:
        """Forget the orders of the nodes that have been removed from the nodelist."""
        listed = self._context.active_config.config.transport.nodes
        for sender in sorted(self._orders.keys() - listed.keys() - {self._context.me}):
            self._context.log.warning(
                f"shutdown: ignoring the request from node {sender}, because that node was removed"
            )
            del self._orders[sender]
            self._times = _earliest(self._orders.values())

    def _call_off(self, now: float) -> None:
        """Go back to RUNNING."""
        self._context.log.warning("shutdown: cancelled. This host stays on, and accepts writes again")
        self.stage = Stage.RUNNING
        self.turn = _NOBODY
        self.is_late = False
        self._peers.clear()
        self._notice_at = inf
        self._context.replica.resume_writes(now)
        self._give_way.set_stopped(False)
        self._sleep.set_paused(False, now)
        self._events.append(ShutdownProgress())

    def _order_for(self, node: NodeId) -> tuple[_Role, _Order]:
        """Return the role and the times of a notice to `node`. An order never has the times of a third node."""
        if (own := self._orders.get(self._context.me)) is not None:
            return _Role.AUTHOR, own
        if (returned := self._orders.get(node)) is not None:
            return _Role.FOLLOWER, returned
        return _Role.BYSTANDER, self._times  # only 0.4.0 uses these times

    # -- the stages ------------------------------------------------------------------------------------------

    def _update(self, now: float) -> None:
        if self.stage < Stage.CLOSED:
            self._drop_void_orders()
            if not self._orders:
                self._call_off(now)
                return
        endpoint, before = self._context.endpoint, (self.stage, self.turn, self.is_late)
        reached = sorted(endpoint.links.reachable().union(endpoint.srp.members) - {self._context.me})
        for node in reached:
            self._peers.setdefault(node, _Peer(now))
        awaited = [peer for peer in self._peers.values() if now < peer.heard_at + self._silence]
        self.turn = 0 if now >= self._times.hurry_at else max([self._rank, *(peer.rank for peer in awaited)])
        self.is_late = now >= self._times.late_at
        self._advance(min([Stage.OFF, *(peer.stage for peer in awaited)]), now)
        if self.stage is not before[0] or now >= self._notice_at:
            self._notice_at = now + _INTERVAL
            for node in reached:
                self._send(node, self._peers[node], now)
        if (self.stage, self.turn, self.is_late) != before or now >= self._progress_at:
            self._progress_at = now + _PROGRESS_INTERVAL
            self._events.append(ShutdownProgress())
        if self.stage is Stage.OFF and before[0] is not Stage.OFF:
            self._events.append(PowerOff(SHUTTING_DOWN))

    def _advance(self, slowest: Stage, now: float) -> None:
        """Enter all stages that are due. slowest: the lowest stage of the peers that this node waits for."""
        context = self._context
        if self.stage < Stage.CLOSED:
            is_idle = now >= self._informed_at and not self._rank and not context.replica.has_pending
            self.stage = Stage.IDLE if is_idle else Stage.GUESTS
            if (is_idle and slowest >= Stage.IDLE) or now >= (self._times.late_at + self.deadline) / 2:
                self.stage = Stage.CLOSED
                context.votequorum.on_shutdown(now)
                self._device.set_away(True, now)
        if self.stage is Stage.CLOSED and (slowest >= Stage.CLOSED or now >= self.deadline):
            self.stage = Stage.OFF
            context.endpoint.srp.set_withdrawn(True, now)  # a host that hangs now must not block those that boot
            context.endpoint.request_poll()

    @property
    def _rank(self) -> int:
        """The highest rank of this node's running guests; 0 if none is running."""
        value = self._context.node_status.get_value(self._context.me, STOP_RANK_KEY)
        return 0 if value is None else min(int.from_bytes(value.data[:4], "big"), MAX_STOP_RANK)

    @property
    def _silence(self) -> float:
        return SILENCE + self._context.active_config.config.transport.totem.token

    def _send(self, node: NodeId, peer: _Peer, now: float) -> None:
        role, order = self._order_for(node)
        times = (order.hurry_at, order.late_at, order.deadline)
        left = [int(max(0.0, at - now) * 1000) if self.is_active else 0 for at in times]
        notice = _NOTICE.pack(self.stage, self._rank, int(now * 1000), peer.stamp, *left)
        self._context.endpoint.send_to_peer(node, _HEAD + notice + bytes((role,)), now)
        self._context.endpoint.request_poll()
