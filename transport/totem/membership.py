"""Controls ring membership: all transitions between the following four phases.

    gather       exchanges join messages until the nodes agree on a new ring
                 (gather.py, views.py, cliques.py)
    commit       collects the state of the members' old rings (commit.py)
    recovery     resends old messages; delivers nothing (recovery.py)
    operational  orders and delivers messages (operational.py, ring.py)

This node joins a ring only if all of these conditions hold:
- Every member has proposed exactly this ring.
- The ring's sequence number is reserved on this node's disk.
- No node that the ring leaves out still holds a quorum lease that relies on this node (exclusion.py).
"""

from __future__ import annotations

from math import inf

from transport.errors import WireError
from transport.events import ConfigurationChange
from transport.ids import NO_RING, NodeId, RingId
from transport.totem.commit import Commit, issue_commit_token, matches_offer
from transport.totem.context import Installed, RingContext
from transport.totem.exclusion import Echoes, ExclusionTime
from transport.totem.gather import SUSPENSION_MAX, Gather, SuspendedNodes
from transport.totem.hold_downs import HoldDowns
from transport.totem.joins import CommitToken, Entry, Join
from transport.totem.merge_detection import MergeDetection
from transport.totem.operational import Operational
from transport.totem.recovery import Recovery, is_contradictory, make_entry
from transport.totem.ring_seq_reserve import RingSeqReserve
from transport.totem.route import choose_route
from transport.totem.stats import Send
from transport.totem.views import Views

PAUSE_FLUSH = 0.020  # seconds; joins received this soon after a pause count as outdated
DISK_RETRY = 0.005  # seconds between checks for a ring seq that is not on disk yet

Phase = Operational | Gather | Commit | Recovery


class Membership:
    """Runs this node's membership state machine, and tracks the states that the other nodes have reported.

    installed: the last ring that this node installed.
    """

    def __init__(self, ctx: RingContext, ring_seq_reserved: int, now: float) -> None:
        self.ctx = ctx
        self.views = Views(ctx.me, ctx.incarnation, ring_seq_reserved, ctx.nodes[ctx.me], now)
        self.suspended = SuspendedNodes()
        self.hold_downs = HoldDowns()
        self.may_hold_down = False
        """True while the current ring can do without any node outside it, so that hold-downs have an effect."""
        self._lost: set[NodeId] = set()  # nodes that have failed since the ring last needed no others
        self.reserve = RingSeqReserve(ring_seq_reserved, ctx.events.append)
        self._lacks_ring_seq = False  # no ring seq could be stored, so no ring can contain this node
        self.withdrawn = False
        """True while this node stays out of all other nodes' rings (see Srp.set_withdrawn)."""
        self.merging = MergeDetection(ctx, self.views)
        self.installed: Installed | None = None
        self.reachable: frozenset[NodeId] = frozenset()
        self.token_from: NodeId = 0  # sender of the last accepted token
        self.resumed_at = now - 1.0  # when the last pause of this process ended
        self.phase: Phase = Gather(ctx, self.views, {}, "start", now)
        self.joins_pending = False
        """True while received joins are waiting to be processed by the gather phase."""
        self._echoes = Echoes(ctx.nodes, ctx.me, now)
        self.exclusion = ExclusionTime(ctx.config.token)
        """T_excl. A shorter token timeout reduces it only when all members have applied that timeout, which is certain
        once they have reported it or installed another ring."""
        self._attempted_seq = ring_seq_reserved  # highest ring seq of a commit token with this node's entry

    @property
    def ring_id(self) -> RingId:
        return self.installed.ring_id if self.installed is not None else NO_RING

    @property
    def members(self) -> tuple[NodeId, ...]:
        return self.installed.members if self.installed is not None else ()

    def start(self, now: float) -> None:
        self._echoes = Echoes(self.ctx.nodes, self.ctx.me, now)
        self.enter_gather("this node started", now)

    # The current ring, or the one being installed

    def _current_incarnations(self) -> dict[NodeId, int]:
        """Return the ring's members and their incarnations, or an empty dict while gathering."""
        phase = self.phase
        if isinstance(phase, Operational):
            return phase.installed.incarnations
        if isinstance(phase, Gather):
            return {}
        return phase.incarnations

    def _entries(self) -> list[Entry]:
        phase = self.phase
        if isinstance(phase, Commit):
            return phase.token.entries
        return phase.entries if isinstance(phase, Recovery) else []

    def pong_ring_id(self, peer: NodeId, now: float) -> RingId:
        """Return the ring id to put in a pong to `peer`, or NO_RING if the pong must not renew its quorum lease."""
        installed = self.installed
        if installed is None or peer not in installed.incarnations:
            return NO_RING
        together = self.phase.clique if isinstance(self.phase, Gather) else self._current_incarnations()
        incarnation = installed.incarnations[peer]
        if peer not in together or self.views.incarnation(peer) != incarnation:
            return NO_RING
        self._echoes.record(peer, incarnation, now)
        return installed.ring_id

    def promise(self, peer: NodeId, ring_id: RingId, now: float) -> bool:
        """Record an echo to a member of the last installed ring. Return False if that ring is not `ring_id`."""
        installed = self.installed
        if installed is None or installed.ring_id != ring_id or peer not in installed.incarnations:
            return False
        self._echoes.record(peer, installed.incarnations[peer], now)
        return True

    # Joins

    def on_join(self, sender: NodeId, join: Join, now: float) -> None:
        stats = self.ctx.stats
        if join.sender != sender:
            raise WireError(f"join names node {join.sender} as its sender, but came from node {sender}")
        reported = join.views[sender]
        known = self.views.incarnation(sender)
        stale = now - self.resumed_at < PAUSE_FLUSH and not reported.left
        if stale or not self.views.merge(join, self.ctx.nodes, now):
            stats.joins_ignored += 1
            return
        stats.joins_received += 1
        self.reserve.observe(join.max_seq)
        if reported.incarnation != known:
            self._clear_failures(sender)
            self.update_row(now)
        if isinstance(self.phase, Gather):
            self.joins_pending = True
            return
        forming = self._current_incarnations()
        if sender in forming:
            if reported.left:
                self.enter_gather(f"{self.ctx.name(sender)} left", now)
            elif reported.incarnation != forming[sender]:
                self.enter_gather(f"{self.ctx.name(sender)} restarted", now)
            elif join.gathering and self._has_left_ring(join, reported.stamp):
                self.enter_gather(f"{self.ctx.name(sender)} started gathering", now)
        if isinstance(self.phase, Operational):
            self.merging.evaluate_cliques(self.phase.ring.members, now)

    def process_joins(self, now: float) -> None:
        """Process all join messages and reachability changes since the last call, if this node is gathering.

        In a large cluster, all nodes send join messages at the same time. Choosing the new ring's members takes far
        longer than reading a message, so the choice is made only once per batch.
        """
        if self.joins_pending:
            self.advance_gather(now)

    def _has_left_ring(self, join: Join, stamp: int) -> bool:
        """Return True if this join message shows that its sender has left the current ring to form a new one."""
        phase = self.phase
        if isinstance(phase, Operational):
            return stamp > phase.installed.stamps[join.sender]
        entry = next(entry for entry in self._entries() if entry.node == join.sender)
        # An unfilled entry has the offer's stamp. A later join with the same offer changes nothing.
        return stamp > entry.stamp and (entry.filled or join.clique != tuple(self._current_incarnations()))

    def make_join(self, gathering: bool, now: float) -> Join:
        """Return a join message with the known states of all nodes, and the proposed or current ring members."""
        ctx, own = self.ctx, self.views.own
        own.received_at = now
        views = {node: view for node, view in self.views.table.items() if node in ctx.nodes}
        views[ctx.me] = own
        clique = self.phase.clique if isinstance(self.phase, Gather) else self.members
        clique = tuple(node for node in clique if node in ctx.nodes)
        return Join(ctx.me, gathering, max(self.reserve.seen, self._attempted_seq), clique, views)

    def other_nodes(self) -> tuple[NodeId, ...]:
        return tuple(node for node in sorted(self.ctx.nodes) if node != self.ctx.me)

    def set_reachable(self, row: frozenset[NodeId], now: float) -> None:
        """Set the reachable nodes, and clear the recorded failures of those that are reachable again."""
        back, gone = row - self.reachable, self.reachable - row
        self.reachable = row
        for node in sorted(back):
            self._clear_failures(node)
            if node not in self.members:  # a member that was unreachable for a moment has not failed
                self.hold_downs.on_reachable(node, now, tolerated=self.ctx.config.token / 2)
            if self.may_hold_down and self.hold_downs.until(node) is not None:
                self.merging.on_view_changed(now)  # the node must learn that this ring does not admit it yet
        for node in gone:
            self.hold_downs.on_unreachable(node, now)
        self.update_row(now)

    def on_key_exchanged(self, peer: NodeId, now: float) -> None:
        """Clear the failed attempts to form a ring with `peer`, now that a key has been exchanged with it.

        The missing key may have caused those failures. Do nothing if `peer` is already a member.
        """
        if peer in self._current_incarnations():
            return
        self._clear_failures(peer)
        self.update_row(now)
        if isinstance(self.phase, Operational):
            self.merging.detect_now(now)
            self.merging.evaluate_cliques(self.phase.ring.members, now)

    def set_self_sufficient(self, sufficient: bool, now: float) -> None:
        """Record whether the current ring on its own has both quorum and a majority of the store's votes.

        Only such a ring counts the loss of a member as that member's failure (hold_downs.py). A node in a minority
        partition would wrongly conclude that all other nodes have failed.
        """
        sufficient = sufficient and isinstance(self.phase, Operational)
        if sufficient:
            for node in sorted(self._lost):
                hold = self.hold_downs.on_failed(node, node in self.reachable, now)
                if hold:
                    name = self.ctx.name(node)
                    self.ctx.log.warning(f"membership: {name} keeps failing: it may rejoin once stable for {hold:g} s")
            self._lost.clear()
        if sufficient != self.may_hold_down or self.hold_downs.nodes():
            self.may_hold_down = sufficient
            self.update_row(now)

    def withdraw(self, now: float) -> None:
        """Leave the ring temporarily, because this node is missing messages and is stalling the other members.

        This node reports all peers as unreachable, so they form a ring without it. If the new ring has quorum, each
        further withdrawal keeps this node out for longer (hold_downs.py). If not, this node rejoins soon, because its
        vote is needed.
        """
        ctx = self.ctx
        self.suspended.clear_nodes((ctx.me,))
        self.suspended.suspend(ctx.me, ctx.config.consensus, now)
        ctx.log.warning("membership: leaving the ring for a while: messages of other nodes do not arrive")
        self.update_row(now)
        self.enter_gather("messages do not arrive", now)

    def persisted(self, receipt: int, now: float) -> None:
        """Record that a reservation of ring sequence numbers has been written to disk."""
        self.reserve.persisted(receipt)
        if self._lacks_ring_seq and self.reserve.covers(self.reserve.seen + 1):
            self._lacks_ring_seq = False
            self.suspended.resume_all()  # the suspended nodes were only waiting for this one
            self.update_row(now)

    def _clear_failures(self, node: NodeId) -> None:
        self.suspended.clear_nodes((node,))
        self.merging.clear_failures(node)

    def update_row(self, now: float) -> None:
        """Update the set of peers that this node reports as reachable, and announce any change.

        The set omits peers that did not agree on a ring in time, and peers that are held down after repeated failures.
        It is empty while this node cannot join any ring.
        """
        suspended = self.suspended.nodes()
        row = self.reachable.intersection(self.ctx.nodes) - {self.ctx.me} - suspended
        if self.may_hold_down:
            row -= self.hold_downs.nodes()
        if self._lacks_ring_seq or self.withdrawn or self.ctx.me in suspended:
            row = frozenset()
        own = self.views.own
        if row == own.row:
            return
        own.row = row
        self.publish_view(now)

    def publish_view(self, now: float) -> None:
        """Schedule a message that reports this node's changed state (its `View`) to the other nodes.

        The other nodes need the current state even while a ring is operational. With outdated data, they would keep
        forming new rings that have the same members as before.
        """
        self.views.on_own_change()
        if isinstance(self.phase, Gather):
            self.phase.schedule_join(now)
            self.joins_pending = True
        elif isinstance(self.phase, Operational):
            self.merging.on_view_changed(now)
            self.merging.evaluate_cliques(self.phase.ring.members, now)

    def send_announcements(self, now: float) -> None:
        """Announce reachability changes, send merge detection messages, and start gathering if a merge is due."""
        phase = self.phase
        assert isinstance(phase, Operational)
        held_down = self.hold_downs.nodes() if self.may_hold_down else frozenset()
        if self.withdrawn:  # a node that gathers would assume that a silent one wants to join, and wait for it
            held_down = self.reachable
        to = self.merging.announcement_targets(phase.ring.members, now, held_down)
        if to:
            self.ctx.out.append(Send(tuple(sorted(to)), self.make_join(False, now).encode(now), "merge"))
            self.ctx.stats.joins_sent += 1
        reason = self.merging.due_gather_reason(phase.ring.members, now)
        if reason is not None:
            self.enter_gather(reason, now)

    # Gather

    def _enter(self, phase: Phase, sentence: str) -> None:
        """Switch to another membership phase and log `sentence`. All phase changes go through this method."""
        if isinstance(self.phase, Operational):
            self.merging.on_operation_ended(self.phase.ring.members)
        self.phase = phase
        self.ctx.log.debug(sentence)

    def enter_gather(self, reason: str, now: float) -> None:
        phase, ctx = self.phase, self.ctx
        base: dict[NodeId, tuple[int, int]] = {}
        if isinstance(phase, Operational):
            while phase.deliver_one():
                pass
            installed = phase.installed
            base = {node: (installed.incarnations[node], stamp) for node, stamp in installed.stamps.items()}
            ctx.backlog.rewind()
        elif isinstance(phase, Gather):
            base = phase.used_stamps
        else:
            base = {entry.node: (entry.incarnation, entry.stamp) for entry in self._entries() if entry.filled}
        if isinstance(phase, Operational | Recovery) and phase.ring.forwarded_at is not None:
            self._record_echoes(self._current_incarnations(), phase.ring.forwarded_at)
        self.views.on_own_change()
        ctx.stats.gathers += 1
        ctx.stats.commits_failed += isinstance(phase, Commit | Recovery)
        last = f" (ring {self.ring_id})" if self.installed is not None else ""
        self._enter(Gather(ctx, self.views, base, reason, now), f"gather: {reason}{last}")
        if self.may_hold_down:
            self.may_hold_down = False  # the next ring may need every node
            self.update_row(now)
        self.advance_gather(now)

    def advance_gather(self, now: float) -> None:
        """Update the proposed ring members, send a join message if one is due, and form the ring if all agree."""
        self.joins_pending = False
        gather = self.phase
        if not isinstance(gather, Gather):
            return  # an earlier step has already formed the ring
        if now < min(gather.search_at, gather.join_at):
            gather.retry_at = gather.search_at
            return
        if gather.update_clique(now):
            self.views.own.stamp += 1
        if now >= gather.join_at and (to := gather.take_join_targets(self.other_nodes(), now)):
            self.ctx.out.append(Send(to, self.make_join(True, now).encode(now), "join"))
            self.ctx.stats.joins_sent += 1
        if gather.pending_token is not None:
            if now < gather.pending_until:
                self._check_commit_token(gather.pending_token, now)
                return
            gather.pending_token = None
        gather.retry_at = None
        if gather.clique[0] != self.ctx.me or gather.not_agreed(now):
            return
        seq = max(self.reserve.seen, self._attempted_seq) + 1
        free_at = self._install_allowed_at(gather.clique, now)
        if now < free_at:
            gather.retry_at = free_at
        elif not self.reserve.covers(seq):
            gather.retry_at = now + DISK_RETRY
        else:
            self._start_commit(issue_commit_token(self.ctx, self.views, gather.clique, seq), now)

    def on_gather_timeout(self, now: float) -> None:
        gather = self.phase
        assert isinstance(gather, Gather)
        missing = gather.not_agreed(now)
        over = gather.deadline()
        if missing and now >= over:
            if self._suspend(missing, gather.clique, now):
                names = self.ctx.format_names(missing)
                self.ctx.log.warning(f"membership: temporarily ignoring {names}: no agreement on a ring")
            gather.changed_at = now
            self.update_row(now)
        elif not missing and now >= over + self.ctx.config.token:
            gather.changed_at = now
            rep = gather.clique[0]
            if not self.reserve.covers(self.reserve.seen + 1):
                # This node could not pass on a commit token, so the others should not keep trying to include it.
                if not self._lacks_ring_seq:
                    self.ctx.log.warning(
                        "membership: ring number not yet saved to disk; the other nodes continue without this one"
                    )
                self._lacks_ring_seq = True
                self.update_row(now)
            elif rep != self.ctx.me and gather.pending_token is None:
                # All members agree, but no commit token has arrived. The representative seems unable to form the ring.
                self._suspend([rep], gather.clique, now)
                self.update_row(now)
        self.advance_gather(now)

    def _suspend(self, nodes: list[NodeId], clique: tuple[NodeId, ...], now: float) -> bool:
        """Temporarily treat `nodes` as unreachable, because they did not agree on a ring in time.

        Repeated suspensions grow longer only if the other proposed members in `clique` have a majority of the votes.
        Return True if the suspension should be logged.
        """
        base = self.ctx.config.consensus
        longest = SUSPENSION_MAX if self.ctx.has_majority(set(clique).difference(nodes)) else base
        return True in [self.suspended.suspend(node, base, now, longest) for node in nodes]

    def gather_deadline(self, now: float) -> float:
        """Return the time at which on_gather_timeout() must be called."""
        gather = self.phase
        assert isinstance(gather, Gather)
        over = gather.deadline()
        return over if now < over else over + self.ctx.config.token

    def _install_allowed_at(self, members: tuple[NodeId, ...], now: float) -> float:
        exclusion = self.exclusion
        when = self._echoes.install_allowed_at(members, self.views, exclusion.current)
        if now < exclusion.until:
            longer = self._echoes.install_allowed_at(members, self.views, exclusion.longer)
            when = max(when, min(longer, exclusion.until))
        return when

    def _record_echoes(self, incarnations: dict[NodeId, int], at: float) -> None:
        """Record that this node forwarded a token or commit token, which may renew these members' quorum leases."""
        for node, incarnation in incarnations.items():
            if node != self.ctx.me:
                self._echoes.record(node, incarnation, at)

    # Commit and recovery

    def on_commit(self, token: CommitToken, now: float) -> None:
        self.process_joins(now)
        phase, me = self.phase, self.ctx.me
        self.reserve.observe(token.ring_id.seq)
        if me not in token.members:
            self.ctx.stats.foreign += 1
            return
        if isinstance(phase, Commit | Recovery):
            current = phase.ring_id if isinstance(phase, Commit) else phase.ring.ring_id
            if token.ring_id == current:
                self._on_second_round(token, now)
                return
            if token.ring_id.seq <= current.seq or token.hop >= len(token.members):
                return
            self.enter_gather(f"newer commit token from {self.ctx.name(token.ring_id.rep)}", now)
        if isinstance(self.phase, Gather):
            self._check_commit_token(token, now)

    def _check_commit_token(self, token: CommitToken, now: float) -> None:
        """Check a commit token on its first rotation, and start the commit phase if the ring may be formed.

        The token must describe the ring that this node proposes, and the ring's sequence number must be
        reserved on disk. Also, no node that the ring leaves out may still hold a quorum lease that relies on
        this node (exclusion.py).
        """
        gather = self.phase
        assert isinstance(gather, Gather)
        if token.ring_id.seq <= self._attempted_seq or not matches_offer(token, self.ctx.me, gather.clique, self.views):
            gather.pending_token = None
            return
        free_at = self._install_allowed_at(token.members, now)
        if now >= free_at and self.reserve.covers(token.ring_id.seq):
            self._start_commit(token, now)
            return
        if gather.pending_token is None:
            gather.pending_until = now + self.ctx.config.token
            self.ctx.stats.waits_to_exclude += now < free_at
        gather.pending_token = token
        gather.retry_at = max(free_at, now + DISK_RETRY)

    def _start_commit(self, token: CommitToken, now: float) -> None:
        """Add this node's entry to the commit token and forward it. Install a single-member ring immediately."""
        ctx = self.ctx
        self._attempted_seq = token.ring_id.seq
        self.reserve.observe(token.ring_id.seq)
        commit = Commit(ctx, token, make_entry(ctx, self.installed, self.views.own.stamp, self.exclusion.current), now)
        self._enter(commit, f"commit: ring {token.ring_id} with {ctx.format_names(token.members)}")
        if len(token.members) == 1:
            self.install_ring(Recovery(ctx, self.installed, commit, now), now)
            return
        commit.forward(now)
        self._record_echoes(commit.incarnations, now)

    def _on_second_round(self, token: CommitToken, now: float) -> None:
        phase, ctx = self.phase, self.ctx
        if isinstance(phase, Commit) and phase.is_second_round(token):
            if self._reject_contradictions(token, now):
                return
            phase.token = token
            phase.forward(now)
            self._record_echoes(phase.incarnations, now)
            recovery = Recovery(ctx, self.installed, phase, now)
            together = ctx.format_names(recovery.transitional)
            self._enter(recovery, f"recovery: ring {token.ring_id}; coming from ring {self.ring_id}: {together}")
        elif isinstance(phase, Recovery) and token.hop == 2 * len(token.members) and token.ring_id.rep == ctx.me:
            phase.stop_commit_resend()
            if phase.ring.token_seq == 0 and phase.ring.arrived is None:
                phase.ring.accept_token(phase.ring.first_token(), now)

    def _reject_contradictions(self, token: CommitToken, now: float) -> bool:
        """Suspend members whose commit token entry is inconsistent with this node's last ring.

        If there are such members, restart the gather phase and return True.
        """
        if self.installed is None:
            return False
        contradicting = tuple(e.node for e in token.entries if is_contradictory(e, self.installed, token.entries))
        if not contradicting:
            return False
        self.ctx.stats.malformed += 1
        for node in contradicting:
            self.suspended.suspend(node, self.ctx.config.consensus, now)
        self.enter_gather(
            f"{self.ctx.format_names(contradicting)} reported an inconsistent state for ring {self.ring_id}", now
        )
        self.update_row(now)
        return True

    def install_ring(self, recovery: Recovery, now: float) -> Operational:
        """Install the new ring, and deliver the transitional and regular configuration changes.

        Call this once recovery has given all members the messages they need.
        """
        ctx, old, ring = self.ctx, self.installed, recovery.ring
        incarnations = recovery.incarnations
        before = old.incarnations if old is not None else {}
        joined = tuple(node for node, incarnation in incarnations.items() if before.get(node) != incarnation)
        left = tuple(node for node, incarnation in before.items() if incarnations.get(node) != incarnation)
        members, together = ring.members, recovery.transitional
        sent_at = -inf if ring.forwarded_at is None else ring.forwarded_at
        shortest = min(entry.exclusion for entry in recovery.entries)
        regular = ConfigurationChange(
            True, ring.ring_id, members, joined, left, together, incarnations, sent_at, shortest
        )
        recovery.deliver_old_ring(regular)
        if ring.others:
            assert ring.aru_cap is not None, "ring installed before this node was ready"
            ring.delivered = ring.aru_cap
        ring.aru_cap = None
        ring.accelerate = True
        self.installed = Installed(ring, incarnations, {entry.node: entry.stamp for entry in recovery.entries})
        self.exclusion.reduce(ctx.config.token, now)
        self.suspended.clear_nodes(ring.others)
        self._record_losses(left, joined, now)
        ctx.stats.rings += 1
        ctx.stats.merges += len({entry.old_ring for entry in recovery.entries}) > 1
        self.views.own.ring = ring.ring_id
        if ring.others:
            self.views.duplicated = False
        self.views.on_own_change()
        operational = Operational(ctx, self.installed, now)
        gone = f"; gone: {ctx.format_names(left)}" if left else ""
        news = f"; joined: {ctx.format_names(joined)}" if joined else ""
        self._enter(operational, f"operational: ring {ring.ring_id} with {ctx.format_names(members)}{news}{gone}")
        self.merging.on_installed(members, not joined and not left, now)
        self.merging.evaluate_cliques(members, now)
        return operational

    def _record_losses(self, left: tuple[NodeId, ...], joined: tuple[NodeId, ...], now: float) -> None:
        """Record which members have disappeared without notice, and which have joined.

        A node whose attempt to join failed also counts as lost, because the attempt interrupted the other members.
        """
        for node in self.merging.missed_nodes(self.members).union(left):
            view = self.views.table.get(node)
            if node in self.ctx.nodes and view is not None and not view.left:
                self._lost.add(node)
        for node in joined:
            self._lost.discard(node)
            self.hold_downs.on_joined(node, now)

    def forget_nodes(self, nodes: list[NodeId]) -> bool:
        """Delete the membership state of nodes that are no longer configured.

        Return True if any of them belongs to the current ring or to the ring being formed. The times of their last
        lease renewals are kept (exclusion.py), because a removed node that still runs may use its quorum lease.
        """
        for node in nodes:
            self._echoes.forget_if_gone(node, self.views)
            self.views.forget_node(node)
            self._lost.discard(node)
            self.hold_downs.forget_node(node)
        return bool(self._current_incarnations().keys() & set(nodes))

    def gather_if_route_differs(self, now: float) -> None:
        """Form a new ring if this node is the representative, and would now choose another route.

        This happens at once, so that a changed configuration is confirmed only in a ring that has its route.
        """
        phase = self.phase
        if isinstance(phase, Gather):
            return
        route = phase.route if isinstance(phase, Commit) else phase.ring.route
        if route[0] == self.ctx.me and route != choose_route(tuple(sorted(route)), self.ctx.sites):
            self.enter_gather("the sites of the nodes have changed", now)

    def gather_if_token_lost(self, now: float) -> bool:
        """Start gathering and return True if the token or commit token is overdue."""
        phase, wait = self.phase, self.ctx.config.token
        if isinstance(phase, Gather):
            return False
        if isinstance(phase, Commit):
            if now < phase.lost_at:
                return False
            reason = f"commit token lost on ring {phase.ring_id}: not received for {wait:g} s"
        else:
            if now < phase.ring.lost_at or not phase.ring.others:
                return False
            seen = f", last received from {self.ctx.name(self.token_from)}" if self.token_from else ""
            reason = f"token lost on ring {phase.ring.ring_id}: not received for {wait:g} s{seen}"
        self.ctx.stats.tokens_lost += 1
        self.ctx.stats.commits_lost += not isinstance(phase, Operational)
        self.enter_gather(reason, now)
        return True
