"""Mutants of the arbiter: one for each rule by which it votes (docs/internals/arbiter-protocol.md)."""

from __future__ import annotations

from tests.mutants.mutant import Mutant

WITNESS = "quorum/device/witness.py"
WITNESSED = "quorum/device/witnessed.py"
GRANTS = "quorum/device/grants.py"

MUTANTS: list[Mutant] = [
    Mutant(
        "lost-stores-count",
        WITNESS,
        "    good = [each for each in stores.nodes if each.good and each.votes]\n",
        "    good = [each for each in stores.nodes if each.votes]\n",
        "S1",
        "W1: a member whose disk was replaced counts as if it had its data.",
        harness="test:quorum/device/test_witness.py",
    ),
    Mutant(
        "majority-replaces-the-record",
        WITNESS,
        "    if record is not None and (record.era == era or _may_be_older(stores, record)):\n",
        "    if record is not None and _may_be_older(stores, record):\n",
        "L1",
        "W2: a vote for more than half of the data replaces the record. If that ring ends before its primary opens, no "
        "half can continue.",
        harness="test:quorum/device/test_witness.py",
    ),
    Mutant(
        "first-record-from-one-report",
        WITNESSED,
        " is not None or part.is_reported_by_majority()\n",
        " is not None or part.is_majority\n",
        "S1",
        "W2: an empty arbiter takes the ring that a paused node remembers for its first record.",
        within=300,
        harness="arbiter",
    ),
    Mutant(
        "ring-reported-without-a-lease",
        "quorum/device/reports.py",
        "        self.awaits_lease = is_due and sent.witness and not has_lease\n",
        "        self.awaits_lease = False\n",
        "S1",
        "W1: a node that was paused reports a ring that the others have left.",
        harness="story:test_a_node_without_a_lease_reports_no_ring",
    ),
    Mutant(
        "less-than-half-gets-the-vote",
        WITNESS,
        "    if not good or 2 * votes < stores.total:\n",
        "    if not good:\n",
        "S1",
        "W3: a part with less than half of the data gets the vote.",
        harness="test:quorum/device/test_witness.py",
    ),
    Mutant(
        "any-half-gets-the-vote",
        WITNESS,
        "    return (store.era, store.ring) >= (record.era, record.ring)\n",
        "    return True\n",
        "S1",
        "W4: half of the data gets the vote even if the other half has newer writes.",
        within=300,
        harness="arbiter",
    ),
    Mutant(
        "vote-before-the-record",
        WITNESSED,
        "        if not part.is_majority and self.file.witness(stores.origin) != record.witness:\n",
        "        if not part.is_majority and self.file.error:\n",
        "S1",
        "W4: the vote for half of the data leaves before the record is on disk.",
        harness="test:quorum/device/test_witnessed.py",
    ),
    Mutant(
        "record-names-all-members",
        WITNESS,
        "    able = tuple(each.node for each in good if _is_able(each, record))\n",
        "    able = tuple(each.node for each in good if any(_is_able(other, record) for other in good))\n",
        "S1",
        "W4: the record also names members that have not caught up yet.",
        harness="test:quorum/device/test_witness.py",
    ),
    Mutant(
        "record-follows-an-older-ring",
        WITNESS,
        "    if stores.ring < record.ring:\n",
        "    if not stores.ring:\n",
        "S1",
        "W4: the late report of an older ring replaces the record of a newer one.",
        harness="test:quorum/device/test_witness.py",
    ),
    Mutant(
        "choice-before-the-stores",
        WITNESSED,
        "        chosen = self._choose([part for part in parts if part.judgment.vote])\n",
        "        chosen = self._choose(parts)\n        chosen = chosen if chosen and chosen.judgment.vote else None\n",
        "L1",
        "W5: the tie breaker chooses a half that may not have the vote, so neither half gets it.",
        harness="test:quorum/device/test_witnessed.py",
    ),
    Mutant(
        "two-votes-at-once",
        GRANTS,
        "        return until if until > now else None\n",
        "        return None\n",
        "Q1",
        "W6: a ring gets the vote while another one may still count it.",
        harness="test:quorum/device/test_witnessed.py",
    ),
    Mutant(
        "disk-probed-only-once",
        "quorum/device/disk.py",
        "            self._probe, self._probe_at = None, now + PROBE_INTERVAL\n",
        "            self._probe, self._probe_at = None, inf\n",
        "L1",
        "The arbiter notices a failed disk only when half of the nodes need its vote.",
        within=100,
        harness="arbiter",
    ),
    Mutant(
        "hung-disk-counts-as-working",
        "quorum/device/disk.py",
        "        self._writes[receipt] = now + WRITE_TIMEOUT\n",
        "        self._writes[receipt] = now + 1e9\n",
        "L1",
        "A write that never ends is no failure, so the nodes rely on an arbiter that cannot vote for them.",
        harness="test:quorum/device/test_disk.py",
    ),
]
