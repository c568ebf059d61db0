"""An independent second implementation of votequorum's rules.

It shares nothing with quorum/ except the plain fields of the options; test_model.py checks that. It has no clock: the
caller reports when a timer expires (`window`, `device_lost`).

It includes the deliberate differences listed in docs/reference/quorum.md: a tracked number applies only while this node
is not quorate; a node that lost that number waits; allow_downscale; an added node that has not joined yet; members that
compare the versions of their configurations; members without a vote under last_man_standing; a device's vote that
counts for all members; a wait for all nodes that does not include the device; device votes only from the configuration.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from quorum.options import QuorumOptions


@dataclass
class Info:
    """A nodeinfo message: the sender's numbers, then those of the quorum device as the sender knows it.

    newcomer: the listed node that the sender does not count yet, 0 for none.
    """

    votes: int
    expected: int
    quorate: bool
    wfa: bool
    first: bool
    leaving: bool = False
    registered: bool = False
    alive: bool = False
    cast: bool = False
    master: bool = False
    newcomer: int = 0
    device_votes: int = 0
    device_name: str = ""
    shared: bool = False  # the device's vote counts for all members


@dataclass
class Entry:
    votes: int
    expected: int
    member: bool = True
    said: Info | None = None


@dataclass
class ModelNode:
    """The quorum state of one node.

    tracked, newcomer: the values on disk at start.
    lost:              the file on disk is unreadable.
    """

    me: int
    options: QuorumOptions
    tracked: int = 0
    newcomer: int = 0
    lost: bool = False
    table: dict[int, Entry] = field(default_factory=dict)
    quorum: int = 0
    total: int = 0
    abstaining: bool = False
    quorate: bool = False
    wfa: bool = False
    first: bool = True
    low: int = -1
    high: int = -1
    members: tuple[int, ...] = ()
    previous: tuple[int, ...] = ()
    lms: bool = False
    timer: bool = False
    by_votes: bool = True  # the last verdict relies on votes, not on a tie breaker or master_wins
    registered: bool = False
    alive: bool = False
    cast: bool = False
    master: bool = False
    shared: bool = False
    name: str = ""
    half_heard: bool = False  # while the reports of a barrier are applied: loss of quorum is judged after the last one
    ahead: bool = False  # this node had a newer configuration at the last barrier
    outdated: set[int] = field(default_factory=set)  # members with an older configuration at that barrier
    newer: set[int] = field(default_factory=set)  # members with a newer one, until this node has received it
    dismissed: set[int] = field(default_factory=set)  # still in the ring, but removed from the configuration

    def __post_init__(self) -> None:
        o = self.options
        self.wfa_on = o.two_node if o.wait_for_all is None else o.wait_for_all
        self.tracking = o.expected_votes_tracking or o.allow_downscale
        self.lms = o.last_man_standing
        if self.newcomer == self.me or self.newcomer not in o.votes:
            self.newcomer = 0
        self.tracked = self.tracked if self.tracking else 0
        self.wfa = self.wfa_on or (self.lost and self.tracking)
        self.device_votes = self._configured_device()
        self.floor = self._configured(self.newcomer)
        self.table[self.me] = Entry(o.votes.get(self.me, 1), max(self.floor, self.tracked))
        self.recalculate(False)

    def _configured_device(self) -> int:
        o = self.options
        if not o.device:
            return 0
        return len(o.votes) - 1 if o.device_votes is None else o.device_votes

    def _configured(self, uncounted: int) -> int:
        """Return the configured expected votes without a node that has not joined yet."""
        o = self.options
        return o.expected_votes or sum(v for n, v in o.votes.items() if n != uncounted) + self._configured_device()

    # -- calculation -----------------------------------------------------------------------------------------

    def in_state_member(self) -> list[int]:
        return sorted(n for n, entry in self.table.items() if entry.member)

    def most_expected(self) -> int:
        return max((self.table[n].expected for n in self.in_state_member()), default=0)

    def has_shared_vote(self) -> bool:
        """Return True if another member shares its vote from the device."""
        others = [self.table[n].said for n in self.in_state_member() if n != self.me]
        return any(said is not None and said.shared for said in others)

    def is_cast(self) -> bool:
        """Return True if the device votes for this node's ring."""
        return self.cast or self.has_shared_vote()

    def recalculate(self, allow_decrease: bool, forced: int = 0) -> None:
        """Recalculate the threshold and the verdict. `forced` is the new expected votes, or 0 to keep the old ones."""
        here = self.in_state_member()
        mine = self.table[self.me]
        votes = sum(self.table[n].votes for n in here)
        if not self.newer:
            mine.expected = max(mine.expected, votes + (self.device_votes if self.is_cast() else 0))
        if self.tracking and mine.expected > self.tracked:
            self.tracked = mine.expected
        if forced and self.options.allow_downscale:
            forced = max(forced, self.floor)
        if forced:
            for n in here:
                self.table[n].expected = forced
        self._forget_who_is_counted()
        total = votes + (self.device_votes if self.is_cast() else 0)
        q = max(self.most_expected(), total) // 2 + 1
        if not allow_decrease:
            q = max(q, self.quorum)
        if self.options.two_node and len(here) + self.is_cast() <= 2:
            q = 1
        self.quorum, self.total = q, total
        self._verdict()

    def _verdict(self) -> None:
        if self.abstaining:
            self.quorate = False
            return
        here = self.in_state_member()
        mine = self.table[self.me]
        if self.wfa:
            if sum(self.table[n].votes for n in here) + self.device_votes != mine.expected:
                return
            self.wfa = False
        self.by_votes = self.total >= self.quorum
        if self.by_votes:
            self.low, self.high = (here[0], here[-1]) if here else (-1, -1)
        self.quorate = self.by_votes or self._tie() or self._some_master()
        self.wfa = self.wfa_on and not self.quorate and not self.half_heard

    def _tie(self) -> bool:
        half = self.total == self.table[self.me].expected // 2
        few_left = len(self.previous) - len(self.members) < self.quorum
        return bool(self.options.auto_tie_breaker) and half and few_left and self._tie_break()

    def _tie_break(self) -> bool:
        how = self.options.auto_tie_breaker
        if how == "lowest":
            return self.low in self.in_state_member()
        if how == "highest":
            return self.high in self.in_state_member()
        for position, n in enumerate(how):
            if n in self.members:
                return not any(earlier in self.previous for earlier in how[:position])
        return False

    def _some_master(self) -> bool:
        """Return True if a member has both MASTER_WINS and CAST_VOTE."""
        if not self.master:
            return False
        others = [self.table[n].said for n in self.in_state_member() if n != self.me]
        return self.cast or any(said is not None and said.master and said.cast for said in others)

    # -- events ----------------------------------------------------------------------------------------------

    def sync_init(self, members: tuple[int, ...]) -> None:
        """Start a new membership. It may start the last_man_standing window, and drops the device's vote."""
        if len(members) > 1:
            self.first = False
        gone = [n for n in self.members if n not in members]
        for n in gone:
            if n in self.table:
                self.table[n].member = False
        if self.lms:
            many = len(members) >= self.quorum and gone
            few = len(members) <= self.quorum and self.options.auto_tie_breaker and self.low in self.in_state_member()
            if many or few:
                self.timer = True
        self.previous, self.members = self.members, members
        self.dismissed, self.outdated, self.newer = set(), set(), set()
        self.ahead = False
        self.cast = self.shared = False
        self._forget_shared_votes()

    def _forget_shared_votes(self) -> None:
        for entry in self.table.values():
            if entry.said is not None:
                entry.said = replace(entry.said, shared=False)

    def info(self, leaving: bool = False) -> Info:
        mine = self.table[self.me]
        device = (self.registered, self.alive, self.cast, self.master)
        flags = (self.quorate, self.wfa, self.first, leaving, *device)
        return Info(mine.votes, mine.expected, *flags, self.newcomer, self.device_votes, self.name, self.shared)

    def nodeinfo(self, n: int, info: Info) -> None:
        if n in self.dismissed:
            return
        info = replace(info, shared=info.shared and self.options.device)
        if self.ahead:
            votes = info.votes if n == self.me else self.options.votes.get(n, info.votes)
            most = max(info.expected, self.table[self.me].expected)
            info = replace(info, votes=votes, expected=most, newcomer=self.newcomer)
        if n in self.outdated:
            info = replace(info, expected=min(info.expected, max(self._listed(), self.table[self.me].expected)))
        old = self.table.get(n)
        was = None if old is None else (old.votes, old.expected, old.member, _flags(old.said))
        entry = self.table.setdefault(n, Entry(0, 0))
        was_member = was is not None and was[2]
        entry.votes, entry.member, entry.said = info.votes, not info.leaving, info
        decrease = False
        if not self.quorate and info.quorate:
            decrease = True
            self.table[self.me].expected = info.expected
            self.newcomer = info.newcomer  # belongs to the number: the node left out of it
        if info.quorate or (self.tracking and not self.quorate):
            entry.expected = info.expected
        else:
            entry.expected = self.table[self.me].expected
        if self.lms and info.votes > 1:
            self.lms = False
        if info.leaving and was_member:
            self._leaves()
        elif was != (entry.votes, entry.expected, entry.member, _flags(info)) or n == self.me or info.first:
            self.recalculate(decrease)
        if self.wfa and n != self.me and info.quorate and not info.wfa:
            self.wfa = False

    def _leaves(self) -> None:
        """Apply a clean leave: a quorate component lowers expected votes to the remaining ones, down to the floor."""
        remaining = max(self.floor, sum(self.table[n].votes for n in self.in_state_member()))
        lowers = self.options.allow_downscale and self.quorate and remaining < self.most_expected()
        self.recalculate(lowers, remaining if lowers else 0)

    def activate(self, infos: dict[int, Info], newest: Collection[int] = (), ahead: bool = False) -> bool:
        """Apply the reports of all members. Return True if this node must report its new verdict to the others.

        newest: members with the active configuration; empty if all have the same.
        ahead:  this node has a newer configuration.
        """
        self.ahead, words = ahead, infos
        if not (ahead or self.quorate) and (not newest or self.me in newest):
            same = [info for n, info in infos.items() if not newest or n in newest]
            self._joined_while_away(same)
        infos = self._with_newcomer_counted(infos, () if ahead or self.me in newest else newest)
        if newest:
            infos = {n: info if n in newest else replace(info, quorate=False) for n, info in infos.items()}
            if ahead or self.me in newest:
                others = [n for n in infos if n != self.me and (ahead or n not in newest)]
                self.outdated = set() if ahead else set(others)
                infos |= {n: replace(infos[n], votes=self.options.votes.get(n, infos[n].votes)) for n in others}
            if not ahead and self.me not in newest:
                self.newer = set(newest)
                self._learn_from([infos[n] for n in sorted(newest) if n in infos])
                infos[self.me] = replace(infos[self.me], expected=self.table[self.me].expected)
        self.half_heard = True
        for n in sorted(infos):
            self.nodeinfo(n, infos[n])
        self.half_heard = False
        self.recalculate(False)
        if not self.quorate or ahead or (newest and self.me not in newest):
            return False
        mine = self.table[self.me].expected
        return any(not i.quorate and (i.wfa or i.expected != mine) for n, i in words.items() if n != self.me)

    def set_expected(self, value: int, configured: bool = False) -> None:
        """Set expected votes (votequorum's reconfigure type 1). `configured` means that the value is from a
        configuration, so it resets the tracked number."""
        self.floor = value
        for n in self.in_state_member():
            self.table[n].expected = value
        if self.tracking:
            self.tracked = value if configured else self.tracked
            self.table[self.me].expected = max(value, self.tracked)
        self.recalculate(True)

    def set_votes(self, n: int, value: int) -> None:
        """Set a node's votes (votequorum's reconfigure type 2)."""
        self.table[n].votes = value
        self.recalculate(True)

    def cancel_wait(self) -> None:
        """Cancel the wait for all nodes (votequorum's reconfigure type 3)."""
        self.wfa = False
        self.recalculate(False)

    def removed(self) -> None:
        """Handle this node's removal by another node. Only a majority of all listed votes may continue.

        Not part of votequorum.
        """
        if self.quorate and 2 * self.total <= sum(self.options.votes.values()) + self._configured_device():
            mine = self.table[self.me]
            mine.expected = max(mine.expected, self._configured(self.newcomer))
            self.quorate, self.wfa = False, True
            self.recalculate(False)

    def abstain(self, abstaining: bool) -> None:
        """Give way, or return. Without an arbiter, the node then waits for the others. Not part of votequorum."""
        self.abstaining = abstaining
        self.wfa = self.wfa or not self.options.device_address
        self.recalculate(False)

    def window(self) -> None:
        if self.timer:
            self.timer = False
            if self.quorate and self.lms:
                with_votes = [n for n in self.in_state_member() if self.table[n].votes]
                self.recalculate(True, len(with_votes) + bool(self.device_votes))

    def device(self, registered: bool, alive: bool, cast: bool, master: bool, name: str, shared: bool) -> bool:
        """Apply a poll of the device's client. Return True if anything changed."""
        alive, master = alive and registered, master and registered
        cast = cast and alive
        state = (registered, alive, cast, master, name if registered else "", cast and shared)
        if state == (self.registered, self.alive, self.cast, self.master, self.name, self.shared):
            return False
        self.registered, self.alive, self.cast, self.master, self.name, self.shared = state
        self.recalculate(False)
        return True

    def device_lost(self) -> bool:
        """Handle a missing poll. Return True if the device was alive."""
        if self.alive:
            self.alive = self.cast = self.shared = False
            self.recalculate(False)
            return True
        return False

    # -- configurations (docs/reference/quorum.md) ---------------------------------------------------------------------

    def configure(self, options: QuorumOptions, late: bool = False) -> tuple[int, int] | None:
        """Apply the runtime keys of a new configuration.

        Return expected votes (0: unchanged) and own votes if the others must be informed, else None.

        late: the other members already use it, so their numbers and newcomer are newer than this node's.
        """
        old, mine = self.options, self.table[self.me]
        own_before, own_after = old.votes.get(self.me, mine.votes), options.votes.get(self.me, mine.votes)
        expected_before = self._configured(self.newcomer)
        added = set(options.votes) - set(old.votes) - set(self.members)
        waiting = [n for n in sorted({*added, self.newcomer} - {self.me}) if options.votes.get(n, 0)]
        if late:
            self.newcomer = self.newcomer if self.newcomer in options.votes else 0
        else:
            self.newcomer = waiting[0] if len(waiting) == 1 and options.votes[waiting[0]] == 1 else 0
        if options.two_node != old.two_node or options.device != old.device:
            waits = options.two_node if options.wait_for_all is None else options.wait_for_all
            if waits and not self.wfa_on:
                self.wfa = not self.quorate
            self.wfa_on = waits
        if not self.wfa_on:
            self.wfa = False
        self.options = replace(
            options,
            wait_for_all=self.wfa_on,
            last_man_standing=old.last_man_standing,
            last_man_standing_window=old.last_man_standing_window,
            auto_tie_breaker=old.auto_tie_breaker,
            allow_downscale=old.allow_downscale,
            expected_votes_tracking=old.expected_votes_tracking,
        )
        fewer, self.device_votes = self._configured_device() < self.device_votes, self._configured_device()
        self._forget_who_is_counted()
        value = self._configured(self.newcomer if len(waiting) < 2 else 0)  # only one node may go uncounted
        if value == expected_before:
            value = self._no_longer_there(old.votes, options.votes, value)
        elif value < expected_before and not self.tracking and mine.expected < value:
            value = 0  # "a smaller cluster never expects more votes than it did"
        if late and value:
            self.floor, self.tracked = value, value if self.tracking else 0
        value = 0 if late else value
        self._dismiss({n for n in old.votes if n in self.members and n not in options.votes}, value)
        self._give_first_votes(old, value, late)
        if fewer and value:
            self.set_expected(value, configured=True)
        if late:
            self._catch_up()
        if not options.device:
            self.registered = self.alive = self.cast = self.master = self.shared = False
            self._forget_shared_votes()
            self.name = ""
        self.recalculate(False)
        if not value and own_after == own_before:
            return None
        return value, own_after if own_after != own_before else mine.votes

    def _catch_up(self) -> None:
        """Keep no number of the older configuration: neither votes, nor expected votes, nor the threshold."""
        mine, bound = self.table[self.me], max(self._listed(), self.tracked)
        if not self.quorate:
            mine.expected = max(mine.expected, self._configured(self.newcomer))
        for n, entry in self.table.items():
            if n not in self.newer:
                entry.votes = self.options.votes.get(n, entry.votes)
            elif entry.said is not None and entry.said.quorate:
                bound = max(bound, entry.expected)
        for entry in self.table.values():
            entry.expected = min(entry.expected, bound)
        self.quorum, self.newer = 0, set()

    def _listed(self) -> int:
        """Return the highest possible number of votes."""
        return max(self.options.expected_votes, sum(self.options.votes.values()) + self._configured_device())

    def _no_longer_there(self, before: Mapping[int, int], after: Mapping[int, int], configured: int) -> int:
        """Return the new expected votes if votes were removed and too many are expected, else 0."""
        if all(after.get(n, 0) >= votes for n, votes in before.items()):
            return 0
        listed = sum(votes for n, votes in after.items() if n != self.newcomer) + self._configured_device()
        most = max(configured, listed)
        return most if self.table[self.me].expected > most else 0

    def _dismiss(self, gone: set[int], value: int) -> None:
        """Stop counting removed members at once, and lower expected votes if `value` is set."""
        self.dismissed = {n for n in self.dismissed | gone if n not in self.options.votes} - {self.me}
        kept = ({*self.options.votes, *self.members} - self.dismissed) | {self.me}
        self.table = {n: entry for n, entry in self.table.items() if n in kept}
        if gone - {self.me} and value:
            self.set_expected(value, configured=True)

    def _give_first_votes(self, old: QuorumOptions, value: int, late: bool) -> None:
        """Count and expect the votes of members that had none and get some."""
        found = [n for n in self.members if old.votes.get(n) == 0 and self.options.votes.get(n, 0) and not late]
        for n in found:
            if n in self.table:
                self.table[n].votes = max(self.table[n].votes, self.options.votes[n])
        if found and value:
            self.set_expected(value, configured=True)

    def _forget_who_is_counted(self) -> None:
        """Clear the newcomer if its votes are expected anyway, for example because it replaced another node."""
        if self.newcomer in self.options.votes and self.table[self.me].expected >= self._configured(0):
            self.newcomer = 0

    def _with_it(self, expected: int, newcomer: int) -> int:
        """Return expected votes with the newcomer counted: at most the configured number, unchanged if one is set
        explicitly."""
        if self.options.expected_votes:
            return expected
        return max(expected, min(expected + self.options.votes.get(newcomer, 0), self._configured(0)))

    def _with_newcomer_counted(self, infos: dict[int, Info], newer: Collection[int]) -> dict[int, Info]:
        """Count a newcomer that is now a member in all reports, whichever members had left it out.

        newer: members with a newer configuration, which may list more votes than this node's.
        """
        here = {info.newcomer for info in infos.values()} & set(self.members)
        if self.newcomer in self.members:
            self._count_it()
        if not here:
            return infos
        if newer:
            least = max((infos[n].expected + 1 for n in newer if n in infos and infos[n].newcomer in here), default=0)
        else:
            least = max(self._with_it(info.expected, info.newcomer) for info in infos.values() if info.newcomer in here)
        return {
            n: replace(
                info,
                expected=max(info.expected, least),
                newcomer=0 if info.newcomer in here else info.newcomer,
            )
            for n, info in infos.items()
        }

    def _joined_while_away(self, others: list[Info]) -> None:
        """Count the newcomer if this node is not quorate and another member already counts it."""
        known = [o for o in others if o.newcomer != self.newcomer and o.expected > self.table[self.me].expected]
        if self.newcomer and self.newcomer not in self.members and known:
            self._count_it()

    def _count_it(self) -> None:
        mine = self.table[self.me]
        more = self._with_it(mine.expected, self.newcomer)
        self.floor += more - mine.expected
        mine.expected, self.newcomer = more, 0

    def _learn_from(self, others: list[Info]) -> None:
        """Adopt the numbers of members with a newer configuration. With its older one, this node is not quorate."""
        self.quorate = False
        if not others:
            return
        best = max(others, key=lambda info: (info.quorate, info.expected, info.newcomer))
        if best.quorate:
            self.quorum = 0
            for n in self.in_state_member():
                self.table[n].expected = best.expected
        if best.quorate or best.expected >= self.table[self.me].expected:
            self.table[self.me].expected, self.newcomer = best.expected, best.newcomer
            self.device_votes = best.device_votes

    def numbers(self) -> tuple[int, int, int, int, bool]:
        """Return (expected, highest expected, total, quorum, quorate)."""
        return self.table[self.me].expected, self.most_expected(), self.total, self.quorum, self.quorate


def _flags(info: Info | None) -> tuple[bool, ...] | None:
    if info is None:
        return None
    device = (info.registered, info.alive, info.cast, info.master, info.shared)
    return info.quorate, info.wfa, info.first, info.leaving, *device
