"""Lets the members choose their timeouts together, unless totem.token is set (docs/reference/guarantees.md, L10).

A node multicasts what its policy proposes (timeout_policy.py). Where that message is delivered, each member:

1. writes the choice to its disk, so that it waits as long for silent nodes after a restart;
2. tells the arbiter, which must then wait longer before it votes for other nodes;
3. uses the timeout as if it were totem.token, and reports it to the members (agreement.py).

A lease depends on the shortest timeout that any member has reported. So it is safe for members to miss a step, and for
a node to take one alone. That is needed where the network is too slow for a ring. Members repeat their choice in each
new ring, and send it to the nodes outside.

A message is u8 version 1 and a choice (timeout_choice.py). One to a node outside the ring begins with FIRST_BYTE.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from math import inf

from clusterd.config.schema import with_chosen_token
from clusterd.config.timing import Shortfall
from clusterd.node.device import NodeDevice
from clusterd.reconfig import timeout_policy
from clusterd.reconfig.context import NodeContext
from clusterd.reconfig.service import ReconfigService
from clusterd.reconfig.timeout_policy import Need, TimeoutPolicy, describe_choice, measured_need
from clusterd.records.prepared import PreparedChanges
from clusterd.records.timeout_choice import LONGEST_TOKEN, Cause, TimeoutChoice, read_choice
from transport.codec import Reader
from transport.errors import WireError
from transport.events import ConfigurationChange, PeerMessage
from transport.ids import NodeId
from transport.link.reasons import PathCode
from transport.service import Multicast, Service

FIRST_BYTE = b"\x66"
INTERVAL = 1.0
"""Seconds between two looks at the measurements."""
SLACK = 0.2
"""Seconds for which a look waits for some input to wake the node. A wake-up of its own costs an idle node 7 % more."""
FAILING = 30.0
"""Seconds for which a failed attempt shows that the network may be too slow for a ring."""
_VERSION = b"\x01"


class _Counter:
    """Watches a counter of failures."""

    def __init__(self) -> None:
        self._count, self._until = 0, -inf

    def has_grown(self, count: int, now: float) -> bool:
        """Return True if a call within the last FAILING seconds has found a new `count`."""
        if count != self._count:
            self._count, self._until = count, now + FAILING
        return now < self._until


class Timeouts(Service):
    """Handles the ring's channel for timeouts.

    choice: the choice in use. It has no effect while totem.token is set.
    due:    the time from which the node should call `handle_timeout` after any input.
    """

    early = True  # a barrier may take too long for the present timeouts

    def __init__(
        self, context: NodeContext, reconfig: ReconfigService, device: NodeDevice, kept: PreparedChanges, now: float
    ) -> None:
        """Create the service. `kept` has the newest choice, which may not be on disk or in use yet."""
        self._context = context
        self._links, self._srp = context.endpoint.links, context.endpoint.srp
        self._reconfig = reconfig
        self._device = device
        self._kept = kept
        self.choice = kept.timeouts
        self.policy = TimeoutPolicy(now)
        self._events: deque[Multicast] = deque()
        self._offered = TimeoutChoice()  # by a node outside the ring
        self._round_trips: dict[NodeId, float] = {}  # the last one to each peer, also if it is off now
        self._must_write, self._receipt = False, 0
        self.due = now + INTERVAL
        self._commits_lost, self._commits_failed = _Counter(), _Counter()

    # -- state -----------------------------------------------------------------------------------------------

    def reason(self) -> str:
        """Return why the token timeout has its present value, as a phrase."""
        config = self._context.active_config.config
        if not config.timing.is_chosen:
            return "set by totem.token"
        if config.transport.totem.token > self.choice.token:
            return "set by totem.token_coefficient"
        chosen = f"adaptive: {describe_choice(self.choice, config.name_of)}"
        if behind := self._reconfig.agreement.members_below(self.choice.token):
            return f"{chosen}; not in effect until {config.name_of(behind[0])} has saved it to its disk"
        return chosen

    def shortfall(self, now: float) -> Shortfall | None:
        """Return why the peers that answer cannot form one ring, if the cause is a timeout that cannot grow."""
        round_trips, srp = self._links.round_trips(now), self._srp
        if srp.phase == "operational" and round_trips.keys() <= set(srp.members):
            return None
        late = max((time for peer, time in round_trips.items() if peer not in self._links.reachable()), default=0.0)
        estimate = timeout_policy.estimate_rotation(list(round_trips.values()))
        rotation = estimate if self._commits_failed.has_grown(srp.stats.commits_failed, now) else srp.rotation
        return self._find_shortfall(late, rotation, measured_need(round_trips, estimate))

    def slow_peers(self, now: float) -> set[NodeId]:
        """Return the peers that answer, but are no members because the network is slower than the timeouts."""
        outside = self._links.round_trips(now).keys() - set(self._srp.members)
        if not outside or self.shortfall(now):
            return outside
        return {row.peer for row in self._links.path_rows() if row.code is PathCode.SLOW} - self._links.reachable()

    def shortfall_with(self, round_trips: list[float]) -> Shortfall | None:
        """Return why a host with these round trips to the members could not join their ring, or None if it could."""
        need = timeout_policy.joining_need(round_trips, self._known_rotation)
        return self._find_shortfall(max(round_trips), self._known_rotation + min(round_trips) / 2, need)

    def token_with(self, round_trips: list[float]) -> float:
        """Return the token timeout that the cluster would use after a host with these round trips has joined."""
        need = timeout_policy.joining_need(round_trips, self._known_rotation)
        present = self._context.active_config.config.transport.totem.token
        return min(need.token, LONGEST_TOKEN) if need.least > present and self._may_choose else present

    def _find_shortfall(self, round_trip: float, rotation: float, need: Need) -> Shortfall | None:
        config = self._context.active_config.config
        most = (with_chosen_token(config, LONGEST_TOKEN) if self._may_choose else config).transport
        ping_timeout = max(link.ping_timeout for link in most.links.values())
        can_choose = need.least <= LONGEST_TOKEN
        if round_trip >= ping_timeout:
            return Shortfall("a round trip", round_trip, "ping", ping_timeout, None if can_choose else need.token)
        if rotation + most.totem.hold >= most.totem.token:
            return Shortfall(
                "a token rotation", rotation, "token", most.totem.token, None if can_choose else need.token
            )
        return None

    @property
    def _may_choose(self) -> bool:
        return self._context.active_config.config.timing.is_chosen

    @property
    def _known_rotation(self) -> float:
        """The rotation as this node measures it, or as the member that lets the token rest has reported it."""
        return max(self._srp.rotation, self.choice.measured if self.choice.cause is Cause.ROTATION else 0.0)

    # -- a joining host --------------------------------------------------------------------------------------

    def expect_host(self, round_trips: list[float], now: float) -> float:
        """Have the timeouts raised for a host with these round trips to the members. Return the one to wait for."""
        need = timeout_policy.joining_need(round_trips, self._known_rotation)
        if not self._may_choose:
            return 0.0
        self.policy.keep(need, now)
        return min(need.least, LONGEST_TOKEN)

    # -- choosing --------------------------------------------------------------------------------------------

    def next_timeout(self) -> float | None:
        is_needed = self._may_choose or self._kept.exclusion > 0
        return self.due + SLACK if is_needed and self._context.endpoint.running else None

    def handle_timeout(self, now: float) -> None:
        is_needed, self.due = self.next_timeout() is not None, now + INTERVAL
        if not is_needed:
            return
        if self._srp.exclusion(now) < self._kept.exclusion:
            self._store(self._kept.timeouts, now)  # no lease relies on it any more, so a restart need not wait for it
        if self._offered.rank > self._kept.timeouts.rank:
            self._propose(self._offered, now)
        stalls = self._links.take_stalls()
        if not self._may_choose:
            return
        round_trips, token = self._links.round_trips(now), self._kept.timeouts.token
        self.policy.on_stalls(stalls, token, now)
        measured = measured_need(round_trips, self._rotation(round_trips, token, now))
        self._decide(max(measured, self._need_of_absent(round_trips, token), key=lambda need: need.least), now)
        if self._kept.timeouts != TimeoutChoice():
            for peer in sorted(round_trips.keys() - set(self._srp.members)):
                self._context.endpoint.send_to_peer(peer, FIRST_BYTE + _VERSION + self._kept.timeouts.encode(), now)

    def _need_of_absent(self, round_trips: dict[NodeId, float], token: float) -> Need:
        """Return what absent nodes will need when they return. That prevents a lowering, but raises nothing."""
        listed = self._context.active_config.config.votes
        self._round_trips = {peer: time for peer, time in (self._round_trips | round_trips).items() if peer in listed}
        need = measured_need({peer: time for peer, time in self._round_trips.items() if peer not in round_trips}, 0.0)
        return replace(need, least=min(need.least, token))

    def _rotation(self, round_trips: dict[NodeId, float], token: float, now: float) -> float:
        """Return the measured rotation, or an estimate for all peers if that explains why their ring does not form."""
        is_complete = self._srp.phase == "operational" and self._links.reachable() <= set(self._srp.members)
        estimate = timeout_policy.estimate_rotation(list(round_trips.values()))
        is_lost = self._commits_lost.has_grown(self._srp.stats.commits_lost, now)
        return estimate if is_lost and not is_complete and 2 * estimate > token else self._srp.rotation

    def _decide(self, measured: Need, now: float) -> None:
        is_lowest = min(self._srp.members, default=0) == self._context.me
        choice = self.policy.decide(self._kept.timeouts, measured, is_lowest, now)
        if choice is not None:
            self._propose(choice, now)

    def _propose(self, choice: TimeoutChoice, now: float) -> None:
        """Multicast a choice. Take a longer timeout alone if there is no ring, which then learns it when it forms."""
        if self._srp.phase == "operational":
            self._events.append(Multicast(_VERSION + choice.encode()))
        elif choice.token > self._kept.timeouts.token:
            self._take(choice, now)

    # -- messages --------------------------------------------------------------------------------------------

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        if change.regular and self._kept.timeouts != TimeoutChoice():
            self._events.append(Multicast(_VERSION + self._kept.timeouts.encode()))

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        if (choice := _decode(payload)) is not None:
            self._take(choice, now)

    def on_peer_message(self, event: PeerMessage, now: float) -> None:
        """Remember the choice of a node outside the ring, to propose it if it prevails."""
        if (choice := _decode(event.payload[1:])) is not None and choice.rank > self._offered.rank:
            self._offered = choice

    def _take(self, choice: TimeoutChoice, now: float) -> None:
        if choice.rank > self._kept.timeouts.rank:
            self._store(choice, now)
        if choice.rank == self._kept.timeouts.rank:
            self._kept.timeouts = choice  # a repetition has the newer reason
            self.policy.on_choice(now)

    # -- taking a step ---------------------------------------------------------------------------------------

    def _store(self, choice: TimeoutChoice, now: float) -> None:
        """Have a choice written to disk, with the previous timeout if leases may still rely on that."""
        previous = min(self._srp.exclusion(now), max(self._kept.exclusion, self.choice.token))
        self._kept.timeouts, self._kept.exclusion = choice, previous if previous > choice.token else 0.0
        self._must_write = True

    def advance(self, now: float) -> bool:
        """Write the newest choice. Start using it once it is on disk, and the arbiter knows it."""
        choice, agreement = self._kept.timeouts, self._reconfig.agreement
        if (choice is self.choice and not self._must_write) or not agreement.is_saved(self._receipt):
            return False
        if self._must_write:
            self._must_write, self._receipt = False, agreement.write_records()
            return True
        config = self._context.active_config.config
        if choice.token != self.choice.token:
            if not self._device.prepare_for(with_chosen_token(config, choice.token).transport.totem, now):
                return self._device.advance(now)
            self._reconfig.use_chosen_token(choice.token, now)
            self._device.on_timing_changed(now)
            if config.timing.is_chosen:
                why = describe_choice(choice, config.name_of)
                self._context.log.info(f"timeouts: the token timeout is {choice.token * 1000:.0f} ms now: {why}")
        self.choice = choice
        return True

    def next_event(self) -> Multicast | None:
        return self._events.popleft() if self._events else None


def _decode(payload: bytes) -> TimeoutChoice | None:
    try:
        return read_choice(Reader(payload[1:])) if payload[:1] == _VERSION else None
    except WireError:
        return None
