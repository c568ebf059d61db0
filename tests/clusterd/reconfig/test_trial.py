"""The trial of a changed configuration: all members confirm it, or roll it back (clusterd/reconfig/trial.py)."""

from __future__ import annotations

import hashlib
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.reconfig.trial import (
    DISK_TIMEOUT,
    PRESENT_TURN,
    PREVIOUS_TURN,
    QUORUM_TIMEOUT,
    STEADY,
    ChangeKept,
    ProposeRollback,
    SwitchLinks,
    Trial,
)
from clusterd.records.trial_record import NOTHING, TrialRecord, TrialState, decode
from transport.errors import WireError
from transport.events import Persist
from transport.service import Multicast

DATE = 1_700_000_000
NEW = hashlib.sha256(b"new").digest()
EVERYTHING = frozenset((peer, 0) for peer in (1, 2, 3))


class Ring:
    """Nodes 1 to 3, with quorum and all paths up. They have used a new text since time 0.0."""

    def __init__(self, window: int = 60) -> None:
        self.now = 0.0
        self.rings = 0
        self.disk: dict[int, bytes] = {}
        self.seen: dict[int, list[object]] = {1: [], 2: [], 3: []}
        self.unreachable: set[int] = set()  # nodes that receive no messages
        self.slow: set[int] = set()  # nodes whose disks do not answer
        self.votes = {1: 1, 2: 1, 3: 1}
        self.nodes = {node: self.make(node) for node in (1, 2, 3)}
        self.form_ring(1, 2, 3)
        self.start_trials(window)

    def start_trials(self, window: int = 60) -> None:
        for node, trial in self.nodes.items():
            wanted = EVERYTHING - {(node, 0)}
            trial.start(b"old", window, (1, 2, 3), wanted, STEADY, self.now)
            trial.set_paths(wanted, self.now)
        self.handle_events()

    def make(self, node: int, record: TrialRecord = NOTHING) -> Trial:
        return Trial(node, lambda n: f"n{n}", lambda: self.votes, record, NEW, lambda: DATE + int(self.now))

    def form_ring(self, *members: int, quorate: bool = True) -> None:
        """Let these nodes form a ring and pass its barrier."""
        self.rings += 1
        for node in members:
            self.nodes[node].on_ring(members, self.rings, self.now)
            self.nodes[node].on_verdict(quorate, self.now)
        states = {node: self.nodes[node].record.state for node in members}
        for node in members:
            self.nodes[node].on_synchronized(states, frozenset(members), self.now)
        self.handle_events()

    def handle_events(self) -> None:
        moved = True
        while moved:
            moved = False
            for number, node in self.nodes.items():
                while (event := node.next_event()) is not None:
                    moved = True
                    if isinstance(event, Multicast):
                        for other in sorted(set(self.nodes[number]._members) - self.unreachable):
                            self.nodes[other].receive(number, event.payload, False, self.now)
                    elif isinstance(event, Persist):
                        if number not in self.slow:
                            self.disk[number] = event.value
                            node.on_saved(event.receipt, self.now)
                    else:
                        self.seen[number].append(event)

    def run(self, until: float) -> None:
        while True:
            due = [(when, n) for n, node in self.nodes.items() if (when := node.next_timeout()) is not None]
            when, number = min(due, default=(until, 0))
            if when > until or not number:
                break
            self.now = max(self.now, when)
            self.nodes[number].handle_timeout(self.now)
            self.handle_events()
        self.now = until


def test_a_change_is_kept_when_everything_stays_up() -> None:
    """All members keep a change when every link has been up for STEADY seconds."""
    ring = Ring()
    ring.run(STEADY - 0.1)
    assert ring.seen == {1: [], 2: [], 3: []}
    ring.run(STEADY + 0.1)
    assert ring.seen == {1: [ChangeKept()], 2: [ChangeKept()], 3: [ChangeKept()]}
    assert {node.next_timeout() for node in ring.nodes.values()} == {None}
    assert {decode(data).state for data in ring.disk.values()} == {TrialState.KEPT}


def test_an_unstable_path_prevents_the_confirmation() -> None:
    """A path that fails every other second is reported as down by all members."""
    ring = Ring(window=20)
    for second in range(10):
        ring.nodes[2].set_paths({(1, 0)} if second % 2 else {(1, 0), (3, 0)}, ring.now)
        ring.run(second + 1.0)
    assert ring.seen == {1: [], 2: [], 3: []}
    assert ring.nodes[2].missing() == ("no link 0 to n3",)
    assert ring.nodes[1].missing() == ("n2: no link 0 to n3",)


def test_the_lowest_member_proposes_the_rollback() -> None:
    """If a node is missing at the deadline, the lowest member proposes the rollback and reports what was missing."""
    ring = Ring()
    ring.form_ring(1, 2)
    ring.run(59.9)
    assert ring.seen == {1: [], 2: [], 3: []}
    ring.run(60.5)
    assert ring.seen[1] == [ProposeRollback()] and ring.seen[2] == []
    assert ring.nodes[1].failed == ("no contact with n3",)


def test_the_next_member_also_proposes_the_rollback() -> None:
    """If the proposal of the lowest member has no effect, the next member proposes the rollback."""
    ring = Ring()
    ring.form_ring(1, 2)
    ring.run(65.0)
    assert ProposeRollback() in ring.seen[2]


def test_no_member_confirms_after_the_deadline() -> None:
    """A change is rolled back if the last node returns less than STEADY seconds before the deadline."""
    ring = Ring()
    ring.form_ring(1, 2)
    ring.run(59.0)
    ring.form_ring(1, 2, 3)
    ring.run(61.0)
    assert ring.seen[1] == [ProposeRollback()]


def test_one_member_that_has_all_confirmations_is_enough() -> None:
    """If only one member got the last confirmation, every later quorate ring with that member keeps the change."""
    ring = Ring()
    ring.run(STEADY - 0.1)
    ring.unreachable = {1, 2}
    ring.run(STEADY + 0.1)
    assert [ring.nodes[node].record.state for node in (1, 2, 3)] == [
        TrialState.OPEN,
        TrialState.OPEN,
        TrialState.AGREED,
    ]
    ring.unreachable = set()
    ring.form_ring(1, quorate=False)
    ring.run(61.0)
    ring.form_ring(2, 3)
    ring.run(70.0)
    assert ChangeKept() in ring.seen[2] and ChangeKept() in ring.seen[3] and ProposeRollback() not in ring.seen[2]


def test_a_change_is_kept_only_after_all_disks_have_stored_it() -> None:
    """No member reports the change as kept while a working disk has not stored the confirmation."""
    ring = Ring()
    ring.slow = {2}
    ring.run(STEADY + DISK_TIMEOUT - 0.1)
    assert ring.seen == {1: [], 2: [], 3: []}
    assert ring.nodes[1].record.state is TrialState.AGREED


@pytest.mark.parametrize(
    "votes, failed, kept",
    [
        ((1, 1, 1), {1}, True),
        ((1, 1, 1), {2, 3}, False),
        ((1, 2, 1), {2}, False),  # half of the votes can be quorate too
        ((1, 0, 0), {2, 3}, True),
        ((1, 0, 1, 2), {2}, True),  # node 4 is absent, and the ring has the arbiter's vote
        ((1, 1, 1, 1), {2}, False),
    ],
)
def test_failed_disks_hold_up_a_change_only_if_their_votes_are_needed(
    votes: tuple[int, ...], failed: set[int], kept: bool
) -> None:
    ring = Ring()
    ring.votes, ring.slow = dict(enumerate(votes, 1)), failed
    ring.run(STEADY + DISK_TIMEOUT + 0.1)
    assert ring.seen == {node: [ChangeKept()] * kept for node in (1, 2, 3)}
    assert ring.nodes[1].missing() == tuple(f"n{node} cannot write to its disk" for node in sorted(failed) if not kept)
    assert ring.nodes[1].waits_for_disk != kept


def test_a_member_that_had_an_older_text_before_must_store_it_too() -> None:
    """A change is kept only after all disks have stored the confirmation, also those of members that were behind at
    the last barrier."""
    ring = Ring()
    for trial in ring.nodes.values():
        trial.on_synchronized(dict.fromkeys((1, 2, 3), TrialState.NONE), frozenset({1, 3}), ring.now)
    ring.start_trials()
    ring.slow = {2}
    ring.run(STEADY + DISK_TIMEOUT - 0.1)
    assert ring.seen == {1: [], 2: [], 3: []}


def test_all_members_keep_a_change_that_one_has_kept() -> None:
    """If one member has kept the change, the others keep it at the next barrier, even after the deadline."""
    ring = Ring()
    ring.run(STEADY - 0.1)
    ring.form_ring(1, 2, 3, quorate=False)
    ring.run(61.0)
    ring.nodes[3] = ring.make(3, TrialRecord(NEW, TrialState.KEPT))
    ring.form_ring(1, 2, 3)
    assert ChangeKept() in ring.seen[1] and ChangeKept() in ring.seen[2]


def test_nodes_without_quorum_alternate_between_old_and_new_links() -> None:
    """After the deadline all nodes without quorum switch between the old and the new links at the same times."""
    ring = Ring()
    ring.form_ring(1, quorate=False)
    ring.run(50.0)
    ring.form_ring(2, quorate=False)
    ring.run(60.0 + PREVIOUS_TURN + PRESENT_TURN + 0.1)
    assert (
        ring.seen[1]
        == ring.seen[2]
        == [SwitchLinks(previous=True), SwitchLinks(previous=False), SwitchLinks(previous=True)]
    )
    ring.nodes[1].on_verdict(True, ring.now)
    ring.run(ring.now + 60.0)
    assert [event for event in ring.seen[1] if isinstance(event, SwitchLinks)] == [
        SwitchLinks(True),
        SwitchLinks(False),
        SwitchLinks(True),
    ]


def test_a_membership_change_does_not_switch_links() -> None:
    """A loss of quorum for less than QUORUM_TIMEOUT seconds does not switch the links."""
    ring = Ring()
    ring.run(1.0)
    ring.form_ring(1, 2)
    ring.run(60.5)
    ring.nodes[1].on_verdict(False, ring.now)
    ring.run(60.5 + QUORUM_TIMEOUT / 2)
    ring.nodes[1].on_verdict(True, ring.now)
    ring.run(70.0)
    assert not any(isinstance(event, SwitchLinks) for event in ring.seen[1])


def test_a_restarted_node_continues_the_trial() -> None:
    """A node that restarts during a trial still has the previous text and the original deadline."""
    ring = Ring()
    ring.now = 40.0
    again = ring.make(1, decode(ring.disk[1]))
    again.resume(STEADY, ring.now)
    assert again.is_open and again.record.previous == b"old" and again.deadline == 60.0


def test_the_record_of_another_text_is_ignored() -> None:
    """A recorded trial is ignored if the configuration file was changed while the daemon was off."""
    record = TrialRecord(hashlib.sha256(b"other").digest(), TrialState.OPEN, DATE, 60, (1, 2), (), b"old")
    assert not Trial(1, str, dict, record, NEW, lambda: DATE).is_open


def test_a_returning_node_receives_the_trial() -> None:
    """A node that missed the change receives its trial, so that it can roll back with the others."""
    ring = Ring()
    ring.form_ring(1, 2)
    late = ring.nodes[3] = Trial(3, lambda n: f"n{n}", dict, NOTHING, hashlib.sha256(b"old").digest(), lambda: DATE)
    for node in (1, 2, 3):
        ring.nodes[node].on_ring((1, 2, 3), 99, ring.now)
        ring.nodes[node].on_verdict(True, ring.now)
    for node in (1, 2, 3):
        states = {1: TrialState.OPEN, 2: TrialState.OPEN, 3: TrialState.NONE}
        ring.nodes[node].on_synchronized(states, frozenset({1, 2}), ring.now)
    ring.handle_events()
    assert not late.is_open
    late.on_text_active(NEW, ring.now)
    assert late.is_open and late.record.previous == b"old" and late.deadline == pytest.approx(60.0)


def test_a_node_that_joins_during_the_confirmation_keeps_the_change() -> None:
    """A node that joins after some of the confirmations keeps the change with the others."""
    ring = Ring()
    ring.run(STEADY - 0.1)
    ring.slow = {2}
    ring.run(STEADY + 0.1)
    late = ring.nodes[4] = ring.make(4, replace(ring.nodes[1].record, state=TrialState.OPEN))
    ring.seen[4] = []
    ring.unreachable = {4}
    for node in (1, 2, 3, 4):
        ring.nodes[node].on_ring((1, 2, 3, 4), 99, ring.now)
        ring.nodes[node].on_verdict(True, ring.now)
    states = {1: TrialState.AGREED, 2: TrialState.AGREED, 3: TrialState.AGREED, 4: TrialState.NONE}
    for node in (3, 2, 1, 4):
        ring.nodes[node].on_synchronized(states, frozenset({1, 2, 3}), ring.now)
    ring.handle_events()
    ring.unreachable = set()
    ring.nodes[2].on_saved(ring.nodes[2]._writing, ring.now)
    ring.handle_events()
    assert late.record.state is TrialState.KEPT and ChangeKept() in ring.seen[1]


def agreed_message(text: bytes, ring_seq: int) -> bytes:
    """Return an AGREED message for a text and a ring."""
    return b"\x01\x06" + hashlib.sha256(text).digest()[:8] + ring_seq.to_bytes(8, "big") + b"\x02\x00"


def test_messages_about_another_ring_or_text_are_ignored() -> None:
    """A confirmation counts only in the ring and for the text for which it was sent."""
    ring = Ring()
    for wrong in (agreed_message(b"other", ring.rings), agreed_message(b"new", ring.rings - 1)):
        ring.nodes[1].receive(2, wrong, False, ring.now)
    assert ring.nodes[1].record.state is TrialState.OPEN
    ring.nodes[1].receive(2, agreed_message(b"new", ring.rings), False, ring.now)
    assert ring.nodes[1].record.state is TrialState.AGREED


def test_an_encoded_record_can_be_decoded() -> None:
    """A decoded record has all fields that were encoded, and truncated or unknown data raises WireError."""
    record = TrialRecord(NEW, TrialState.AGREED, DATE, 60, (1, 2, 3), ((2, 0), (3, 7)), b"text")
    assert decode(record.encode()) == record
    for data in (b"", b"\x02", record.encode()[:-1], replace(record).encode()[:1] + b"\x09"):
        with pytest.raises(WireError):
            decode(data)


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(1, 4), st.binary(max_size=60)), max_size=8))
def test_arbitrary_messages_raise_nothing(payloads: list[tuple[int, bytes]]) -> None:
    """No message from a peer makes the core raise an exception."""
    ring = Ring()
    for sender, payload in payloads:
        for head in (b"", b"\x01\x06", b"\x01\x07", b"\x01\x06" + NEW[:8]):
            ring.nodes[1].receive(sender, head + payload, False, ring.now)
