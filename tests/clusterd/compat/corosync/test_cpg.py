"""Programs of libcpg, connected to whole nodes in memory. The expected bytes were recorded from corosync 3.1.7."""

from __future__ import annotations

import asyncio
import struct
from types import SimpleNamespace
from typing import Any, cast

import pytest

from clusterd.compat.corosync import cpg, cpg_messages
from clusterd.compat.corosync.cpg import Cpg, CpgSession
from clusterd.compat.ipc.messages import CsError
from clusterd.control import compat_services as table
from tests.clusterd.compat.fake_client import FakeClient
from tests.clusterd.compat.services import create_services
from tests.clusterd.server.handlers.group_world import World, turns
from transport.core import SilentLog
from transport.groups import GroupChange, GroupMessage, Member, Reason

GROUP = b"testcpg"
GARBAGE = 0x7FFE12345678  # clients send what their stack contains in the padding


def header(ident: int, size: int) -> bytes:
    return struct.pack("<iIiI", ident, GARBAGE >> 32, size, GARBAGE & 0xFFFF)


def named(group: bytes) -> bytes:
    return struct.pack("<II128s", len(group), 0, group)


def join_request(group: bytes, pid: int, flags: int) -> bytes:
    return header(0, 168) + named(group) + struct.pack("<IIII", pid, 0, flags, 0x7FB0)


def multicast_request(payload: bytes) -> bytes:
    return header(2, 40 + len(payload)) + struct.pack("<IIIIII", 0x7FFE, 1, 2, 0, len(payload), 0) + payload


def fragment_request(total: int, part: int, data: bytes) -> bytes:
    rest = struct.pack("<IIIIIIIIII", 0x7FFE, 1, 2, 0, total, 0, len(data), 0, part, 0)
    return header(12, 56 + len(data)) + rest + data


class Program:
    """A program of libcpg. It reads the fields of what it receives as the library does."""

    def __init__(self, service: Cpg, pid: int) -> None:
        self.pid = pid
        self.client = FakeClient(pid)
        self.session: CpgSession = service.connect(self.client)
        self._pending: bytes | None = None

    def request(self, message: bytes) -> int:
        """Send a request and return the error in its response."""
        before = len(self.client.responses)
        assert self.session.receive(message)
        assert len(self.client.responses) == before + 1
        answer = self.client.responses[-1]
        assert struct.unpack_from("<i", answer, 8)[0] == len(answer)
        return int(struct.unpack_from("<i", answer, 16)[0])

    def join(self, group: bytes = GROUP, flags: int = 0) -> int:
        return self.request(join_request(group, self.pid, flags))

    def leave(self) -> int:
        return self.request(header(1, 160) + named(GROUP) + struct.pack("<II", self.pid, 0))

    def multicast(self, payload: bytes) -> bool:
        return self.session.receive(multicast_request(payload))

    def clear(self) -> None:
        self.client.events.clear()

    @property
    def events(self) -> list[Any]:
        """The events that the library would pass to the program's callbacks."""
        return [self._read(event) for event in self.client.events]

    def _read(self, event: bytes) -> Any:
        ident, size = struct.unpack_from("<i4xi", event)
        assert size == len(event)
        numbers = struct.unpack_from("<I4xI4xI4x", event, 160) if ident in (4, 5) else ()
        if ident == 4:
            members, joined, left = numbers
            rows = list(struct.iter_unpack("<I4xI4xI4x", event[184:]))
            assert len(rows) == members + joined + left
            return (
                "change",
                [row[:2] for row in rows[:members]],
                rows[members + left :],
                rows[members : members + left],
            )
        if ident == 5:
            assert numbers[0] == len(event) - 184
            return ("message", *numbers[1:], event[184:])
        if ident == 13:
            node, seq, count = struct.unpack_from("<I4xQI", event, 24)
            return ("ring", node, seq, list(struct.unpack_from(f"<{count}I", event, 44)))
        assert ident == 17
        total, size, node, pid, part = struct.unpack_from("<I4xI4xI4xI4xI4x", event, 160)
        assert size == len(event) - 200
        return ("fragment", total, node, pid, part, event[200:])


class CpgWorld(World):
    """Nodes in memory, each with the service."""

    def __init__(self, nodes: int = 3, settled: bool = True) -> None:
        super().__init__(nodes, settled=False)
        self.cpg: dict[int, Cpg] = {}
        for number, driven in self.driven.items():
            services = create_services(self.memory.hosts[number].node, driven.backend, SilentLog())
            services.create("corosync")
            self.cpg[number] = cast(Cpg, services.services["cpg"])
            driven.observer = services.on_event
        if settled:
            self.memory.run(2.0)

    async def member(self, node: int, pid: int, flags: int = 0) -> Program:
        """Return a program that has joined the group."""
        program = Program(self.cpg[node], pid)
        assert program.join(flags=flags) == CsError.OK
        await self.run()
        return program


@pytest.fixture(autouse=True)
def only_cpg(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(table.SERVICES, "corosync", {"cpg": table.SERVICES["corosync"]["cpg"]})


async def test_requests_and_answers_have_corosyncs_layout() -> None:
    """A join is answered at once, and followed by the change and the ring, if the program asked for it."""
    world = CpgWorld(1)
    program = await world.member(1, 0x5F75, flags=1)
    assert program.client.responses == [struct.pack("<iIiIiI", 0, 0, 24, 0, 1, 0)]
    change, ring = program.client.events
    name = struct.pack("<II128s", 7, 0, GROUP)
    counts = struct.pack("<IIIIII", 1, 0, 1, 0, 0, 0)
    rows = struct.pack("<IIIIII", 1, 0, 0x5F75, 0, 0, 0) + struct.pack("<IIIIII", 1, 0, 0x5F75, 0, 1, 0)
    assert change == struct.pack("<iIiIiI", 4, 0, 232, 0, 1, 0) + name + counts + rows
    seq = world.memory.hosts[1].node.endpoint.srp.ring_id.seq
    assert ring == struct.pack("<iIiIiI", 13, 0, 52, 0, 1, 0) + struct.pack("<IIQIII", 1, 0, seq, 1, 1, 0)


async def test_members_on_all_nodes_receive_the_same_events() -> None:
    """Joins, messages and leaves have one order. The leaving program receives its own leave."""
    world = CpgWorld()
    programs = [await world.member(node, node * 10) for node in (1, 2, 3)]
    for program in programs:
        program.clear()
        for number in range(20):
            assert program.multicast(b"%d/%d" % (program.pid, number))
    await world.run()
    assert programs[0].leave() == CsError.OK
    await world.run()
    first, *others = [program.events for program in programs]
    assert first == others[0] == others[1]
    assert sorted(first[:-1]) == sorted(
        ("message", node, node * 10, b"%d/%d" % (node * 10, number)) for node in (1, 2, 3) for number in range(20)
    )
    assert first[-1] == ("change", [(2, 20), (3, 30)], [], [(1, 10, 2)])


async def test_programs_share_groups_with_clients_of_the_local_socket() -> None:
    """Both see each other as members, and receive each other's messages."""
    world = CpgWorld()
    program = await world.member(1, 10)
    events: list[Any] = []
    world.groups[2].join_group(GROUP, 20, events.append)
    await world.run()
    assert program.events[-1] == ("change", [(1, 10), (2, 20)], [(2, 20, 1)], [])
    program.multicast(b"from libcpg")
    await asyncio.gather(world.senders[2].send_group(GROUP, 20, [b"from a client"], 5.0), world.run())
    assert {event[-1] for event in program.events[-2:]} == {b"from libcpg", b"from a client"}
    assert {data for event in events for _, _, data in event["messages"]} == {b"from libcpg", b"from a client"}


@pytest.mark.parametrize("finalize", [False, True])
async def test_a_program_that_ends_without_leaving_counts_as_dead(finalize: bool) -> None:
    """The others receive the reason `procdown`. The program itself receives nothing more."""
    world = CpgWorld()
    program, witness = await world.member(1, 10), await world.member(2, 20)
    program.clear()
    if finalize:
        assert program.request(header(8, 16)) == CsError.OK
    else:
        program.session.close()
    witness.multicast(b"x")
    await world.run()
    assert ("change", [(2, 20)], [], [(1, 10, 5)]) in witness.events
    assert program.events == []
    program.session.close()
    assert list(world.cpg[1].sessions) == []


async def test_a_connection_can_be_in_one_group_at_a_time() -> None:
    """After leaving, it can join another group at once, and still receives the last events of the first one."""
    world = CpgWorld()
    program = await world.member(1, 10)
    program.clear()
    assert program.join(b"other") == CsError.EXIST
    assert program.leave() == CsError.OK
    assert program.leave() == CsError.NOT_EXIST
    assert program.join(b"other") == CsError.OK
    await world.run()
    assert program.events == [("change", [], [], [(1, 10, 2)]), ("change", [(1, 10)], [(1, 10, 1)], [])]


async def test_joins_are_refused_with_corosyncs_errors() -> None:
    """A process can be in a group only once. A group's name has 1 to 128 bytes."""
    world = CpgWorld(1)
    program = await world.member(1, 10)
    same = Program(world.cpg[1], 10)
    assert same.join() == CsError.EXIST
    assert same.join(b"") == CsError.INVALID_PARAM
    too_long = join_request(bytes(128), 10, 0)
    assert same.request(too_long[:16] + struct.pack("<I", 129) + too_long[20:]) == CsError.NAME_TOO_LONG
    assert program.leave() == same.join() == CsError.OK


async def test_messages_of_a_program_without_a_group_are_dropped() -> None:
    """The library does not wait for an answer, so the program cannot learn about it."""
    world = CpgWorld(1)
    witness = await world.member(1, 10)
    witness.clear()
    program = Program(world.cpg[1], 11)
    assert program.multicast(b"x")
    assert program.join(b"other") == CsError.OK
    assert program.multicast(b"y")
    await world.run()
    assert witness.events == []
    assert program.events[-1] == ("message", 1, 11, b"y")


async def test_a_multicast_waits_for_room_on_the_ring() -> None:
    """The request is received again when the ring has accepted its message, which is sent only once."""
    world = CpgWorld()
    program = await world.member(1, 10)
    program.clear()
    sent = 0
    while program.multicast(b"%d" % sent + bytes(100_000)):
        sent += 1
    await world.run(0.5)
    assert program.client.resumed == 1
    assert program.multicast(b"%d" % sent + bytes(100_000))
    await world.run()
    assert [int(event[-1].rstrip(b"\0")) for event in program.events] == list(range(sent + 1))


async def test_a_closed_connection_is_not_resumed() -> None:
    """Its program cannot receive anything anymore."""
    world = CpgWorld()
    program = await world.member(1, 10)
    while program.multicast(bytes(100_000)):
        pass
    program.session.close()
    await world.run(0.5)
    assert program.client.resumed == 0


async def test_a_waiting_message_ends_with_its_connection() -> None:
    """Otherwise, it would be sent later if the process has joined the group again, through another connection."""
    world = CpgWorld()
    program, witness = await world.member(1, 10), await world.member(1, 11)
    witness.clear()
    sent = 0
    while program.multicast(b"%d" % sent + bytes(100_000)):
        sent += 1
    program.session.close()
    again = await world.member(1, 10)
    assert again.multicast(b"new")
    await world.run()
    messages = [event[-1].rstrip(b"\0") for event in witness.events if event[0] == "message"]
    assert messages == [*(b"%d" % number for number in range(sent)), b"new"]


async def test_a_new_ring_is_reported_after_the_changes_of_its_groups() -> None:
    """All connections receive it, as the library passes it only to programs with a callback. DLM waits for it."""
    world = CpgWorld()
    program, _ = await world.member(1, 10), await world.member(3, 30)
    outside = Program(world.cpg[1], 11)
    program.clear()
    world.memory.kill(3)
    world.memory.run(3.0)
    seq = world.memory.hosts[1].node.endpoint.srp.ring_id.seq
    ring = ("ring", 1, seq, [1, 2])
    assert program.events == [("change", [(1, 10)], [], [(3, 30, 3)]), ring]
    assert outside.events == [ring]


async def test_the_largest_message_of_another_client_arrives_in_parts() -> None:
    """libcpg can read no event of more than 1 MiB. It would fail again and again, so Pacemaker would end."""
    world = CpgWorld(1)
    program = await world.member(1, 10)
    world.groups[1].join_group(GROUP, 20, lambda event: None)
    await world.run()
    program.clear()
    await asyncio.gather(world.senders[1].send_group(GROUP, 20, [b"x" * (1 << 20)], 5.0), world.run())
    assert max(map(len, program.client.events)) <= 1 << 20
    total, size = 1 << 20, 1_047_552
    assert program.events == [
        ("fragment", total, 1, 20, 1, b"x" * size),
        ("fragment", total, 1, 20, 3, b"x" * (total - size)),
    ]


@pytest.mark.slow
async def test_a_large_message_arrives_as_the_same_fragments() -> None:
    """The library cuts messages of more than 1,047,552 bytes, and puts them together again."""
    world = CpgWorld()
    sender, receiver = await world.member(1, 10), await world.member(2, 20)
    receiver.clear()
    parts = [(1, b"a" * 1_047_552), (2, b"b" * 1_047_552), (3, b"c" * 7)]
    total = sum(len(data) for _, data in parts)
    for part, data in parts:
        message = fragment_request(total, part, data)
        if not sender.session.receive(message):
            await world.run(0.5)
            assert sender.client.resumed
            assert sender.session.receive(message)
        assert sender.client.responses[-1] == struct.pack("<iIiIiI", 18, 0, 24, 0, 1, 0)
        await world.run(0.5)
    assert receiver.events == [("fragment", total, 1, 10, part, data) for part, data in parts]


async def test_a_membership_change_interrupts_a_large_message() -> None:
    """The new member lacks the first part, so the sender must start again."""
    world = CpgWorld()
    sender = await world.member(1, 10)
    assert sender.request(fragment_request(3, 1, b"a")) == CsError.OK
    receiver = await world.member(2, 20)
    receiver.clear()
    assert sender.request(fragment_request(3, 2, b"b")) == CsError.INTERRUPT
    assert sender.request(fragment_request(2, 1, b"a")) == CsError.OK
    assert sender.request(fragment_request(2, 3, b"b")) == CsError.OK
    await world.run()
    assert [event[4:] for event in receiver.events] == [(1, b"a"), (3, b"b")]


async def test_a_new_member_receives_no_incomplete_message() -> None:
    """If its join is ordered between the last two parts, the sender is not interrupted."""
    world = CpgWorld()
    program, other = await world.member(1, 10), Member(2, 20)
    program.clear()

    def receive(part: int, data: bytes) -> None:
        payload = cpg_messages.encode_fragment(cpg_messages.Fragment(2, part, data))
        world.groups[1].on_message(GroupMessage(GROUP, other, payload, fragment=True))

    receive(3, b"b")
    assert program.events == []
    receive(1, b"a")
    world.groups[1].on_change(GroupChange(GROUP, (Member(1, 10),), left=((other, Reason.NODEDOWN),)))
    receive(3, b"b")
    assert [event[0] for event in program.events] == ["fragment", "change"]


@pytest.mark.parametrize(
    "requests",
    [
        [(3, 1, b"abcd")],
        [(3, 1, b"a"), (3, 3, b"b")],
        [(1, 1, b"a"), (9, 2, b"b")],
        [(9, 1, b"a"), (9, 300, b"b")],
    ],
)
async def test_fragments_that_do_not_fit_are_refused(requests: list[tuple[int, int, bytes]]) -> None:
    """Receiving libraries would write outside their buffer, or deliver what was in it."""
    world = CpgWorld(1)
    program = await world.member(1, 10)
    *before, last = [program.request(fragment_request(*request)) for request in requests]
    assert before == [CsError.OK] * len(before) and last == CsError.INVALID_PARAM


async def test_programs_can_list_groups_and_members() -> None:
    """The three kinds of iterations, and the list of a group's members."""
    world = CpgWorld(2)
    program = await world.member(1, 10)
    other = Program(world.cpg[2], 20)
    other.join(b"pair\0")
    third = await world.member(2, 21)

    def entries(kind: int, group: bytes = b"?") -> list[tuple[bytes, int, int]]:
        assert program.request(header(5, 160) + named(group) + struct.pack("<II", kind, 0)) == CsError.OK
        handle = program.client.responses[-1][24:32]
        found = []
        while program.request(header(6, 24) + handle) == CsError.OK:
            length, name, node, pid = struct.unpack_from("<I4x128sII", program.client.responses[-1], 24)
            found.append((name[:length], node, pid))
        assert program.client.responses[-1][16] == CsError.NO_SECTIONS
        assert len(program.client.responses[-1]) == 168
        assert program.request(header(7, 24) + handle) == CsError.OK
        assert program.request(header(6, 24) + handle) == CsError.LIBRARY
        return found

    assert entries(1) == [(b"pair\0", 0, 0), (GROUP, 0, 0)]
    assert entries(2, GROUP) == [(GROUP, 1, 10), (GROUP, 2, 21)]
    assert entries(3) == [(b"pair\0", 2, 20), (GROUP, 1, 10), (GROUP, 2, 21)]
    assert program.request(header(3, 152) + named(GROUP)) == CsError.OK
    answer = program.client.responses[-1]
    assert len(answer) == 9248
    assert struct.unpack_from("<I4xI4xI4xI4xI4xI4x", answer, 24) == (2, 1, 10, 0, 2, 21)
    assert program.request(header(4, 16)) == CsError.OK
    assert program.client.responses[-1] == struct.pack("<iIiIiIII", 7, 0, 32, 0, 1, 0, 1, 0)
    assert third.leave() == CsError.OK


async def test_open_iterations_are_limited() -> None:
    """Programs may forget to end them. They end with the connection."""
    world = CpgWorld(1)
    program = Program(world.cpg[1], 10)
    start = header(5, 160) + named(b"") + struct.pack("<II", 3, 0)
    results = [program.request(start) for _ in range(cpg.MAX_ITERATIONS + 1)]
    assert results == [CsError.OK] * cpg.MAX_ITERATIONS + [CsError.NO_RESOURCES]
    assert program.request(start[:-8] + struct.pack("<II", 4, 0)) == CsError.INVALID_PARAM


async def test_zero_copy_is_refused() -> None:
    """libcpg ignores the error of the first request, and reports that of the multicast."""
    world = CpgWorld(1)
    program = Program(world.cpg[1], 10)
    assert program.request(header(9, 152) + struct.pack("<Q128s", 4096, b"/dev/shm/x")) == CsError.NOT_SUPPORTED
    assert program.request(header(11, 24) + bytes(8)) == CsError.NOT_SUPPORTED


async def test_a_group_that_exceeds_the_librarys_limit_disconnects_its_programs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The library would write outside its arrays. A program cannot join a full group."""
    monkeypatch.setattr(cpg, "MAX_MEMBERS", 2)
    world = CpgWorld(1)
    program, _ = await world.member(1, 10), await world.member(1, 11)
    assert Program(world.cpg[1], 12).join() == CsError.NO_RESOURCES
    program.clear()
    world.groups[1].join_group(GROUP, 13, lambda event: None)
    await world.run()
    assert program.client.disconnected == "cpg: a group has 3 members, and libcpg supports at most 2"
    assert program.events == []
    assert program.request(header(3, 152) + named(GROUP)) == CsError.TOO_BIG


async def test_invalid_requests_are_harmless() -> None:
    """An unknown request is refused. A short one cannot be from the library, so the connection ends."""
    world = CpgWorld(1)
    program = await world.member(1, 10)
    assert program.request(header(13, 16)) == CsError.INVALID_PARAM
    assert program.request(header(-1, 16)) == CsError.INVALID_PARAM
    program.clear()
    assert program.multicast(b"x")
    cut = multicast_request(b"long")[:-1]
    assert program.session.receive(cut)
    await world.run()
    assert program.events == [("message", 1, 10, b"x")]
    assert program.client.invalid == [header(13, 16), header(-1, 16), cut]
    for ident, size in cpg_messages.SIZES.items():
        if size > 16:
            program.client.disconnected = ""
            assert program.session.receive(header(ident, size) + bytes(size - 17))
            assert program.client.disconnected


async def test_a_program_on_a_leaving_node_is_told_to_try_again() -> None:
    """The connection ends soon after."""
    world = CpgWorld(1)
    program = await world.member(1, 10)
    world.backends[1].refuse_all()
    assert program.request(fragment_request(2, 1, b"a")) == CsError.TRY_AGAIN
    assert Program(world.cpg[1], 11).join() == CsError.TRY_AGAIN
    await turns()


async def test_programs_that_fence_are_reported_until_they_end() -> None:
    """The token timeout depends on them (clusterd/compat/fencing.py)."""
    world = CpgWorld(1)
    joined: list[bytes] = []
    tracker = SimpleNamespace(on_join=joined.append, on_leave=joined.remove)
    world.cpg[1].fencing = cast(Any, tracker)
    program = Program(world.cpg[1], 10)
    program.join(b"stonith-ng\0")
    assert joined == [b"stonith-ng\0"]
    program.session.close()
    assert joined == []
