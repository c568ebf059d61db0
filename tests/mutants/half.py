"""Mutants of the store's rules for half of the data with an arbiter.

See docs/internals/store-protocol.md, "Half of the data".
"""

from __future__ import annotations

from tests.mutants.mutant import Mutant

WITNESS = "cfs/replication/witness.py"
CHOICE = "cfs/replication/leader_choice.py"

MUTANTS: list[Mutant] = [
    Mutant(
        "half-without-the-arbiter",
        WITNESS,
        "        if not choice.half or self.vote is DeviceVote.WITNESS:\n",
        "        if not choice.half or self.vote is not DeviceVote.FOREIGN:\n",
        "S1",
        "Half of the data opens a primary without the arbiter's vote if the nodes are quorate by themselves.",
        harness="story:test_the_only_disk_with_the_newest_writes_is_replaced",
    ),
    Mutant(
        "one-raise-per-ring",
        "cfs/replication/ring_session.py",
        "        self._proposed_level = level\n",
        "        self._proposed_level = 255\n",
        "L1",
        "After a mount has raised the store's level, an arbiter that is set up in the same ring is useless.",
        harness="story:test_an_arbiter_is_set_up_after_the_tree_was_mounted",
    ),
    Mutant(
        "less-than-half-continues",
        CHOICE,
        "            if 2 * votes_of(good, one) < total_votes(one):\n",
        "            if not votes_of(good, one):\n",
        "S1",
        "Less than half of the data opens a primary if its nodes are quorate with the arbiter's votes.",
        harness="test:cfs/replication/test_witness.py",
    ),
    Mutant(
        "witnessed-ranks-as-narrow",
        "cfs/log/log.py",
        "            if epoch.kind is not EpochKind.NARROW:\n                return",
        "            if epoch.kind not in (EpochKind.NARROW, EpochKind.WITNESSED):\n                return",
        "S1",
        "In a merge, writes of half of the data and the arbiter lose against an unacknowledged one of a majority.",
        harness="story:test_writes_of_a_half_win_against_an_unacknowledged_tail",
    ),
    Mutant(
        "failed-disk-of-a-half-left-out",
        "cfs/replication/primary.py",
        "            index = min(self.claims.get(node, 0) for node in self.holders)\n",
        "            index = min(self.claims.get(node, 0) for node in self.holders if node in self.ready)\n",
        "S1",
        "A write counts as durable without a holder whose disk has failed, although the arbiter's record names it.",
        harness="story:test_a_failed_disk_of_a_half_stops_its_writes",
        also=(
            (
                "cfs/replication/primary.py",
                "            return self.ready.issuperset(self.holders) and all(",
                "            return all(",
            ),
        ),
    ),
    Mutant(
        "each-member-needs-its-own-vote",
        "quorum/electorate.py",
        "        return self.device.cast or bool(self.shared_by)\n",
        "        return self.device.cast\n",
        "Q2",
        "The arbiter's vote counts only at members with a connection of their own.",
        harness="story:test_one_connection_to_the_arbiter_is_enough_for_a_half",
    ),
    Mutant(
        "recovery-without-the-arbiter",
        "cfs/replication/manual_recovery.py",
        "        if not self._device.configured:\n            return None\n        return RecoveryClaim(",
        "        if self._members is None:\n            return None\n        return RecoveryClaim(",
        "S1",
        "A recovery is not recorded by the arbiter, which then votes for a node without the recovered writes.",
        harness="story:test_a_recovery_is_recorded_by_the_arbiter",
        also=(
            (
                "cfs/replication/manual_recovery.py",
                "        if not reason and self._device.configured and not arbiter_lost:\n",
                "        if not reason and recorded is not None:\n",
            ),
            (  # otherwise, the arbiter learns of the recovery from the next ring
                "quorum/device/witness.py",
                "    if record is not None and era > record.era:\n",
                "    if record is not None and era > record.era + 9:\n",
            ),
            ("quorum/device/witness.py", "(record.era == era or _may", "(record.era <= era or _may"),
        ),
    ),
]
