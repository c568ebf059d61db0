"""Mutants of the whole node, of configuration changes and of key rotations: Q3, X2, and agreement between nodes."""

from __future__ import annotations

from typing import Any

from tests.mutants.mutant import Mutant

NODE = "clusterd/node/router.py"
RECONFIGURE = "clusterd/reconfig/agreement.py"
GROUPS = ("G1", "G2", "G3", "G4", "G5", "G6")  # tests/sim/checkers/groups.py


def only_one_refuses(plan: Any) -> bool:
    """Return True if the administrator requests a change that only another member can refuse."""
    return len(plan.nodes) > 2 and any(action.kind == "wrong-elsewhere" for action in plan.actions)


def with_locks(plan: Any) -> bool:
    """Return True if the run has leases and locks."""
    return bool(plan.locks)


MUTANTS: list[Mutant] = [
    Mutant(
        "messages-before-the-barrier",
        NODE,
        "        elif self._sync.done:\n            self._deliver(delivery, now)\n",
        "        elif channel:\n            self._deliver(delivery, now)\n",
        ("Q3", *GROUPS, "no exception"),
        "Messages of a configuration are delivered before its verdict.",
        several="Every guarantee for groups depends on the barrier.",
    ),
    Mutant(
        "barrier-without-the-last",
        "transport/sync.py",
        "        if len(self._received) < len(self._members):\n",
        "        if len(self._received) < max(1, len(self._members) - 1):\n",
        ("Q1", "Q2", "Q3", "L1", *GROUPS),
        "The barrier passes before the last member has reported its votes.",
        several="The missing member may matter for votes, for groups, or for the agreement to continue.",
        also=(
            (
                "transport/sync.py",
                "for m in self._members if name in self._received[m]}",
                "for m in self._members if name in self._received.get(m, {})}",
            ),
        ),
    ),
    Mutant(
        "change-by-a-majority",
        RECONFIGURE,
        "        if len(change.agreed) == len(change.members):\n",
        "        if 2 * len(change.agreed) > len(change.members):\n",
        "A3",
        "A changed configuration becomes active once most members agree, although another one may still refuse it.",
        within=60,
        where=only_one_refuses,
    ),
    Mutant(
        "change-at-its-proposal",
        RECONFIGURE,
        "        self._change = change\n        self._judge_and_vote(change)\n",
        "        self._change = change\n"
        "        self.events.append(ApplyChange(kind, body, sender))\n"
        "        self._judge_and_vote(change)\n",
        "A3",
        "A changed configuration becomes active when it is proposed.",
        where=only_one_refuses,
        also=(
            (
                RECONFIGURE,
                "                self.events.append(ApplyChange(change.kind, change.body, change.initiator))\n",
                "                pass\n",
            ),
        ),
    ),
    Mutant(
        "no-by-the-last-ignored",
        RECONFIGURE,
        "        if reasons:\n"
        "            self._change = None\n"
        "            self._drop_record(change, self._doubts.drop_refused(change.body))\n"
        '            self._conclude(change, [f"{self._name_of(sender)}: {reason}" for reason in reasons])\n'
        "            self._propose_again()\n"
        "            return\n",
        "",
        "A3",
        "A member's refusal counts as agreement.",
        where=only_one_refuses,
    ),
    Mutant(
        "agreement-forgotten",
        RECONFIGURE,
        "        self._prepared.add(prepared, self.version, self.text)\n",
        "",
        "L1",
        "What a member agreed to is on its disk, but is ignored after a membership change.",
        harness="story:test_a_removal_that_one_alone_heard",
    ),
    Mutant(
        "old-cluster-key-thrown-away",
        "transport/security/keyring.py",
        "            self.retire(generation, key.secret)\n",
        "            pass\n",
        "L1",
        "An old cluster key is not kept for a member that was absent during the rotation. With a version that does not "
        "connect by identity, it can never return.",
        harness="story:test_a_removed_node_powers_on_again",
        also=(
            (
                "transport/security/session_table.py",
                " if pair.current or count % IDENTITY_EVERY else pair.identity_key\n",
                "\n",
            ),
        ),
    ),
    Mutant(
        "removal-ends-no-session",
        "clusterd/reconfig/service.py",
        "            self._endpoint.security.remove(node, date, initiator, now)\n",
        "",
        "X2",
        "A removed node keeps its sessions, because the key layer is not informed of the removal.",
        within=60,
        where=lambda plan: any("remove" in action.kind for action in plan.actions),
    ),
    Mutant(
        "one-teller-is-believed",
        "clusterd/node/restored_snapshot.py",
        "        if not suffice(rest):\n",
        "        if rest:\n",
        "L1",
        "A node accepts the claim of a single member that its machine was restored.",
        harness="test:clusterd/node/test_restored_snapshot.py",
    ),
    Mutant(
        "past-not-told",
        "transport/link/restore_detector.py",
        "            return word > self.highest_sent\n",
        "            return False\n",
        "Q4",
        "A process restored from a memory snapshot is not informed that the others received newer messages from it.",
        harness="test:clusterd/node/test_restored_snapshot.py",
    ),
    Mutant(
        "agreed-before-it-is-on-disk",
        "clusterd/reconfig/trial.py",
        "            if self._writing or not self._quorate:\n",
        "            if not self._quorate:\n",
        "L5",
        "A member reports that it knows of everyone's confirmation before that is on its disk.",
        harness="test:clusterd/reconfig/test_trial.py",
    ),
    Mutant(
        "nobody-looks-elsewhere",
        "clusterd/reconfig/trial.py",
        "            self.events.append(SwitchLinks(previous))\n",
        "",
        "L5",
        "A node that lost all others by a new configuration does not search for them with the previous addresses.",
        harness="test:clusterd/reconfig/test_trial_coordinator.py",
    ),
    Mutant(
        "edited-file-spreads",
        RECONFIGURE,
        "            self.is_active,\n",
        "            self.was_quorate,\n",
        "L5",
        "A newer file on one node becomes active on all nodes at the next membership change.",
        harness="test:clusterd/reconfig/test_config_late.py",
    ),
    Mutant(
        "only-who-asked-changes",
        RECONFIGURE,
        "            if change.kind is not ChangeKind.CONFIG or change.version > self.version:\n",
        "            if change.kind is not ChangeKind.CONFIG or change.initiator == self._me:\n",
        "A4",
        "An agreed change becomes active only on the node where it was requested.",
    ),
    Mutant(
        "tree-says-the-last-configuration",
        "clusterd/reconfig/service.py",
        "            self.tree_copy.due = True\n",
        "",
        "A4",
        "A configuration that was not changed through the tree is not written to corosync.conf there.",
        where=lambda plan: bool(plan.actions),
    ),
    Mutant(
        "promise-by-the-votes",
        "clusterd/node/tolerance.py",
        "        if left == self._members:  # no new ring forms, so the primary stays open\n",
        "        if left:\n",
        "T1",
        "What may fail is predicted from the votes alone.",
        within=200,
        where=lambda plan: plan.promised_failure and plan.settings.quorum.device,
    ),
    Mutant(
        "promise-without-the-arbiters-disk",
        "clusterd/node/tolerance.py",
        "    if answer is not None and answer.can_write is False:\n",
        "    if answer is not None and answer.wait < 0:\n",
        "T1",
        "A node may fail according to `status`, although the arbiter cannot record that.",
        harness="story:test_an_arbiter_that_cannot_write_lets_no_node_fail",
    ),
    Mutant(
        "promise-without-the-record",
        "clusterd/node/tolerance.py",
        "answer.record if answer.has_record else None",
        "answer.record",
        "T1",
        "A node may fail according to `status`, although the arbiter does not know the cluster.",
        harness="story:test_an_arbiter_without_a_record_lets_no_node_fail",
    ),
    Mutant(
        "promise-with-a-failed-disk",
        "cfs/replication/forecast.py",
        "        for node in sorted(self.ready.intersection(quorate)):\n",
        "        for node in sorted(quorate):\n",
        "T1",
        "The prediction counts on a member that cannot write.",
        harness="story:test_a_full_disk_uses_up_the_spare_node",
    ),
    Mutant(
        "promise-by-own-numbers",
        "clusterd/node/tolerance.py",
        "_Failures(node.votequorum.forecast(numbers), store, arbiter, yielding).tolerance(sites)",
        "_Failures(node.votequorum.forecast({}), store, arbiter, yielding).tolerance(sites)",
        "T1",
        "The prediction assumes that all members expect the same votes.",
        harness="story:test_a_member_that_needs_more_votes_than_the_others_counts",
    ),
    Mutant(
        "warning-without-a-cause",
        "clusterd/node/tolerance.py",
        "        if self._writes(self._store, left, vote):\n",
        "        if self._writes(self._store, left, vote) and not self._store.failed_disks:\n",
        "T1",
        "No node may fail according to `status` if any disk has failed, not even the node with that disk.",
        harness="story:test_the_node_with_the_full_disk_may_fail",
    ),
    Mutant(
        "the-group-is-not-asked-for",
        "clusterd/auth/credentials.py",
        "            if gid == peer.gid or gid in peer.groups:\n",
        "            if gid in (None, peer.gid) or gid in peer.groups:\n",
        "X3",
        "Without a configured group, every local user may change things.",
        harness="test:clusterd/server/connections/test_credentials.py",
    ),
    Mutant(
        "left-and-joined-at-once",
        "transport/groups.py",
        "            if joined.keys() & left.keys():\n",
        "            if joined.keys() < left.keys():\n",
        "G2",
        "A member that was away is in both lists of one change, so programs may not notice its absence.",
        harness="story:test_a_paused_node_learns_that_it_was_away",
    ),
    Mutant(
        "lease-kept-without-quorum",
        "clusterd/node/housekeeping.py",
        "        if not verdict.quorate:\n",
        "        if not verdict.members:\n",
        "K1",
        "A process is not informed that its lease is lost when its node loses quorum.",
        harness="test:clusterd/node/test_leases.py",
    ),
    Mutant(
        "lease-outlives-its-session",
        "clusterd/node/leases.py",
        "if queued.node == self._me and queued.session not in here]",
        'if queued.session == b""]',
        "K3",
        "A process's leases and requests stay after it has ended.",
        where=with_locks,
    ),
    Mutant(
        "renewed-lock-stays",
        "cfs/tree/locks.py",
        "        elif known is None or known[0] != entry.revision:\n",
        "        elif known is None:\n",
        "K4",
        "A lock that was renewed once never expires.",
        where=with_locks,
    ),
]
