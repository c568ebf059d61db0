"""Agreement on configuration changes: all members apply a change, or none does (clusterd/reconfig/agreement.py)."""

import hashlib
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.control.errors import ConfigRefused
from clusterd.reconfig.agreement import Agreement, ApplyChange, ChangeConcluded, ChangeKind, ExclusionTimes, ReformRing
from clusterd.records.prepared import PreparedChanges
from tests.transport.security.world import ListLog
from transport.codec import Writer
from transport.core import SilentLog
from transport.errors import Refused
from transport.events import Persist
from transport.ids import RingId
from transport.service import Multicast


def seeded_entropy(node: int) -> Callable[[int], bytes]:
    count = iter(range(1 << 30))
    return lambda size: hashlib.shake_128(f"{node}/{next(count)}".encode()).digest(size)


class Ring:
    """Members that receive all messages in the same order.

    reasons: node -> its objections; None while it cannot judge.
    """

    def __init__(self, *nodes: int) -> None:
        self.reasons: dict[int, list[str] | None] = {n: [] for n in nodes}
        self.order: list[tuple[int, bytes]] = []
        self.seen: dict[int, list[ApplyChange | ChangeConcluded]] = {n: [] for n in nodes}
        self.nodes = {n: self.make(n) for n in nodes}
        for node in self.nodes.values():
            node.on_configuration(nodes)

    def make(self, node: int) -> Agreement:
        made = Agreement(
            node,
            lambda n: f"n{n}",
            lambda _kind, _body, _late: self.reasons[node],
            lambda _body: (1, frozenset(self.reasons)),
            PreparedChanges(),
            seeded_entropy(node),
            SilentLog(),
        )
        made.was_quorate = True
        return made

    def run(self, now: float = 0.0) -> None:
        moved = True
        while moved:
            moved = False
            for number, node in self.nodes.items():
                while (event := node.next_event()) is not None:
                    moved = True
                    if isinstance(event, Persist):
                        node.on_saved(event.receipt)
                    elif isinstance(event, Multicast):
                        self.order.append((number, event.payload))
                    else:
                        self.seen[number].append(event)
            while self.order:
                sender, payload = self.order.pop(0)
                moved = True
                for node in self.nodes.values():
                    node.receive(sender, payload, now)


def test_all_members_apply_an_agreed_change():
    """If every member votes yes, all of them apply the same bytes."""
    ring = Ring(1, 2, 3)
    change = ring.nodes[1].propose(ChangeKind.CONFIG, b"text")
    ring.run()
    apply = ApplyChange(ChangeKind.CONFIG, b"text", 1)
    assert ring.seen[1] == [apply, ChangeConcluded(change, ())]
    assert ring.seen[2] == [apply] and ring.seen[3] == [apply]


def test_a_change_interrupted_by_a_membership_change_has_an_unknown_outcome():
    """The outcome of an interrupted change is unknown, because a member that left may have applied it."""
    ring = Ring(1, 2, 3)
    change = ring.nodes[1].propose(ChangeKind.CONFIG, b"text")
    event = ring.nodes[1].next_event()
    assert isinstance(event, Multicast)
    ring.nodes[1].receive(1, event.payload, 0.0)
    ring.nodes[1].on_configuration((1,))
    concluded = [event for event in iter(ring.nodes[1].next_event, None) if isinstance(event, ChangeConcluded)]
    assert [(event.change_id, event.unknown) for event in concluded] == [(change, True)]


def test_one_objection_refuses_the_change():
    """If one member votes no, none applies the change, and the initiator reports which member refused it and why."""
    ring = Ring(1, 2, 3)
    change = ring.nodes[1].propose(ChangeKind.CONFIG, b"text")
    ring.reasons[3] = ["address 10.0.0.3 is not on this host"]
    ring.run()
    assert ring.seen[1] == [ChangeConcluded(change, ("n3: address 10.0.0.3 is not on this host",))]
    assert ring.seen[2] == [] and ring.seen[3] == []


def test_objections_of_the_initiator_stay_separate():
    """The initiator's objections are never joined into one string, because an objection may contain a semicolon."""
    ring = Ring(1, 2, 3)
    ring.reasons[1] = ["too much at once; change one node at a time", "address 10.0.0.1 is not on this host"]
    with pytest.raises(ConfigRefused) as refused:
        ring.nodes[1].propose(ChangeKind.CONFIG, b"text")
    assert list(refused.value.problems) == ring.reasons[1]


def test_a_change_ordered_without_quorum_is_refused():
    """A change that was proposed with quorum is refused if the ring that orders it has none."""
    ring = Ring(1, 2, 3)
    change = ring.nodes[1].propose(ChangeKind.KEY, b"g")
    alone = ring.nodes[1]
    ring.nodes = {1: alone}
    alone.on_configuration((1,))
    alone.was_quorate = False
    ring.run()
    (only,) = ring.seen[1]
    assert isinstance(only, ChangeConcluded) and only.change_id == change and "without quorum" in only.reasons[0]


def test_a_membership_change_ends_a_pending_change():
    """A change that still lacks votes ends without effect when the membership changes."""
    ring = Ring(1, 2)
    ring.reasons[2] = None
    ring.nodes[1].propose(ChangeKind.KEY, b"g")
    ring.run()
    ring.nodes[1].on_configuration((1,))
    ring.run()
    (only,) = ring.seen[1]
    assert isinstance(only, ChangeConcluded) and "membership changed" in only.reasons[0]


def test_a_member_votes_as_soon_as_it_can_judge():
    """A member that cannot judge a change yet, for example because a key has not arrived, votes later."""
    ring = Ring(1, 2)
    ring.reasons[2] = None
    ring.nodes[1].propose(ChangeKind.KEY, b"g")
    ring.run()
    assert ring.seen[2] == []
    ring.reasons[2] = []
    ring.nodes[2].judge_again()
    ring.run()
    assert ring.seen[2] == [ApplyChange(ChangeKind.KEY, b"g", 1)]


def test_a_change_without_all_votes_ends_after_ten_seconds():
    """After ten seconds the initiator aborts a change for all members, and reports which of them did not vote."""
    ring = Ring(1, 2)
    ring.reasons[2] = None
    ring.nodes[1].propose(ChangeKind.KEY, b"g")
    ring.run()
    due = ring.nodes[1].next_timeout()
    assert due == 10.0
    ring.nodes[1].handle_timeout(due)
    ring.run(due)
    (only,) = ring.seen[1]
    assert isinstance(only, ChangeConcluded) and only.reasons[0].startswith("n2 did not respond")
    assert ring.nodes[2].next_timeout() is None


def test_a_second_change_is_refused_while_one_is_in_progress():
    """Only one change at a time is possible in the whole cluster."""
    ring = Ring(1, 2)
    first = ring.nodes[1].propose(ChangeKind.CONFIG, b"a")
    second = ring.nodes[2].propose(ChangeKind.CONFIG, b"b")
    ring.run()
    assert ChangeConcluded(first, ()) in ring.seen[1]
    assert ring.seen[2] == [
        ChangeConcluded(second, ("n1 is currently changing the configuration",)),
        ApplyChange(ChangeKind.CONFIG, b"a", 1),
    ]


def ring_without_quorum(*nodes: int) -> Ring:
    """Return members that have just met and had no quorum before."""
    ring = Ring(*nodes)
    for node in ring.nodes.values():
        node.was_quorate = False
    return ring


def give_quorum(ring: Ring, *nodes: int) -> None:
    """Let version 5 be active on these members, with quorum, until they meet the others."""
    for n in nodes:
        ring.nodes[n].version, ring.nodes[n].text = 5, b"five"
    blobs = {n: ring.nodes[n].sync_state() for n in nodes}
    for n in nodes:
        ring.nodes[n].sync_activate(blobs)
        ring.nodes[n].was_quorate = True


def synchronize(ring: Ring) -> None:
    blobs = {n: node.sync_state() for n, node in ring.nodes.items()}
    for node in ring.nodes.values():
        node.sync_activate(blobs)
    ring.run()


def test_a_returning_member_gets_the_active_configuration():
    """The lowest member that had quorum sends the active configuration to a member with an older one."""
    ring = ring_without_quorum(1, 2, 3)
    give_quorum(ring, 2, 3)
    ring.nodes[1].version, ring.nodes[1].text = 4, b"four"
    synchronize(ring)
    assert ring.seen == {1: [ApplyChange(ChangeKind.CONFIG, b"five", 2, late=True)], 2: [], 3: []}


def test_a_returning_member_may_resolve_host_names_first():
    """A returning member applies the active configuration as soon as it has resolved the new host names."""
    ring = ring_without_quorum(1, 2)
    give_quorum(ring, 2)
    ring.reasons[1] = None
    synchronize(ring)
    assert ring.seen[1] == []
    ring.reasons[1] = []
    ring.nodes[1].judge_again()
    ring.run()
    assert ring.seen[1] == [ApplyChange(ChangeKind.CONFIG, b"five", 2, late=True)]


def test_the_active_configuration_is_that_of_the_members_with_quorum():
    """The active configuration is that of the members with quorum, or else the one with the highest version."""
    ring = ring_without_quorum(1, 2, 3, 4)
    for n, version in enumerate((4, 5, 5, 9), 1):
        ring.nodes[n].version = version
    give_quorum(ring, 2)
    blobs = {n: node.sync_state() for n, node in ring.nodes.items()}
    assert ring.nodes[1].active_holders(blobs) == {2, 3}
    ring.nodes[2].was_quorate = False
    blobs = {n: node.sync_state() for n, node in ring.nodes.items()}
    assert ring.nodes[1].active_holders(blobs) == {4}


def test_different_texts_with_one_version_are_logged():
    """Members log a warning if their texts differ although they have the same version."""
    ring = ring_without_quorum(1, 2, 3)
    log = ring.nodes[2]._log = ListLog()
    for n in (1, 2, 3):
        ring.nodes[n].version, ring.nodes[n].text = 5, b"five"
    ring.nodes[1].text = b"other"
    give_quorum(ring, 2, 3)
    synchronize(ring)
    assert [line.removesuffix(" {}") for line in log.lines] == [
        "config: version 5 differs between n1, n2, n3: to give all of them the same configuration, "
        "make a change with `clusterctl config edit` on a node whose configuration is correct"
    ]


def test_an_edited_file_on_one_node_does_not_spread():
    """A higher version in the file of a single node does not affect the other members."""
    ring = ring_without_quorum(1, 2, 3)
    give_quorum(ring, 2, 3)
    ring.nodes[1].version = 9
    synchronize(ring)
    assert ring.seen == {1: [], 2: [], 3: []}


@given(st.binary(max_size=80))
def test_arbitrary_messages_raise_nothing(payload: bytes):
    """No message from a peer makes the core raise an exception."""
    node = Ring(1, 2).nodes[1]
    node.receive(2, payload, 0.0)
    node.receive(2, b"\x01" + payload, 0.0)
    node.sync_activate({1: node.sync_state(), 2: payload})


def test_the_shortest_exclusion_time_counts():
    """The shortest exclusion time of all members counts, because their files may differ.

    See docs/reference/guarantees.md, Q4.
    """
    ring = ring_without_quorum(1, 2)
    ring.nodes[1].exclusion, ring.nodes[2].exclusion = 3.0, 0.6
    blobs = {n: node.sync_state() for n, node in ring.nodes.items()}
    assert ring.nodes[1].sync_exclusions(blobs).shortest == 0.6


def test_a_longer_exclusion_time_counts_once_all_members_have_reported_it():
    """Verdicts last longer only when no member uses the shorter time anymore."""
    ring = Ring(1, 2, 3)
    for node in ring.nodes.values():
        node.sync_exclusions({n: other.sync_state() for n, other in ring.nodes.items()})
    shortest = []
    for sender in (1, 2, 3):
        ring.nodes[sender].set_exclusion(3.0, 0.0)
        report = next(event.payload for event in ring.nodes[sender].events if isinstance(event, Multicast))
        ring.nodes[1].receive(sender, report, 0.0)
        shortest.append([event.shortest for event in ring.nodes[1].events if isinstance(event, ExclusionTimes)][-1])
    assert shortest == [0.6, 0.6, 3.0]
    ring.nodes[1].handle_timeout(10.0)
    assert not any(isinstance(event, ReformRing) for event in ring.nodes[1].events)


def test_exclusion_times_that_still_differ_cause_a_new_ring():
    """Only node 1 changes its exclusion time."""
    ring = Ring(1, 2)
    node = ring.nodes[1]
    node.sync_exclusions({n: other.sync_state() for n, other in ring.nodes.items()})
    node.set_exclusion(3.0, 0.0)
    ring.run()
    due = node.next_timeout()
    assert due is not None
    node.handle_timeout(due)
    assert node.next_event() == ReformRing()
    assert node.next_timeout() is None


def test_a_report_from_the_previous_ring_does_not_count():
    """A report that was ordered only in the next ring may contradict what its sender reported at the barrier."""
    ring = Ring(1, 2)
    ring.nodes[2].set_exclusion(3.0, 0.0)
    report = next(event.payload for event in ring.nodes[2].events if isinstance(event, Multicast))
    ring.nodes[1].on_configuration((1, 2), RingId(9, 1, 1))
    ring.nodes[1].receive(2, report, 0.0)
    assert not ring.nodes[1].events


def test_an_impossible_exclusion_time_is_ignored():
    """An exclusion time below the configurable minimum is ignored, so that one member cannot end the leases of all."""
    ring = Ring(1, 2)
    ring.nodes[2].exclusion = 0.0
    blobs = {n: node.sync_state() for n, node in ring.nodes.items()}
    assert ring.nodes[1].sync_exclusions(blobs).shortest == 0.6


def inform_message(version: int, text: bytes) -> bytes:
    return Writer().u8(1).u8(4).u64(version).blob(text).done()


def test_a_newer_configuration_is_accepted_once_and_from_one_member():
    """A returning member accepts the active configuration only once, and only from the lowest member that has it."""
    ring = Ring(1, 2, 3)
    log = ring.nodes[1]._log = ListLog()
    give_quorum(ring, 2, 3)
    one = ring.nodes[1]
    one.receive(3, inform_message(5, b"before the barrier"), 0.0)
    blobs = {n: node.sync_state() for n, node in ring.nodes.items()}
    one.sync_activate(blobs)
    for sender, version in ((3, 5), (2, 9), (2, 5), (2, 5), (3, 6)):
        one.receive(sender, inform_message(version, b"five"), 0.0)
    assert one.next_event() == ApplyChange(ChangeKind.CONFIG, b"five", 2, late=True)
    assert one.next_event() is None and log.lines == []


def test_another_member_aborts_a_forgotten_change():
    """If the initiator does not abort an overdue change, another member does, so that further changes are possible."""
    ring = Ring(1, 2, 3)
    ring.reasons[3] = None
    ring.order.append((1, Writer().u8(1).u8(1).raw(bytes(16)).u8(1).blob(b"text").done()))
    ring.run()
    with pytest.raises(Refused, match="n1 is currently changing"):
        ring.nodes[2].propose(ChangeKind.CONFIG, b"other")
    due = ring.nodes[2].next_timeout()
    assert due is not None and due > 10.0  # the initiator's deadline comes first
    ring.nodes[2].handle_timeout(due)
    ring.run()
    ring.reasons[3] = []
    change = ring.nodes[2].propose(ChangeKind.CONFIG, b"other")
    ring.run()
    assert ring.seen[2][-1] == ChangeConcluded(change, ())
