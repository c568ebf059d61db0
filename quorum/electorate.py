"""Counts the members' votes and decides whether they are quorate. Recalculates on each event and has no clock.

Each method in the section "events" corresponds to an event of corosync's votequorum. `_recalculate` and `_decide`
calculate in the same order as votequorum.

Invariant: the quorum threshold is lowered only by:
- an operator or a new configuration;
- a clean leave under allow_downscale, or the end of the last-man-standing window;
- a report from a quorate member, while this node is not quorate.

Deliberate differences from votequorum:
- Vote counts do not wrap at 8 bits.
- The lower limit of allow_downscale also applies to expected votes. Only a quorate partition lowers expected votes.
- The highest expected votes saved on disk apply only until this node meets a quorate member.
- A node added to the nodelist (the `newcomer`) is not included in expected votes until it joins.
- The quorum device's votes come only from the configuration, which changes on all members at once. They raise expected
  votes only while the device casts them. Otherwise, the last remaining node could not be made quorate once the arbiter
  had failed too.

Leaving out the newcomer is safe, because at most one vote is left out. With F votes in total, every node expects F or
F-1, and every node in the newcomer's partition expects F. Two quorate partitions would need F//2+1 and (F-1)//2+1
votes. That is F+1 votes in total, which is impossible. This argument does not hold if more than one vote is added, so
in that case all new votes are expected immediately.

The value of `expected` depends on `newcomer`, so a node always copies both from the same member. It does so when it
adopts a quorate member's expected votes, and when it returns after missing a configuration change.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from enum import Enum

from quorum.events import SavedState
from quorum.messages import Flag, NodeInfo
from quorum.node_table import Device, Row, State
from quorum.options import QuorumOptions, configured_expected, runtime_options
from quorum.votes import threshold, tie_breaker
from transport.core import Log, SilentLog
from transport.ids import NodeId


class Rule(Enum):
    """The rule that determined the last quorum decision."""

    VOTES = "votes"
    WAITING = "waiting for all nodes"
    TIE = "tie broken"
    MASTER = "master wins"
    ABSTAINING = "giving way"


class Electorate:
    """One node's table of the members' votes, and the resulting quorum decision (`quorate`)."""

    def __init__(
        self, me: NodeId, options: QuorumOptions, saved: SavedState, name_of: Callable[[NodeId], str], log: Log
    ) -> None:
        self.me = me
        self.options = options
        self.newcomer = saved.newcomer if saved.newcomer in options.votes and saved.newcomer != me else 0
        self.highest_expected = saved.highest_expected if options.tracks_expected else 0
        self.barrier = configured_expected(options, self.newcomer)  # the floor for allow_downscale
        self.device = Device()
        self.device_votes = options.votes_of_device
        self.device_names: dict[NodeId, str] = {}  # names of the devices registered at other members
        self.members: tuple[NodeId, ...] = ()
        self.previous: tuple[NodeId, ...] = ()
        self.quorum = 0
        self.total = 0
        self.quorate = False
        self.rule = Rule.VOTES
        self.breaker: NodeId = 0  # the node that broke the tie
        # The lowest and highest member ids when the votes last sufficed for quorum, 0 if they never have.
        self.lowest: NodeId = 0
        self.highest: NodeId = 0
        # A node that has lost track of the cluster's size must not mistake a minority for the majority.
        forgot = saved.lost and options.tracks_expected
        self.waiting = options.waits_for_all or forgot
        if forgot:
            log.warning("saved value of the highest expected votes lost: waiting for a quorate member or for all nodes")
        self._abstaining = False
        self.is_shutting_down = False
        self.last_man_standing = options.last_man_standing
        self._first = True
        self._name_of = name_of
        self._log = log
        self.own = Row(options.votes.get(me, 1), max(self.barrier, self.highest_expected))
        self.rows: dict[NodeId, Row] = {me: self.own}
        self._removed: frozenset[NodeId] = frozenset()  # nodes still in the ring, but no longer in the configuration
        self._ahead = False  # our configuration is newer than the active one
        self._older: frozenset[NodeId] = frozenset()  # members that had an older configuration at the last barrier
        self._newer: frozenset[NodeId] = frozenset()  # members whose configuration this node has yet to receive
        self._counting = False  # True while the members' reports from a barrier are being counted
        self._recalculate()

    # -- the present votes -----------------------------------------------------------------------------------

    @property
    def present(self) -> dict[NodeId, int]:
        """The votes of the nodes in state MEMBER, by node id."""
        return {n: row.votes for n, row in sorted(self.rows.items()) if row.state is State.MEMBER}

    @property
    def counted(self) -> int:
        """The number of members, plus one if the quorum device votes for this ring."""
        return len(self.present) + self.device_casts

    @property
    def shared_by(self) -> NodeId:
        """The id of another member through which this ring has the quorum device's vote, or 0 if there is none.

        If several members qualify, this is the lowest id.
        """
        both = Flag.DEVICE_SHARED | Flag.DEVICE_CAST
        return min((n for n in self.present if n != self.me and self.rows[n].flags & both == both), default=0)

    @property
    def device_casts(self) -> bool:
        """True if this ring has the quorum device's vote, received either by this node or through another member."""
        return self.device.cast or bool(self.shared_by)

    @property
    def cast_votes(self) -> int:
        """The device's votes if it votes for this ring, otherwise 0."""
        return self.device_votes if self.device_casts else 0

    def suffice_alone(self, members: Collection[NodeId]) -> bool:
        """Return True if the votes of `members` reach the current quorum threshold without the quorum device."""
        return sum(self._votes_of(node) for node in members) >= self.quorum

    def is_majority(self, members: Collection[NodeId]) -> bool:
        """Return True if `members` have more than half of all configured votes, without the quorum device."""
        votes = self.options.votes
        return 2 * sum(votes.get(node, 0) for node in members) > sum(votes.values()) + self.options.votes_of_device

    @property
    def most_expected(self) -> int:
        """The highest expected votes of any member."""
        return max((row.expected for row in self.rows.values() if row.state is State.MEMBER), default=0)

    @property
    def has_majority(self) -> bool:
        """True if more than half of all configured votes are present, regardless of expected votes."""
        return 2 * self.total > sum(self.options.votes.values()) + self.options.votes_of_device

    @property
    def by_special_rule(self) -> bool:
        """True if a rule other than the vote count, such as the tie breaker, determined the quorum decision.

        Such a decision is valid only while all members remain responsive.
        """
        return self.rule is not Rule.VOTES

    @property
    def saved(self) -> SavedState:
        return SavedState(self.highest_expected, self.newcomer)

    def node_info(self, leaving: bool = False) -> NodeInfo:
        """Return the report that this node sends to the other members: its votes, expected votes and flags."""
        flags = self._own_flags() | (Flag.LEAVING if leaving else Flag.NONE)
        name = self.device.name if self.device.registered else ""
        return NodeInfo(self.own.votes, self.own.expected, flags, self.newcomer, self.device_votes, name)

    def copy_for(self, member: NodeId) -> Electorate:
        """Return a copy of this electorate from the point of view of `member`. The copy does not log."""
        copy = Electorate(member, self.options, self.saved, self._name_of, SilentLog())
        copy.rows = {node: replace(row) for node, row in self.rows.items()}
        copy.own, copy.newcomer, copy.barrier = copy.rows[member], self.newcomer, self.barrier
        copy.own.expected, copy.device_votes, copy._first = self.own.expected, self.device_votes, self._first
        copy.members, copy.previous, copy.lowest, copy.highest = self.members, self.previous, self.lowest, self.highest
        copy.quorum, copy.total, copy.quorate, copy.waiting = self.quorum, self.total, self.quorate, self.waiting
        return copy

    # -- events ----------------------------------------------------------------------------------------------

    def on_membership(self, members: tuple[NodeId, ...]) -> bool:
        """Apply a membership change to the vote table. Return True if the last-man-standing window must restart."""
        if len(members) > 1:
            self._first = False
        left = [node for node in self.members if node not in members]
        for node in left:
            self.device_names.pop(node, None)
            if node in self.rows:  # absent if the barrier was interrupted before the node reported
                self.rows[node].state = State.DEAD
        self._forget_shared_votes()  # they were for the previous ring
        self.previous, self.members = self.members, members
        self._removed = self._older = self._newer = frozenset()
        self._ahead = False
        if not self.last_man_standing:
            return False
        held = bool(self.options.auto_tie_breaker) and self.lowest in self.present
        return (len(members) >= self.quorum and bool(left)) or (len(members) <= self.quorum and held)

    def count_reports(
        self, infos: dict[NodeId, NodeInfo], newest: Collection[NodeId] = (), ahead: bool = False
    ) -> None:
        """Apply the vote reports of all members in order of node id, then decide whether the ring is quorate.

        newest: the members that run the cluster's active configuration; empty means all members. The remaining members
                may report too few votes, so their reports cannot grant quorum or lower expected votes.
        ahead:  True if this node runs a newer configuration than the other members. This node keeps using its own
                configuration, because absent nodes may be running it too.
        """
        newcomers = {info.newcomer for info in infos.values()} & set(self.members)
        behind = bool(newest) and self.me not in newest and not ahead
        known = [info for node, info in infos.items() if not newest or node in newest]
        if self.newcomer in self.members or (not (behind or ahead or self.quorate) and self._joined_meanwhile(known)):
            self._count_newcomer()
        # These reports were sent before the newcomer joined, so its vote is added to what each member expects.
        if behind:  # our nodelist may lack the newcomer, which has one vote
            risen = [info.expected + 1 for info in known if info.newcomer in newcomers]
        else:
            risen = [
                self._expected_with_newcomer(info.expected, info.newcomer)
                for info in infos.values()
                if info.newcomer in newcomers
            ]
        if risen:
            infos = {
                node: replace(
                    info,
                    expected=max(info.expected, *risen),
                    newcomer=0 if info.newcomer in newcomers else info.newcomer,
                )
                for node, info in infos.items()
            }
        if newest:
            infos = {n: i if n in newest else replace(i, flags=i.flags & ~Flag.QUORATE) for n, i in infos.items()}
            self._ahead = ahead
            if behind:
                self._newer = frozenset(newest)
                self._adopt_newer([infos[node] for node in sorted(newest) if node in infos])
                infos[self.me] = replace(infos[self.me], expected=self.own.expected)
            elif not ahead:  # members with an older configuration report the votes listed there
                self._older = frozenset(infos.keys() - set(newest))
                listed = self.options.votes
                infos = {n: i if n in newest else replace(i, votes=listed.get(n, i.votes)) for n, i in infos.items()}
        self._counting = True
        for node, info in sorted(infos.items()):
            self.on_node_info(node, info)
        self._counting = False
        self._recalculate()

    def must_report(self, infos: dict[NodeId, NodeInfo], newest: Collection[NodeId]) -> bool:
        """Return True if this node must send a second vote report, to announce that it has become quorate.

        The first reports (`infos`) were sent before the quorum decision was made. A second one is needed if a
        non-quorate member has different expected votes or is waiting for all nodes.
        """
        if not self.quorate or self._ahead or (newest and self.me not in newest):
            return False
        others = [info for node, info in infos.items() if node != self.me and not info.flags & Flag.QUORATE]
        return any(info.flags & Flag.WAITING or info.expected != self.own.expected for info in others)

    def _joined_meanwhile(self, infos: list[NodeInfo]) -> bool:
        """Return True if the newly added node (`newcomer`) joined the cluster while this node was away.

        In that case, a member with the same configuration already counts the newcomer.
        """
        own, expected = self.newcomer, self.own.expected
        return bool(own) and any(info.newcomer != own and info.expected > expected for info in infos)

    def _with_our_votes(self, node: NodeId, info: NodeInfo) -> NodeInfo:
        """Correct a member's vote report that is based on an older configuration than this node's.

        The votes are taken from this node's configuration, because the sender may be quorate with a shorter nodelist.
        """
        votes = info.votes if node == self.me else self.options.votes.get(node, info.votes)
        return replace(info, votes=votes, expected=max(info.expected, self.own.expected), newcomer=self.newcomer)

    def _adopt_newer(self, others: list[NodeInfo]) -> None:
        """Adopt the expected votes of a member with a newer configuration, preferably a quorate member.

        That member's `newcomer` and quorum device votes are copied too, because its expected votes depend on both. Only
        a quorate member can lower this node's expected votes.
        """
        best = max(others, key=lambda info: (info.flags & Flag.QUORATE, info.expected, info.newcomer), default=None)
        self.quorate = False
        if best is None or (not best.flags & Flag.QUORATE and best.expected < self.own.expected):
            return
        if best.flags & Flag.QUORATE:
            self.quorum = 0
            self._set_expected_of_members(best.expected)  # replaces what they reported in an earlier ring
        self.own.expected, self.newcomer, self.device_votes = best.expected, best.newcomer, best.device_votes

    def on_node_info(self, node: NodeId, info: NodeInfo) -> None:
        """Apply a member's report of its votes, its expected votes and its quorum device."""
        if node in self._removed:
            return
        if self._ahead:
            info = self._with_our_votes(node, info)
        elif node in self._older:  # our configuration limits its expected votes
            info = replace(info, expected=min(info.expected, max(self.own.expected, self._most_listed)))
        row = self.rows.get(node)
        before = None if row is None else replace(row)
        if row is None:
            row = self.rows[node] = Row(info.votes, self.own.expected)
        row.votes, row.flags = info.votes, info.flags if self.options.device else info.flags & ~Flag.DEVICE_SHARED
        row.state = State.LEAVING if info.flags & Flag.LEAVING else State.MEMBER
        says_quorate = bool(info.flags & Flag.QUORATE)
        adopts = says_quorate and not self.quorate
        if adopts:
            self.own.expected = info.expected
            # This must match `expected`. Otherwise the newcomer would be admitted without being counted.
            self.newcomer = info.newcomer
        tracked = self.options.tracks_expected and not self.quorate
        row.expected = info.expected if says_quorate or tracked else self.own.expected
        if self.last_man_standing and info.votes > 1:
            self._log.error(
                f"last_man_standing disabled: {self._name_of(node)} has {info.votes} votes, but only 1 is allowed"
            )
            self.last_man_standing = False
        if row.state is State.LEAVING and before is not None and before.state is State.MEMBER:
            self._on_clean_leave(node)
        elif row != before or node == self.me or info.flags & Flag.FIRST:
            self._recalculate(decrease=adopts)
        if self.waiting and node != self.me and says_quorate and not info.flags & Flag.WAITING:
            self._stop_waiting(f"{self._name_of(node)} is quorate")
        self._on_device_info(node, info)

    def on_expected(self, value: int, configured: bool = False) -> None:
        """Set the expected votes of all members to `value`, as requested by an operator or a new configuration.

        `value` also becomes the lower limit for allow_downscale.

        configured: True if a quorate cluster has agreed on `value`. In that case, `value` also replaces the highest
                    expected votes recorded by expected_votes_tracking.
        """
        self.barrier = value
        self._set_expected_of_members(value)
        if configured and self.options.tracks_expected:
            self.highest_expected = value
        if self.options.tracks_expected:
            self.own.expected = max(value, self.highest_expected)
        self._recalculate(decrease=True)

    def on_votes(self, node: NodeId, value: int) -> None:
        """Set the votes of `node` to a value from an operator or from the node's configuration."""
        self.rows[node].votes = value
        self._recalculate(decrease=True)

    def on_cancel(self) -> None:
        """Stop waiting for all nodes, because an operator cancelled the wait."""
        if self.waiting:
            self._stop_waiting("an operator cancelled the wait")
        self._recalculate()

    def on_removal(self) -> None:
        """Handle this node's removal from the cluster.

        The node that made the change is running without this one. This node therefore gives up quorum, unless a
        majority of all configured votes is present. It then waits until all nodes are present or it meets a quorate
        node.
        """
        if self.quorate and not self.has_majority:
            self.own.expected = max(self.own.expected, configured_expected(self.options, self.newcomer))
            self.quorate, self.waiting = False, True
            self._recalculate()

    def set_abstaining(self, abstaining: bool) -> None:
        """Set whether this node gives up its quorum, so that the others can continue without it.

        While this node abstains, its data becomes outdated. It must therefore not regain quorum alone later, which
        two_node would normally allow. An arbiter prevents that. Without an arbiter, this node waits until all nodes are
        present or it meets a quorate node.
        """
        self._abstaining = abstaining
        self.waiting = self.waiting or not self.options.device_address
        self._recalculate()

    def on_window_end(self) -> None:
        """Lower expected votes to the votes present, because the last-man-standing window has ended."""
        if self.quorate and self.last_man_standing:
            voters = sum(votes > 0 for votes in self.present.values())
            self._recalculate(decrease=True, forced=voters + bool(self.device_votes))

    def recount(self) -> None:
        """Recalculate quorum after the quorum device's vote or the configuration has changed."""
        self._recalculate()

    def configure(self, options: QuorumOptions, late: bool = False) -> int:
        """Apply those settings of a new configuration that can change at runtime.

        Return the new expected votes, or 0 if they are unchanged. The votes of removed nodes stop counting at once,
        even before those nodes leave the ring. Otherwise, their votes would remain in expected votes forever.

        late: True if the other members already run this configuration. `newcomer` is then taken from their reports.
        """
        newcomer = self.newcomer_after(options)
        expected = self.expected_votes_after(options, newcomer)
        if not late:
            self.newcomer = newcomer
        elif self.newcomer not in options.votes:
            self.newcomer = 0
        related = options.two_node != self.options.two_node or options.device != self.options.device
        implied = options.waits_for_all if related else self.options.waits_for_all
        if implied and not self.options.waits_for_all:
            self.waiting = not self.quorate
        elif not implied:
            self.waiting = False
        listed = frozenset(options.votes)
        removed = frozenset(self.options.votes.keys() - listed - {self.me}).intersection(self.members)
        self._removed = (self._removed | removed) - listed
        first = set() if late else self._first_votes(options)
        self.options = runtime_options(self.options, options, implied)
        fewer, self.device_votes = options.votes_of_device < self.device_votes, options.votes_of_device
        if not options.device:
            self._forget_shared_votes()
        kept = {*listed, *self.members, self.me} - self._removed
        self.rows = {node: row for node, row in self.rows.items() if node in kept}
        if (removed or first or fewer) and expected and not late:
            # Every member does this at the same point in the message order. A separate message could arrive too late.
            self.on_expected(expected, configured=True)
        elif late and expected:  # as on the members that applied the configuration in time
            self.barrier = expected
            self.highest_expected = expected if self.options.tracks_expected else 0
        self._clear_newcomer_if_counted()  # now, because the next report must contain the right newcomer
        if late:
            self._drop_older_numbers()
        return expected

    def _first_votes(self, options: QuorumOptions) -> set[NodeId]:
        """Start counting the votes of members whose configured votes rise from 0 under `options`.

        Return those members. Their votes are counted before they report them, because another member may raise
        expected votes first. Otherwise, the ring would be short of votes in the meantime.
        """
        found = {n for n in self.members if self.options.votes.get(n) == 0 and options.votes.get(n, 0)}
        for node in found & self.rows.keys():
            self.rows[node].votes = max(self.rows[node].votes, options.votes[node])
        return found

    def _drop_older_numbers(self) -> None:
        """Replace outdated vote counts after this node has caught up with a newer configuration.

        Votes may have been removed, so expected votes are capped at the configured total. The cap is raised if an
        up-to-date quorate member expects more, or if expected_votes_tracking has recorded more.
        """
        newer, self._newer = self._newer, frozenset()
        reported = [row.expected for node, row in self.rows.items() if node in newer and row.flags & Flag.QUORATE]
        most = max(self._most_listed, self.highest_expected, *reported)
        if not self.quorate:
            self.own.expected = max(self.own.expected, configured_expected(self.options, self.newcomer))
        for node, row in self.rows.items():
            row.expected = min(row.expected, most)
            if node not in newer:
                row.votes = self.options.votes.get(node, row.votes)
        self.quorum = 0

    @property
    def _most_listed(self) -> int:
        """The configured expected votes, or the sum of all votes including the device's, whichever is higher."""
        return max(self.options.configured_expected, configured_expected(replace(self.options, expected_votes=0), 0))

    def expected_votes_after(self, options: QuorumOptions, newcomer: NodeId) -> int:
        """Return the expected votes that result from applying `options`, or 0 if they do not change.

        The vote of `newcomer` is not included. The current expected votes may differ from the configured value, for
        example because an operator set them. They are kept as long as the configured value stays the same, except that
        votes which no longer exist are subtracted. Removing a node never raises expected votes, unless
        expected_votes_tracking is on.
        """
        wanted, before = configured_expected(options, newcomer), configured_expected(self.options, self.newcomer)
        if wanted != before:
            return 0 if self.own.expected < wanted < before and not self.options.tracks_expected else wanted
        fewer = any(options.votes.get(node, 0) < votes for node, votes in self.options.votes.items())
        most = max(wanted, configured_expected(replace(options, expected_votes=0), newcomer))
        return most if fewer and most < self.own.expected else 0

    def newcomer_after(self, options: QuorumOptions) -> NodeId:
        """Return the node that becomes the `newcomer` when `options` are applied, or 0 if there is none.

        The newcomer is a newly added node whose vote is left out of expected votes until it joins.
        """
        if self.own.expected >= configured_expected(options, 0):
            return 0
        added = options.votes.keys() - self.options.votes.keys() - set(self.members)
        waiting = {n for n in added | {self.newcomer} if options.votes.get(n, 0)} - {self.me}
        return min(waiting) if len(waiting) == 1 and options.votes[min(waiting)] == 1 else 0

    # -- the calculation -------------------------------------------------------------------------------------

    def _recalculate(self, decrease: bool = False, forced: int = 0) -> None:
        votes = sum(self.present.values()) + self.cast_votes
        if not self._newer:  # otherwise the sum mixes two configurations
            self.own.expected = max(self.own.expected, votes)
        if self.options.tracks_expected:
            self.highest_expected = max(self.highest_expected, self.own.expected)
        if forced:
            self._set_expected_of_members(max(forced, self.barrier) if self.options.allow_downscale else forced)
        self._clear_newcomer_if_counted()
        self.total = sum(self.present.values()) + self.cast_votes
        self.quorum = threshold(
            self.most_expected,
            self.total,
            counted=self.counted,
            two_node=self.options.two_node,
            floor=0 if decrease else self.quorum,
        )
        self._decide()
        self.own.flags = self._own_flags()

    def _clear_newcomer_if_counted(self) -> None:
        """Reset `newcomer` to 0 if expected votes already include the vote of that newly added node."""
        if self.newcomer in self.options.votes and self.own.expected >= configured_expected(self.options, 0):
            self.newcomer = 0

    def _decide(self) -> None:
        if self._abstaining:
            self.quorate, self.rule = False, Rule.ABSTAINING
            return
        if self.waiting and sum(self.present.values()) + self.device_votes != self.own.expected:
            self.rule = Rule.WAITING
            return
        if self.waiting:
            self._stop_waiting("all nodes are present")
        quorate, self.rule, self.breaker = self.total >= self.quorum, Rule.VOTES, 0
        present = self.present
        if quorate:
            self.lowest, self.highest = min(present, default=0), max(present, default=0)
        if not quorate and self._is_tie():
            breaker = self.options.auto_tie_breaker
            members = present if isinstance(breaker, str) else self.members
            self.breaker = tie_breaker(breaker, members, self.previous, self.lowest, self.highest)
            if self.breaker:
                quorate, self.rule = True, Rule.TIE
        if not quorate and self._master():
            quorate, self.rule = True, Rule.MASTER
        self.quorate = quorate
        # While reports are being counted, votes may be missing only because a member has not been counted yet.
        self.waiting = self.options.waits_for_all and not quorate and not self._counting

    def _is_tie(self) -> bool:
        return (
            bool(self.options.auto_tie_breaker)
            and self.total == self.own.expected // 2
            and len(self.previous) - len(self.members) < self.quorum
        )

    def _master(self) -> NodeId:
        """Return a member that has the quorum device's vote and has enabled master_wins, or 0 if there is none.

        This node is preferred if it qualifies. The result is always 0 if master_wins is disabled on this node.
        """
        if not self.device.master_wins:
            return 0
        both = Flag.MASTER_WINS | Flag.DEVICE_CAST
        if self.device.cast:
            return self.me
        holders = [n for n in self.present if n != self.me and self.rows[n].flags & both == both]
        return min(holders, default=0)

    def _forget_shared_votes(self) -> None:
        for row in self.rows.values():
            row.flags &= ~Flag.DEVICE_SHARED

    def _votes_of(self, node: NodeId) -> int:
        row = self.rows.get(node)
        return self.options.votes.get(node, 0) if row is None else row.votes

    def _set_expected_of_members(self, value: int) -> None:
        """Set the expected votes of all members."""
        for row in self.rows.values():
            if row.state is State.MEMBER:
                row.expected = value

    def _on_clean_leave(self, node: NodeId) -> None:
        """Lower expected votes after a clean leave, if this partition is quorate and allow_downscale is set."""
        remaining = max(self.barrier, sum(self.present.values()))
        if self.quorate and self.options.allow_downscale and remaining < self.most_expected:
            self._log.info(
                f"{self._name_of(node)} is leaving cleanly: expected votes {self.most_expected} -> {remaining} "
                f"(minimum {self.barrier})"
            )
            self._recalculate(decrease=True, forced=remaining)
        else:
            self._recalculate()

    def _on_device_info(self, node: NodeId, info: NodeInfo) -> None:
        if node == self.me or not self.options.device:
            return
        if info.device_name:
            self.device_names[node] = info.device_name
        else:
            self.device_names.pop(node, None)

    def _count_newcomer(self) -> None:
        risen = self._expected_with_newcomer(self.own.expected, self.newcomer)
        self._log.info(
            f"{self._name_of(self.newcomer)} joined for the first time: expected votes {self.own.expected} -> {risen}"
        )
        self.barrier += risen - self.own.expected
        self.own.expected, self.newcomer = risen, 0

    def _expected_with_newcomer(self, expected: int, newcomer: NodeId) -> int:
        """Return `expected` plus the vote of the newly added node. The addition stops at the configured total."""
        if self.options.expected_votes:
            return expected
        wanted = expected + self.options.votes.get(newcomer, 0)
        return max(expected, min(wanted, configured_expected(self.options, 0)))

    def _stop_waiting(self, why: str) -> None:
        self.waiting = False
        self._log.info(f"no longer waiting for all nodes: {why}")

    def _own_flags(self) -> Flag:
        flags = ((self.quorate, Flag.QUORATE), (self.waiting, Flag.WAITING), (self._first, Flag.FIRST))
        return Flag(sum(flag for is_set, flag in flags if is_set)) | self.device.flags
