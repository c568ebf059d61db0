"""Mutants of the store: S1 to S6, Q5, and watches."""

from __future__ import annotations

from tests.mutants.mutant import Mutant

PRIMARY = "cfs/replication/primary.py"
STORE = "cfs/replication/local_store.py"
REPLICA = "cfs/replica.py"
CONFIGURATION = "cfs/replication/ring_session.py"
READINESS = "cfs/replication/readiness.py"
EPOCHS = "cfs/replication/leader_choice.py"
STATE = "cfs/tree/state.py"


MUTANTS: list[Mutant] = [
    Mutant(
        "late-claim-of-an-ended-epoch",
        REPLICA,
        "        if self._session.closed or not primary.opened:\n            return\n        moved = False\n",
        "        if not primary.opened:\n            return\n        moved = False\n",
        "S1",
        "Claims of members in an earlier configuration still commit a write.",
        harness="test:cfs/replication/test_late_claims.py",
        also=(
            (
                REPLICA,
                "        elif not session.closed:\n            session.update(self._now)\n",
                "        elif not session.closed or self._primary.opened:\n            session.update(self._now)\n",
            ),
        ),
    ),
    Mutant(
        "learners-count",
        PRIMARY,
        "    while voters:\n",
        "    voters = sorted(voters + [(claims[node], 1, node) for node in claims if node not in voter_set.votes])\n"
        "    while voters:\n",
        "S1",
        "A write counts as durable on a node that is not a data node yet.",
        within=60,
        harness="store:members",
    ),
    Mutant(
        "visible-before-own-disk",
        STORE,
        "        upto = min(self.committed, self.durability.on_disk)\n",
        "        upto = self.committed\n",
        "S1",
        "The proposer acknowledges a write that a majority has, although its own disk does not have it yet.",
        also=((STORE, "        if start < upto:\n", "        if start < upto <= self.log.end.index:\n"),),
    ),
    Mutant(
        "claims-what-is-not-written",
        READINESS,
        "        primary, on_disk = self._primary, self._store.durability.on_disk\n",
        "        primary, on_disk = self._primary, self._store.log.end.index\n",
        "S6",
        "A member claims records as written to disk that it has only in memory.",
    ),
    Mutant(
        "claims-before-it-is-whole",
        READINESS,
        "        if not self._catchup.caught_up or not primary.opened or self._store.durability.is_unavailable(now):\n",
        "        if not primary.opened or self._store.durability.is_unavailable(now):\n",
        "S1",
        "A member that is catching up claims records of its own, different log.",
        also=(
            (
                READINESS,
                "        if on_disk < max(self._first_index, primary.first_index):\n",
                "        if on_disk < 1:\n",
            ),
        ),
        harness="store:majority",
    ),
    Mutant(
        "ready-before-the-state",
        READINESS,
        "        if self.announced or not may_open or durability.on_disk < self._first_index:\n",
        "        if self.announced or not may_open:\n",
        "S1",
        "A member reports READY before the leader's log is on its disk.",
        harness="store:majority",
    ),
    Mutant(
        "learner-promoted-early",
        "cfs/replication/voters.py",
        "for node in sorted(set(nodes) - set(votes)) if node in primary.ready]\n",
        "for node in sorted(set(nodes) - set(votes)) if node in primary.members]\n",
        "S1",
        "A new node gets data votes before the state is on its disk.",
        harness="store:members",
    ),
    Mutant(
        "data-set-by-two",
        "cfs/replication/voters.py",
        "    found = [{**votes, node: nodes[node]} for node in sorted(set(nodes) - set(votes)) "
        "if node in primary.ready]\n",
        "    found = [{**votes, **{n: nodes[n] for n in sorted(set(nodes) - set(votes)) if n in primary.ready}}]\n"
        "    found = found if found[0] != votes else []\n",
        "S1",
        "The set of data nodes changes by several nodes at once.",
        also=(("cfs/replication/voters.py", "and len(changed) == 1 and any", "and changed and any"),),
        harness="store:members",
    ),
    Mutant(
        "failed-fsync-is-success",
        "cfs/log/durability.py",
        "        if error is not None:\n            self.failure = self.failure or error\n",
        "        if error is not None and not isinstance(request, AppendLog):\n"
        "            self.failure = self.failure or error\n",
        "S1",
        "An append that the disk refused counts as written.",
        harness="store:disks",
    ),
    Mutant(
        "duplicate-applied-twice",
        STATE,
        "        if known is not None:\n            return ApplyResult(Result.decode(known), (), repeated=True)\n",
        "",
        "S3",
        "An operation that is in the log twice changes the tree twice.",
        harness="store:window",
    ),
    Mutant(
        "outcomes-forgotten-early",
        STATE,
        "expire(index - self._window)",
        "expire(index - 8)",
        "S3",
        "Outcomes are dropped after eight records, so a later retry is applied again.",
        harness="store:window",
    ),
    Mutant(
        "tail-dropped-without-saving",
        STORE,
        "            quarantine = writes > 0\n",
        "            quarantine = False\n",
        "S5",
        "Writes discarded by a merge are not quarantined first.",
        harness="test:cfs/replication/test_merging.py::test_leader_of_a_merge_is_the_later_epoch_not_the_longer_log",
    ),
    Mutant(
        "leader-by-index",
        EPOCHS,
        "        return (standing.era, majority, standing.last, good[node].disk_ok, -node)\n",
        "        return (standing.era, (NO_RING, standing.last[1]), standing.last, good[node].disk_ok, -node)\n",
        "S1",
        "In a merge the longest log leads, not that of the newest majority.",
        harness="test:sim/stories/test_splits.py::test_the_leader_of_a_merge_has_the_older_state",
    ),
    Mutant(
        "narrow-beats-majority",
        EPOCHS,
        "        return (standing.era, majority, standing.last, good[node].disk_ok, -node)\n",
        "        return (standing.era, NO_MARK, standing.last, good[node].disk_ok, -node)\n",
        "L1",
        "In a merge the newest epoch leads, even a narrow one against a majority's.",
        within=30,
        harness="store:narrow",
    ),
    Mutant(
        "chain-not-checked",
        "cfs/log/records.py",
        "        return self.index == previous.index + 1 and self.chain == chain_of(\n"
        "            previous.chain, self.index, self.epoch, self.kind, self.body\n"
        "        )\n",
        "        return self.index == previous.index + 1\n",
        "S4",
        "A log record with flipped bits is read as valid.",
        within=60,
        harness="store:disks",
    ),
    Mutant(
        "old-tree-shown-after-restart",
        STORE,
        "        self._unresolved = self.log.end.index if self.log.end.index > self.committed else 0\n",
        "        self._unresolved = 0\n",
        "S2",
        "After a restart, reads are answered before everything shown earlier is visible again.",
        within=60,
        harness="store:majority",
    ),
    Mutant(
        "deletes-left-out-of-a-transfer",
        "cfs/replication/transfer_send.py",
        "        drop = sorted(have)\n",
        "        drop: list[bytes] = []\n",
        "S4",
        "A member that catches up keeps entries deleted in the meantime, and its digest is not compared.",
        also=((STORE, "        if state.digest() != received.digest:\n", "        if False:\n"),),
        harness="store:episodes",
    ),
    Mutant(
        "rolled-back-disk-trusted",
        STORE,
        "        if image.health is StoreHealth.OK:\n",
        "        if image.health in (StoreHealth.OK, StoreHealth.ROLLED_BACK):\n",
        "S4",
        "A store that is older than its own marker counts as good.",
        harness="store:episodes",
    ),
    Mutant(
        "rolled-back-copy-trusted",
        EPOCHS,
        "    rolled_back = _drop_rolled_back(good)\n",
        "    rolled_back: frozenset[NodeId] = frozenset()\n",
        "S4",
        "A store counts as good although other members know that it had newer data.",
        harness="store:episodes",
    ),
    Mutant(
        "barrier-answered-at-once",
        REPLICA,
        "        self._pending.add_read(token, now)\n",
        "        self._events.append(ReadReady(token))\n",
        "S2",
        "A linearizable read is answered from this node's copy without contacting other members.",
        also=((REPLICA, "from cfs.events import (\n", "from cfs.events import (\n    ReadReady,\n"),),
        within=60,
        harness="store:majority",
    ),
    Mutant(
        "logged-after-the-transitional",
        REPLICA,
        "        if not change.regular:\n            self._session.closed = True\n",
        "        if not change.regular:\n            pass\n",
        "S2",
        "Messages delivered after the transitional configuration count as if they came before it.",
        harness="test:cfs/replication/test_ended_rings.py",
    ),
    Mutant(
        "a-primary-without-quorum",
        READINESS,
        "        if self.announced or not may_open or durability.on_disk < self._first_index:\n",
        "        if self.announced or durability.on_disk < self._first_index:\n",
        "Q5",
        "A member without quorum reports READY, so a minority opens a narrow primary.",
        also=(
            (CONFIGURATION, "self.primary.opened and self.quorate\n", "self.primary.opened\n"),
            (
                "cfs/replication/availability.py",
                "        if not self.session.quorate:\n"
                '            return f"this node is not quorate: {device.explain(primary) or self.session.verdict}"\n',
                "",
            ),
        ),
        harness="store:majority",
    ),
    Mutant(
        "refused-but-sent",
        REPLICA,
        "        if refusal is not None:\n            raise refusal\n",
        "        if refusal is not None:\n"
        "            self._session._send(wire.Propose(operation.encode()))\n"
        "            raise refusal\n",
        "S3",
        "A write is refused, but proposed nevertheless.",
    ),
    Mutant(
        "watch-skips-one",
        "cfs/tree/history.py",
        "        first, end = revision - self.oldest, len(self._changes)\n",
        "        first, end = revision - self.oldest + (len(self._changes) > 40), len(self._changes)\n",
        "watch",
        "A watcher that was absent misses the first change after its last revision.",
    ),
    Mutant(
        "device-counts-for-durability",
        PRIMARY,
        "        if 2 * held > total:  # like `is_required_set`, but faster: runs after every message\n",
        "        if 2 * (held + 1) > total + 1:  # and one vote of the device\n",
        "S1",
        "The vote of the quorum device counts as if it held data.",
        where=lambda plan: plan.settings.quorum.device,
    ),
    Mutant(
        "label-before-the-state",
        CONFIGURATION,
        "        else:\n            self.catchup.keep_record(kind, body)\n",
        "        else:\n"
        "            store = self._store\n"
        "            if kind is RecordKind.EPOCH and store.log.epochs and self.catchup.lacks_all:\n"
        "                early = replace(self.primary.epoch_record(), first_index=store.log.end.index + 1).encode()\n"
        "                store.append(self.primary.ring, kind, early)\n"
        "            self.catchup.keep_record(kind, body)\n",
        "S1",
        "A member writes the record of the new epoch before it has the leader's state.",
        harness="test:cfs/replication/test_opening.py::test_power_loss_before_one_member_has_the_state",
        also=(
            (CONFIGURATION, "from math import inf\n", "from dataclasses import replace\nfrom math import inf\n"),
            (
                "cfs/replication/catchup.py",
                "    @property\n    def excluded(self)",
                "    @property\n    def lacks_all(self) -> bool:\n"
                "        return self._work is None and not self.complete\n\n"
                "    @property\n    def excluded(self)",
            ),
        ),
    ),
    Mutant(
        "condition-judged-at-proposal",
        REPLICA,
        "        pending = self._pending.add_write(operation, now)\n",
        "        entry = self.state.get(operation.path)\n"
        "        if operation.condition is not None and operation.condition == (entry.revision if entry else 0):\n"
        "            operation.condition = None\n"
        "        pending = self._pending.add_write(operation, now)\n",
        "S2",
        "A compare-and-set is evaluated when it is proposed, not at its place in the order.",
        within=60,
    ),
    Mutant(
        "writes-behind-a-gap-logged",
        REPLICA,
        "        if session.closed:\n",
        "        if session.closed and not payload.startswith(session.propose_head):\n",
        "S1",
        "Writes after the transitional configuration are logged, so the logs of an epoch differ.",
        harness="story:test_what_is_delivered_behind_a_gap_is_not_logged",
    ),
    Mutant(
        "ready-without-quorum",
        READINESS,
        "        if self.announced or not may_open or durability.on_disk < self._first_index:\n",
        "        if self.announced or durability.on_disk < self._first_index:\n",
        "Q5",
        "A member without quorum reports READY, so a minority opens a narrow primary that accepts no writes.",
        harness="story:test_all_are_alone_and_the_last_has_the_older_state",
    ),
    Mutant(
        "release-overtakes-held-writes",
        "cfs/replication/ring_session.py",
        "            self._group.flush()\n            self._events.append(proposal)\n",
        "            self._events.append(proposal)\n",
        "S2",
        "A lock is released before its holder's writes are in the log.",
        harness="test:cfs/replication/test_group_commit.py",
    ),
    Mutant(
        "group-is-never-due",
        "cfs/replication/group_commit.py",
        "        if self.due is not None and now >= self.due:\n            self._writers = pending\n",
        "        self.due = None\n        if self.due is not None:\n            self._writers = pending\n",
        "S3",
        "A write waits for writers that never come.",
        harness="test:sim/stories/test_writers.py",
    ),
    Mutant(
        "move-leaves-the-source",
        "cfs/tree/apply.py",
        "        tree.remove(path)\n        self._put_entry(operation, to, ",
        "        self._put_entry(operation, to, ",
        "S2",
        "A moved entry also stays at its old path, on all nodes.",
    ),
    Mutant(
        "set-of-two-by-one",
        PRIMARY,
        "        return voters[0][0]\n",
        "        return voters[1][0]\n",
        "S1",
        "With two data nodes present, one disk is enough.",
        nodes=2,
    ),
]
