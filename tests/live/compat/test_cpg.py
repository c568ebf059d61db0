"""Programs of Debian's libcpg on three hosts with clusterd."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.harness.compat_hosts import compat_hosts, start
from tests.harness.hosts import NamespaceHost

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", "libcpg"),
]
LEAVE, NODEDOWN, NODEUP, PROCDOWN = 2, 3, 4, 5
LARGE = 3_000_000


class Program:
    """A program in a group. events: what it has received."""

    def __init__(self, host: NamespaceHost, group: str) -> None:
        words = sys.executable, "-m", "tests.live.compat.cpg_program", group
        self._process = host.start_command(*words, stdin=subprocess.PIPE)
        self.events: list[dict[str, Any]] = []

    def command(self, line: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(line + "\n")
        self._process.stdin.flush()

    def read_until(self, done: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """Receive events up to and including the first one that satisfies `done`, and return that one."""
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.events.append(json.loads(line))
            if done(self.events[-1]):
                return self.events[-1]
        raise AssertionError(f"the program has ended after {self.events[-3:]}")

    def read_change(self, *members: int) -> dict[str, Any]:
        """Receive events until the group has exactly these members."""
        return self.read_until(lambda event: event.get("members") == [*members])

    def read_ring(self, *nodes: int) -> list[int]:
        """Receive events until the ring has exactly these nodes, and return its id."""
        ring: list[int] = self.read_until(lambda event: event.get("nodes") == [*nodes])["ring"]
        return ring


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    with compat_hosts(tmp_path_factory.mktemp("cpg"), 3) as made:
        yield made


@pytest.fixture
def programs(three: list[NamespaceHost], request: pytest.FixtureRequest) -> list[Program]:
    """One program on each host, in a group of their own."""
    made = [Program(host, request.node.name) for host in three]
    for program in made:
        program.read_change(1, 2, 3)
    return made


@pytest.mark.system
def test_all_programs_receive_the_same_messages(programs: list[Program]) -> None:
    """Messages of three senders have one order. One of them is larger than libcpg's largest message."""
    for program in programs:
        program.command("send 300 64")
    programs[1].command(f"send 1 {LARGE}")
    for program in programs:
        program.command("send 1 7")
    received = []
    for program in programs:
        ends: list[object] = []

        def is_last(event: dict[str, Any], ends: list[object] = ends) -> bool:
            ends += [event] if event.get("message", [0, 0])[1] == 7 else []
            return len(ends) == 3

        program.read_until(is_last)
        received.append([tuple(event["message"]) for event in program.events if "message" in event])
    assert received[0] == received[1] == received[2]
    for node in (1, 2, 3):
        own = [size for sender, size, _ in received[0] if sender == node]
        assert own == [64] * 300 + [LARGE] * (node == 2) + [7]


def test_corosyncs_tool_lists_the_members(three: list[NamespaceHost], programs: list[Program]) -> None:
    """It shows the group with the address of each member's node."""
    shown = three[0].run("corosync-cpgtool").stdout
    _, _, listed = shown.partition("test_corosyncs_tool_lists_the_members")
    assert re.findall(r"\((.*)\)", listed)[:3] == [host.address() for host in three], shown


def test_others_learn_why_a_program_is_gone(programs: list[Program]) -> None:
    """The program that leaves receives its own leave."""
    first, second, third = programs
    second.command("leave")
    assert second.read_change(1, 3)["left"] == first.read_change(1, 3)["left"] == [[2, LEAVE]]
    third.command("exit")
    assert first.read_change(1)["left"] == [[3, PROCDOWN]]


def test_a_split_and_a_merge_are_one_change_each(three: list[NamespaceHost], programs: list[Program]) -> None:
    """The id of each new ring follows the changes of its groups."""
    first, second, third = programs
    three[2].unplug(0)
    split = {"members": [1, 2], "joined": [], "left": [[3, NODEDOWN]]}
    assert first.read_change(1, 2) == second.read_change(1, 2) == split
    assert first.read_ring(1, 2) == second.read_ring(1, 2)
    assert third.read_change(3)["left"] == [[1, NODEDOWN], [2, NODEDOWN]]
    third.read_ring(3)
    three[2].plug_in_again(0)
    merged = first.read_change(1, 2, 3)
    assert merged == second.read_change(1, 2, 3) == {"members": [1, 2, 3], "joined": [[3, NODEUP]], "left": []}
    assert third.read_change(1, 2, 3)["joined"] == [[1, NODEUP], [2, NODEUP]]
    rings = [program.read_ring(1, 2, 3) for program in programs]
    assert rings[0] == rings[1] == rings[2]


def test_programs_on_a_stopped_node_leave_before_the_ring_changes(
    three: list[NamespaceHost], programs: list[Program]
) -> None:
    """Other programs can distinguish this from the failure of a node."""
    three[2].control_service("stop")
    assert programs[0].read_change(1, 2)["left"] == [[3, PROCDOWN]]
    assert programs[0].read_ring(1, 2) == programs[1].read_ring(1, 2)
    three[2].control_service("start")
    programs[0].read_ring(1, 2, 3)


def test_a_dead_host_leaves_its_groups_and_can_return(three: list[NamespaceHost], programs: list[Program]) -> None:
    """Its programs must join again."""
    three[2].power_off()
    assert programs[0].read_change(1, 2)["left"] == [[3, NODEDOWN]]
    start(three[2])
    Program(three[2], "other").read_change(3)
    programs[0].command("send 1 7")
    assert programs[1].read_until(lambda event: "message" in event)["message"][:2] == [1, 7]
    assert not any(3 in event.get("members", ()) for event in programs[1].events[-3:])
