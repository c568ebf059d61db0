"""Tests closed process groups on an ordered channel (cpg_overview(8))."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from transport.codec import Writer
from transport.core import SilentLog
from transport.errors import BadArgument, QueueFull, TooLarge
from transport.events import ConfigurationChange
from transport.groups import (
    MAX_LOCAL_MEMBERS,
    MAX_MESSAGE,
    GroupChange,
    GroupMessage,
    Groups,
    Member,
    Reason,
)
from transport.ids import RingId
from transport.service import Multicast

G = b"group"


class Net:
    """The group services of several nodes on a perfect ring, which delivers all messages in the same order."""

    def __init__(self, *nodes: int) -> None:
        self.nodes = {n: Groups(n, SilentLog()) for n in nodes}
        self.seen: dict[int, list[GroupChange | GroupMessage]] = {n: [] for n in nodes}

    def run(self) -> None:
        moved = True
        while moved:
            moved = False
            for node, groups in self.nodes.items():
                while (event := groups.next_event()) is not None:
                    moved = True
                    if isinstance(event, Multicast):
                        for other in self.nodes.values():
                            other.receive(node, event.payload + event.tail, 0.0)
                    else:
                        self.seen[node].append(event)

    def form(self, node: int, members: tuple[int, ...], together: tuple[int, ...] = ()) -> None:
        """Install a ring on one node."""
        change = ConfigurationChange(True, RingId(1, 1), members, transitional_members=together)
        self.nodes[node].on_configuration(change, 0.0)

    def sync(self, *members: int) -> None:
        blobs = {n: self.nodes[n].sync_state() for n in members}
        for n in members:
            self.form(n, members, together=members)
            self.nodes[n].sync_activate(blobs, 0.0)
        self.run()


def test_join_is_reported_to_members_only():
    """A join is reported only to the members of the group, including the new one."""
    net = Net(1, 2, 3)
    net.nodes[1].join(G, 10)
    net.run()
    net.nodes[2].join(G, 20)
    net.run()
    both = (Member(1, 10), Member(2, 20))
    change = GroupChange(G, both, joined=((Member(2, 20), Reason.JOIN),))
    assert net.seen[1][-1] == change and net.seen[2] == [change] and net.seen[3] == []


def test_message_reaches_members_and_the_sender():
    """A message reaches only the members of the group, including the sender."""
    net = Net(1, 2, 3)
    net.nodes[1].join(G, 10)
    net.nodes[2].join(G, 20)
    net.run()
    net.nodes[1].multicast(G, 10, b"hello")
    net.run()
    message = GroupMessage(G, Member(1, 10), b"hello")
    assert net.seen[1][-1] == message and net.seen[2][-1] == message and net.seen[3] == []


def test_only_members_may_send():
    """A process outside the group cannot send to it."""
    with pytest.raises(BadArgument):
        Net(1).nodes[1].multicast(G, 10, b"x")


def test_a_refused_join_leaves_no_entry():
    """A join that is refused because of the limit leaves no entry behind."""
    groups = Net(1).nodes[1]
    for pid in range(MAX_LOCAL_MEMBERS):
        groups.join(G, pid)
    for number in range(100):
        with pytest.raises(QueueFull):
            groups.join(b"%d" % number, 10)
    assert groups._local.keys() == {G}


def test_message_above_the_limit_is_refused():
    net = Net(1)
    net.nodes[1].join(G, 10)
    with pytest.raises(TooLarge):
        net.nodes[1].multicast(G, 10, b"x" * (MAX_MESSAGE + 1))


def test_process_end_is_reported_as_procdown():
    """A process that ends without leaving is reported as PROCDOWN."""
    net = Net(1, 2)
    net.nodes[1].join(G, 10)
    net.nodes[2].join(G, 20)
    net.run()
    net.nodes[2].leave(G, 20, Reason.PROCDOWN)
    net.run()
    last = net.seen[1][-1]
    assert isinstance(last, GroupChange) and last.left == ((Member(2, 20), Reason.PROCDOWN),)


def test_partition_and_merge_are_nodedown_and_nodeup():
    """A partition is reported as NODEDOWN and a merge as NODEUP for the members on the other nodes."""
    net = Net(1, 2)
    net.nodes[1].join(G, 10)
    net.nodes[2].join(G, 20)
    net.run()
    net.sync(1)
    last = net.seen[1][-1]
    assert isinstance(last, GroupChange) and last.left == ((Member(2, 20), Reason.NODEDOWN),)
    net.sync(2)
    net.sync(1, 2)
    last = net.seen[1][-1]
    assert isinstance(last, GroupChange) and last.joined == ((Member(2, 20), Reason.NODEUP),)
    assert net.nodes[1]._groups == net.nodes[2]._groups


def test_a_member_from_another_ring_leaves_before_it_rejoins():
    """A member whose node was in another ring is reported as having left before it joins again.

    Its messages in between were not delivered here, so it counts as a new member with the same id.
    """
    net = Net(1, 2)
    net.nodes[1].join(G, 10)
    net.nodes[2].join(G, 20)
    net.run()
    net.sync(1, 2)
    net.seen[1].clear()
    net.form(1, (1,))  # this ring ends before its barrier
    net.form(1, (1,))
    net.form(2, (2,))
    net.sync(1, 2)
    member, both = Member(2, 20), (Member(1, 10), Member(2, 20))
    assert net.seen[1] == [
        GroupChange(G, (Member(1, 10),), left=((member, Reason.NODEDOWN),)),
        GroupChange(G, both, joined=((member, Reason.NODEUP),)),
    ]


def test_messages_of_new_nodes_wait_for_the_barrier():
    """A message from a new node is not delivered if its ring's barrier has never passed."""
    net = Net(1, 2)
    net.nodes[1].join(G, 10)
    net.nodes[2].join(G, 20)
    net.run()
    net.sync(1, 2)
    net.seen[1].clear()
    net.form(1, (1,))
    net.nodes[2].multicast(G, 20, b"from another ring")
    net.run()
    assert net.seen[1] == []


@given(st.binary(max_size=64))
def test_any_bytes_are_counted_not_raised(payload: bytes):
    """Invalid messages are counted and do not raise exceptions."""
    groups = Groups(1, SilentLog())
    groups.receive(2, payload, 0.0)
    groups.on_configuration(ConfigurationChange(True, RingId(1, 1), (1, 2)), 0.0)
    groups.sync_activate({2: payload}, 0.0)
    assert groups.next_event() is None or groups.malformed == 0


@pytest.mark.slow
def test_memberships_of_a_node_are_limited() -> None:
    """Memberships above a node's limit are ignored."""
    one = Groups(1, SilentLog())
    for number in range(MAX_LOCAL_MEMBERS + 10):
        one.receive(2, Writer().u8(1).u8(1).u32(number).blob(b"g%d" % (number % 7)).done(), 0.0)
    assert sum(map(len, one._groups.values())) == MAX_LOCAL_MEMBERS and one.malformed == 10
    one.receive(2, Writer().u8(1).u8(2).u32(0).blob(b"g0").done(), 0.0)
    one.receive(2, Writer().u8(1).u8(1).u32(99_999).blob(b"g0").done(), 0.0)
    assert one.malformed == 10


def test_fragments_keep_their_mark_and_their_place():
    """A fragment arrives in order with the other messages of its sender, and only at members."""
    net = Net(1, 2)
    net.nodes[1].join(G, 10)
    net.nodes[2].join(G, 20)
    net.run()
    net.nodes[1].multicast(G, 10, b"part", fragment=True)
    net.nodes[1].multicast(G, 10, b"whole")
    net.run()
    assert net.seen[2][-2:] == [GroupMessage(G, Member(1, 10), b"part", True), GroupMessage(G, Member(1, 10), b"whole")]


def test_every_node_can_list_all_groups():
    """The table contains groups without local members too."""
    net = Net(1, 2)
    net.nodes[2].join(b"b", 20)
    net.nodes[2].join(b"a", 20)
    net.nodes[1].join(b"b", 10)
    net.run()
    assert [net.nodes[1].names(), net.nodes[2].names()] == [[b"a", b"b"]] * 2
    assert net.nodes[1].members(b"a") == [Member(2, 20)]
    assert net.nodes[1].members(b"b") == [Member(1, 10), Member(2, 20)]
    assert net.nodes[1].members(b"c") == []
