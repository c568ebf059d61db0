"""Tests that nodes change their cluster stack in step, wherever their commands are killed."""

from __future__ import annotations

import hmac
import json
import random
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from clusterd.admin.importing.changeover import Changeover
from clusterd.admin.importing.lockstep import NO_KEY, RUN, Lockstep, Stack, Stage
from transport.ids import NodeId

NODES = (1, 2, 3)
SECRET = bytes(128)


@dataclass
class Host:
    """The lasting state of a host: running programs, and the record of its last change."""

    stack: Stack | None = "corosync"
    target: Stack = "corosync"
    cleared: bool = True
    managed: bool = True


class FakeChangeover(Changeover):
    """Changes a Host. hosts: all hosts, to find out who is a member of the new cluster."""

    def __init__(self, lockstep: Lockstep, hosts: dict[NodeId, Host]) -> None:
        super().__init__(lockstep)
        self.target = lockstep.target  # type: ignore[misc]
        self.host, self.hosts = hosts[lockstep.me], hosts

    def is_cleared(self) -> bool:
        return self.host.target == self.target and self.host.cleared

    def check(self) -> None: ...

    def describe(self) -> None: ...

    def compare(self) -> None: ...

    def begin(self) -> None:
        self.host.target, self.host.cleared = self.target, False

    def release_resources(self) -> None: ...

    def stop_managers(self) -> None:
        self.host.managed = False

    def stop_stacks(self) -> None:
        self.host.stack = None

    def prepare(self) -> None: ...

    def clear(self) -> None:
        self.host.cleared = True

    def start_stack(self) -> None:
        self.host.stack = self.target

    def find_missing(self, quorate: bool) -> list[NodeId]:
        missing = [node for node, host in self.hosts.items() if host.stack != self.target]
        return missing if not quorate or len(missing) > len(self.hosts) // 2 else []

    def start_managers(self) -> None:
        self.host.managed = True

    def resume_management(self) -> bool:
        return all(host.managed for host in self.hosts.values())

    def finish(self) -> None: ...


@dataclass
class Site:
    """Hosts whose commands run in random order, over a network that loses, delays and repeats messages."""

    rng: random.Random
    hosts: dict[NodeId, Host] = field(default_factory=lambda: {node: Host() for node in NODES})
    commands: dict[NodeId, tuple[Lockstep, Iterator[list[NodeId]]]] = field(default_factory=dict)
    messages: list[tuple[NodeId, bytes]] = field(default_factory=list)

    def start(self, node: NodeId, target: Stack) -> None:
        """Run the command on a node, and kill the one that runs there."""
        others = [other for other in NODES if other != node]
        made = Lockstep(node, others, SECRET, target, f"{self.rng.getrandbits(4 * RUN):0{RUN}x}")
        self.commands[node] = made, self._steps(FakeChangeover(made, self.hosts))
        for other in others:  # the command listens for a while before its first step
            if other in self.commands:
                exchange(made, self.commands[other][0])

    def _steps(self, changeover: FakeChangeover) -> Iterator[list[NodeId]]:
        """Run the command with a pause after each step, at which it can be killed."""
        for name in ("begin", "stop_managers", "stop_stacks", "clear", "start_stack", "start_managers"):
            setattr(changeover, name, self._checked(getattr(changeover, name)))
        yield from changeover.run()

    def _checked(self, step):  # type: ignore[no-untyped-def]
        def run() -> None:
            step()
            running = {host.stack for host in self.hosts.values()} - {None}
            assert len(running) < 2, "two cluster stacks run at the same time"

        return run

    def step(self) -> None:
        """Let one node continue, or deliver a message."""
        if self.messages and self.rng.random() < 0.7:
            at = self.rng.randrange(len(self.messages))
            receiver, message = self.messages[at]
            if self.rng.random() < 0.8:  # otherwise it arrives once more
                del self.messages[at]
            if receiver in self.commands and self.rng.random() < 0.9:
                self.commands[receiver][0].receive(message)
        elif self.commands:
            node = self.rng.choice(sorted(self.commands))
            lockstep, steps = self.commands[node]
            if next(steps, None) is None:
                del self.commands[node]
            self.messages += [(other, lockstep.encode(other)) for other in NODES if other != node]
            del self.messages[:-50]

    def settle(self, target: Stack) -> None:
        """Run the command on all nodes until it is complete everywhere.

        If it has ended on a node for which another one waits, run it there again, as its message says.
        """
        for node in NODES:
            self.start(node, target)
        for _ in range(20_000):
            if not self.commands:
                return
            self.step()
            for lockstep, _ in [*self.commands.values()]:
                for node in lockstep.behind(lockstep.stage):
                    if node not in self.commands:
                        self.start(node, target)
        raise AssertionError(f"the nodes wait for each other: {self.hosts}")


@pytest.mark.parametrize("seed", range(60))
def test_two_stacks_never_run_at_the_same_time(seed: int) -> None:
    """Commands are killed at random points and started again in either direction. At the end, all nodes agree."""
    site = Site(random.Random(seed))
    for _ in range(40):
        site.start(site.rng.choice(NODES), site.rng.choice(("clusterd", "clusterd", "corosync")))
        for _ in range(site.rng.randrange(120)):
            site.step()
    for target in ("clusterd", "corosync"):
        site.settle(target)
        assert {host.stack for host in site.hosts.values()} == {target}


def lockstep(node: NodeId, target: Stack = "clusterd", secret: bytes = SECRET, run: str = "") -> Lockstep:
    return Lockstep(node, [other for other in (1, 2) if other != node], secret, target, run or f"{node}" * RUN)


def exchange(one: Lockstep, other: Lockstep) -> None:
    """Send a report in each direction, twice: the first one of each side cannot quote the other run yet."""
    for _ in range(2):
        one.receive(other.encode(one.me))
        other.receive(one.encode(other.me))


def test_a_node_is_behind_until_it_reports_the_stage() -> None:
    one, other = lockstep(1), lockstep(2)
    exchange(one, other)
    assert one.behind(Stage.READY) == [2]
    other.stage = Stage.READY
    exchange(one, other)
    assert one.behind(Stage.READY) == []


def test_a_report_for_the_other_direction_does_not_count() -> None:
    one, other = lockstep(1), lockstep(2, target="corosync")
    other.stage = Stage.STOPPED
    exchange(one, other)
    assert (one.behind(Stage.READY), one.opposed()) == ([2], [2])


def test_recorded_reports_of_an_earlier_attempt_are_void() -> None:
    """Only the node itself can quote the random number of this run."""
    earlier, other = lockstep(1, run="a" * RUN), lockstep(2)
    other.stage = Stage.STOPPED
    exchange(earlier, other)
    recorded = other.encode(1)
    one = lockstep(1, run="b" * RUN)
    one.receive(recorded)
    assert one.behind(Stage.READY) == [2]


@pytest.mark.parametrize("data", [b"", b"x" * 100, bytes(5000)])
def test_messages_without_a_valid_signature_are_ignored(data: bytes) -> None:
    one, stranger = lockstep(1), lockstep(2, secret=bytes(127) + b"1")
    stranger.stage = Stage.STOPPED
    exchange(one, stranger)
    one.receive(data)
    assert one.reports == {}


@pytest.mark.parametrize("change", [{"stage": 9}, {"from": []}, {"facts": 1}, {"facts": {"host": 1}}, {"run": 1}])
def test_a_dry_run_without_a_key_ignores_invalid_reports(change: dict[str, object]) -> None:
    """Anyone can sign them."""
    node = Lockstep(1, [2], NO_KEY, "clusterd", "a")
    fields = {"from": 2, "to": 1, "run": "b", "quoted": "a", "number": 1, "target": "clusterd", "stage": 0, "facts": {}}
    for sent in (fields | change, fields):
        text = json.dumps(sent).encode()
        node.receive(hmac.digest(node._key, text, "sha256") + text)
        assert bool(node.reports) == (sent == fields)
