"""Agreed changes are recorded until their outcome is known (clusterd/records/prepared.py)."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.reconfig.agreement import Agreement, ApplyChange, ChangeConcluded, ChangeKind
from clusterd.records.prepared import MAX_HELD, PreparedChange, PreparedChanges, decode
from tests.clusterd.memory import seeded_entropy
from tests.transport.security.world import ListLog
from transport.errors import Refused, WireError
from transport.events import Persist
from transport.ids import RingId
from transport.service import Multicast


def text(version: int, nodes: Iterable[int], extra: str = "") -> bytes:
    """Return a configuration that `describe` can read."""
    return f"{version}/{','.join(map(str, nodes))}/{extra}".encode()


def describe(body: bytes) -> tuple[int, frozenset[int]]:
    version, nodes, _ = body.decode().split("/")
    return int(version), frozenset(map(int, nodes.split(",")))


@dataclass
class Machine:
    """A disk and the process that uses it.

    late: files are written only when `write_files` is called.
    """

    me: int
    promises: bytes | None = None
    config: bytes = text(1, (1, 2, 3))
    objections: list[str] = field(default_factory=list)
    late: bool = False
    log: ListLog = field(default_factory=ListLog)
    requested: list[Persist] = field(default_factory=list)
    done: list[ChangeConcluded] = field(default_factory=list)

    def start(self) -> Machine:
        held = PreparedChanges() if self.promises is None else decode(self.promises)
        judge: Callable[..., list[str]] = lambda _kind, _body, _late: self.objections  # noqa: E731
        self.core = Agreement(
            self.me, lambda n: f"n{n}", judge, describe, held, seeded_entropy(f"{self.me} {self.promises!r}"), self.log
        )
        self.core.version, self.core.text = describe(self.config)[0], self.config
        self.requested.clear()
        return self

    def write_files(self) -> None:
        for file in self.requested:
            self.promises = file.value
            self.core.on_saved(file.receipt)
        self.requested.clear()

    def handle_events(self) -> list[bytes]:
        """Handle the events of the core. Return the messages that it multicasts."""
        messages = []
        while (event := self.core.next_event()) is not None:
            match event:
                case Multicast():
                    messages.append(event.payload)
                case Persist():
                    self.requested.append(event)
                    if not self.late:
                        self.write_files()
                case ApplyChange(kind=ChangeKind.CONFIG) if self.me in describe(event.body)[1]:
                    self.core.version, self.core.text = describe(event.body)[0], event.body
                    self.config = event.body  # on disk; a test can restore the old one
                case ChangeConcluded():
                    self.done.append(event)
        return messages


class World:
    """Machines in rings that deliver all messages in the same order."""

    def __init__(self, *nodes: int) -> None:
        self.machines = {n: Machine(n, config=text(1, nodes)).start() for n in nodes}
        self.seq = 0

    def __getitem__(self, node: int) -> Machine:
        return self.machines[node]

    def form_ring(self, *members: int, quorate: bool = True) -> None:
        """Let these members form a ring and pass its barrier."""
        self.seq += 1
        self.members = members
        for n in members:
            self[n].core.on_configuration(members, RingId(self.seq, members[0]))
        blobs = {n: self[n].core.sync_state() for n in members}
        for n in members:
            self[n].core.on_verdict(quorate)
            self[n].core.sync_activate(blobs)
        self.run()

    def run(self, ends: Callable[[int, int], bool] = lambda node, count: False) -> None:
        """Deliver all messages.

        ends: given a node and the number of messages it has received, returns True if it receives no more.
        """
        counts = dict.fromkeys(self.members, 0)
        order: list[tuple[int, bytes]] = []
        while True:
            for n in self.members:
                order += [(n, payload) for payload in self[n].handle_events()]
            if not order:
                return
            sender, payload = order.pop(0)
            for n in self.members:
                if not ends(n, counts[n]):
                    counts[n] += 1
                    self[n].core.receive(sender, payload, 0.0)

    def restart(self, node: int) -> None:
        self[node].start()

    def interrupt_change(self, change: bytes, knows: tuple[int, ...] = (3,), at: int = 1) -> None:
        """Propose a change to which all members agree.

        knows: the nodes that receive the last vote.
        at:    the initiator.
        """
        self[at].core.propose(ChangeKind.CONFIG, change)
        self.run(ends=lambda node, count: node not in knows and count == len(self.members))

    def versions(self) -> dict[int, int]:
        return {n: machine.core.version for n, machine in self.machines.items()}


def test_a_vote_is_on_disk_before_it_is_sent() -> None:
    """A member sends its vote only after the change is on its disk, so that a power failure cannot erase it."""
    world = World(1, 2)
    world.form_ring(1, 2)
    world[2].late = True
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2)))
    world.run()
    assert world.versions() == {1: 1, 2: 1}
    world[2].write_files()
    world.run()
    assert world.versions() == {1: 2, 2: 2}


def test_a_node_votes_for_its_removal_without_writing() -> None:
    """A node votes for its own removal without writing to its disk, which may be the reason for the removal."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world[3].late = True
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2)))
    world.run()
    assert world.versions() == {1: 2, 2: 2, 3: 1} and world[3].requested == []


@pytest.mark.parametrize("restarted", [(), (1, 2)])
def test_a_change_that_one_member_has_applied_is_adopted_by_all(restarted: tuple[int, ...]) -> None:
    """Members that missed the last vote adopt the change when they meet the node that has applied it."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3)))
    assert world.versions() == {1: 1, 2: 1, 3: 2}
    for n in restarted:
        world.restart(n)
    world.form_ring(3, quorate=False)
    world.form_ring(1, 2)
    assert world.versions() == {1: 1, 2: 1, 3: 2}
    world.form_ring(1, 2, 3)
    assert world.versions() == {1: 2, 2: 2, 3: 2}


def test_a_change_survives_a_power_failure_before_any_file_is_written() -> None:
    """A change that was reported as successful is completed after a power failure, even if the new text is on none of
    the disks."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3)))
    world.run()
    assert [end.reasons for end in world[1].done] == [()]
    for n in (1, 2, 3):
        world[n].config = text(1, (1, 2, 3))
        world.restart(n)
    world.form_ring(1, 2)
    assert world.versions() == {1: 1, 2: 1, 3: 1}
    world.form_ring(1, 2, 3)
    assert world.versions() == {1: 2, 2: 2, 3: 2}


def test_one_member_completes_an_interrupted_change() -> None:
    """Only the lowest member proposes an interrupted change again, since several proposals would block each other."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3)), knows=())
    world.form_ring(1, 2, 3)
    assert [len(world[n].done) for n in (1, 2, 3)] == [2, 0, 0]


def test_a_change_is_completed_although_a_node_has_an_older_text() -> None:
    """An interrupted change is completed even if a member first has to get the active text at the same barrier."""
    world = World(1, 2, 3)
    world.form_ring(1, 2)
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3)))
    world.run()
    world.interrupt_change(text(3, (1, 2, 3)), knows=())
    world.form_ring(1, 2, 3)
    assert world.versions() == {1: 3, 2: 3, 3: 3}


def test_an_interrupted_change_is_completed_once_there_is_quorum() -> None:
    """An interrupted change stays pending while the members have no quorum."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3)), knows=())
    world.form_ring(1, 2, 3, quorate=False)
    assert world.versions() == {1: 1, 2: 1, 3: 1}
    for n in (1, 2, 3):
        world[n].core.on_verdict(True)
    world.run()
    assert world.versions() == {1: 2, 2: 2, 3: 2}


def test_a_key_rotation_only_delays_an_interrupted_change() -> None:
    """An interrupted change that is refused because of a key rotation is proposed again after the rotation."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3)), knows=())
    world.form_ring(1, 2, 3, quorate=False)
    world[1].core.propose(ChangeKind.KEY, b"a key")
    for n in (1, 2, 3):
        world[n].core.on_verdict(True)
    world.run()
    assert world.versions() == {1: 2, 2: 2, 3: 2}
    assert [one.reasons for one in world[1].done].count(()) == 2  # the rotation and the interrupted change


def test_the_version_of_a_change_in_doubt_cannot_be_reused() -> None:
    """Another text with the same version is refused while a change may be active on an absent node."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3), "first"))
    world.restart(1)
    world.form_ring(1, 2)
    with pytest.raises(Refused, match=r"version 2 was agreed and may be active on n3: raise config_version to 3"):
        world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3), "second"))
    world[1].core.propose(ChangeKind.CONFIG, text(3, (1, 2, 3), "second"))
    world.run()
    world.form_ring(1, 2, 3)
    assert world.versions() == {1: 3, 2: 3, 3: 3}


def test_a_change_in_doubt_can_be_repeated() -> None:
    """An administrator can repeat a change whose outcome is unknown."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3)), knows=())
    world.form_ring(1, 2)
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3)))
    world.run()
    assert world.versions() == {1: 2, 2: 2, 3: 1}


def test_a_member_that_did_not_agree_ends_the_doubt() -> None:
    """If a member did not agree to an interrupted change, all others drop it, and its version can be used again."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world[3].late = True
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3), "first"))
    world.run()
    world.restart(3)
    world.form_ring(1, 2, 3)
    world[3].late = False
    world[2].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3), "second"))
    world.run()
    assert {machine.core.text for machine in world.machines.values()} == {text(2, (1, 2, 3), "second")}


def test_an_unsent_vote_does_not_count() -> None:
    """No change is in doubt if one member's vote was not sent before the ring ended."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world[3].late = True
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3)))
    world.run()
    world.form_ring(1, 2, 3)
    world[3].write_files()
    assert all(decode(machine.promises or b"").in_doubt(1) == [] for machine in world.machines.values())


def test_a_replaced_disk_does_not_end_the_doubt() -> None:
    """A change stays in doubt if a member has lost the record of its vote with its disk."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3)))
    world[2].promises = None
    world.restart(2)
    world.form_ring(1, 2)
    with pytest.raises(Refused, match="may be active on n3"):
        world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3), "second"))


@pytest.mark.parametrize("emptied", [1, 3])
def test_a_replaced_disk_does_not_prevent_the_completion(emptied: int) -> None:
    """An interrupted change is completed although one node has lost the record of its vote."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3)), knows=(emptied,))
    world[emptied].promises, world[emptied].config = None, text(1, (1, 2, 3))
    world.restart(emptied)
    world.form_ring(1, 2, 3)
    assert world.versions() == {1: 2, 2: 2, 3: 2}


def test_a_refused_change_that_is_active_nowhere_is_dropped() -> None:
    """A change that a returning node refuses is dropped if no other node can have applied it."""
    world = World(1, 2, 3)
    world.form_ring(1, 2)
    world.interrupt_change(text(2, (1, 2, 3), "first"), knows=())
    world[3].objections = ["not my address"]
    world.form_ring(1, 2, 3)
    assert world.versions() == {1: 1, 2: 1, 3: 1}
    world[3].objections = []
    world[2].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3), "second"))
    world.run()
    assert {machine.core.text for machine in world.machines.values()} == {text(2, (1, 2, 3), "second")}


def test_a_refused_change_that_may_be_active_stays_in_doubt() -> None:
    """An interrupted change that a returning node refuses stays in doubt while an absent node may have applied it."""
    world = World(1, 2, 3, 4)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 2, 3, 4), "first"), knows=(2,))
    world[4].objections = ["not my address"]
    world.form_ring(1, 3, 4)
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3, 4), "first"))
    world.run()
    world[4].objections = []
    with pytest.raises(Refused, match="may be active on n2"):
        world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3, 4), "second"))


def test_a_change_that_the_other_half_missed_is_proposed_to_it() -> None:
    """A change stays active after a split in which first one half had quorum, made the change, and then the other."""
    world = World(1, 2)
    world.form_ring(2)
    world[2].core.propose(ChangeKind.CONFIG, text(2, (1, 2)))
    world.run()
    world.form_ring(2, quorate=False)
    world.form_ring(1)
    assert world.versions() == {1: 1, 2: 2}
    world.form_ring(1, 2)
    world[2].core.propose_active()
    world.run()
    assert world.versions() == {1: 2, 2: 2}


def test_a_refused_change_is_not_in_doubt() -> None:
    """No member keeps a record of a change that was refused."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world[3].objections = ["no"]
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3), "first"))
    world.run()
    assert all(decode(machine.promises or b"").in_doubt(1) == [] for machine in world.machines.values())


def test_a_late_vote_does_not_replace_a_newer_configuration() -> None:
    """The last vote for version 2 has no effect on a node that has already received version 3 from outside its ring."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world[1].core.propose(ChangeKind.CONFIG, text(2, (1, 2, 3)))
    world.run(ends=lambda node, count: node == 2 and count == 3)
    world[2].core.on_verdict(False)
    world[2].core.version, world[2].core.text = 3, text(3, (1, 2, 3))
    (change,) = [end.change_id for end in world[1].done]
    for sender in (1, 2, 3):
        world[2].core._on_vote(sender, change, [])
    world[2].handle_events()
    assert world[2].core.version == 3


def test_a_quorate_node_accepts_only_an_agreed_text_from_outside() -> None:
    """A node with quorum accepts a text from outside its ring only if it has agreed to exactly that text."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(2, (1, 3)))
    world.form_ring(1, 2)
    assert world[1].core.least_accepted() == 2 and world[2].core.least_accepted() is None
    world[1].core.on_text_received(3, 2, text(2, (1, 3), "another"))
    world.run()
    assert world.versions() == {1: 1, 2: 1, 3: 2}
    world[1].core.on_text_received(3, 2, text(2, (1, 3)))
    world.run()
    assert world.versions() == {1: 2, 2: 1, 3: 2}


def test_a_text_older_than_an_agreed_one_is_refused() -> None:
    """A node does not accept a text from outside its ring if it has agreed to a newer one."""
    world = World(1, 2, 3)
    world.form_ring(1, 2, 3)
    world.interrupt_change(text(3, (1, 2, 3)), knows=())
    world[1].core.on_configuration((1,), RingId(9, 1))
    world[1].core.on_verdict(False)
    assert world[1].core.least_accepted() == 3
    world[1].core.on_text_received(3, 2, text(2, (1, 2, 3)))
    world[1].handle_events()
    assert world[1].core.version == 1
    assert any("a newer one was agreed" in line for line in world[1].log.lines)


def test_the_active_change_stays_recorded() -> None:
    """The active change stays recorded when the next one is added, because its file may not have been written yet."""
    world = World(1, 2)
    world.form_ring(1, 2)
    for version in (2, 3, 4):
        world[1].core.propose(ChangeKind.CONFIG, text(version, (1, 2)))
        world.run()
    assert [change.version for change in decode(world[1].promises or b"").in_doubt(0)] == [3, 4]


def test_the_number_of_changes_in_doubt_is_limited() -> None:
    """Further changes are refused while MAX_HELD changes are in doubt."""
    held = [PreparedChange(bytes([n]) * 16, 2 + n, 1, (1, 2), text(2 + n, (1, 2))) for n in range(MAX_HELD)]
    world = World(1, 2)
    world[1].promises = PreparedChanges(1, held).encode()
    world.restart(1)
    world.form_ring(1)
    with pytest.raises(Refused, match="start the absent nodes"):
        world[1].core.propose(ChangeKind.CONFIG, text(9, (1, 2)))


def test_a_member_with_an_unreadable_report_is_not_a_holder() -> None:
    """Nothing is known about its records, so it is not listed among the holders of a change."""
    world = World(1, 2, 3)
    world.seq = 1
    world.members = (1, 2, 3)
    for n in (1, 2, 3):
        world[n].core.on_configuration((1, 2, 3), RingId(1, 1))
    blobs = {n: world[n].core.sync_state() for n in (1, 2, 3)}
    blobs[2] = blobs[2][:-1]
    for n in (1, 2, 3):
        world[n].core.on_verdict(True)
        world[n].core.sync_activate(blobs)
    world.run()
    world.interrupt_change(text(2, (1, 2, 3)))
    (change,) = decode(world[1].promises or b"").in_doubt(1)
    assert change.holders == (1, 3)


promises = st.builds(
    PreparedChange,
    st.binary(min_size=16, max_size=16),
    st.integers(0, 2**64 - 1),
    st.integers(0, 2**64 - 1),
    st.lists(st.integers(0, 2**16 - 1), max_size=5).map(tuple),
    st.binary(max_size=50),
)


@given(st.binary(max_size=200))
def test_a_damaged_file_raises_wire_error(data: bytes) -> None:
    """A damaged file raises only WireError."""
    with contextlib.suppress(WireError):
        decode(b"\x01" + data)


@pytest.mark.slow
@given(st.integers(0, 2**64 - 1), st.lists(promises, max_size=4))
def test_an_encoded_file_can_be_decoded(since: int, held: list[PreparedChange]) -> None:
    """A decoded file has the content that was encoded, and truncated data is refused."""
    data = PreparedChanges(since, held).encode()
    again = decode(data)
    assert (again.since, again.in_doubt(-1)) == (since, held)
    with pytest.raises(WireError):
        decode(data[:-1])
