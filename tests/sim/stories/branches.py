"""Repeats a section of a story once for every step in it, with a different failure each time.

    with s.each_loss(sample=60):
        s.kill(3); s.settled([1, 2])
    s.formed()

The section first runs once to count its steps. Then it runs again, and at each chosen step the process forks: the copy
lets that step fail, leaves the section, and runs the rest of the story with all checks. The original waits for the
copy, records its result and continues. So every branch starts from exactly the same state at no cost, and cannot affect
another one. A copy never returns to its caller: it sends its result through a pipe and exits.
"""

from __future__ import annotations

import json
import os
import resource
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from random import Random
from types import TracebackType
from typing import NoReturn, Self

from clusterd.node.node import Node
from tests.sim.history import Violation
from tests.sim.stories.wire import Message
from transport.ids import NodeId

WAYS = (
    "killed before",
    "killed after",
    "without power before",
    "without power after",
)  # the ways in which a node may die at an input
CPU = 60  # seconds of CPU time after which a branch counts as endless; the slowest takes a hundredth of that
MORE_PAIRS = 20  # factor for the number of pairs if all steps are tried


class LeaveSection(Exception):  # noqa: N818 not an error: a branch leaves the section
    """Raised between two events of a branch, to leave the section."""


@dataclass(frozen=True, slots=True)
class Count:
    """The number of possible and tried failures of a section."""

    what: str
    tried: int
    possible: int

    def __str__(self) -> str:
        return f"{self.tried} of {self.possible} {self.what}"


@dataclass(slots=True)
class BranchResult:
    """The result of a copy.

    broken: time, promise and text of the violation, or None if there is none.
    ways:   possible failures per step, from a copy that only counted them.
    """

    broken: tuple[float, str, str] | None = None
    ways: list[int] = field(default_factory=list)

    def check(self) -> None:
        """Raise the violation that the copy found."""
        if self.broken is not None:
            raise Violation(*self.broken)


class Fork:
    """Creates the copies of a story's process. is_copy: this process is a copy, and exits in `finish`.

    exhaustive, seed: see Story.
    """

    def __init__(self, exhaustive: bool = False, seed: int = 0) -> None:
        self.exhaustive, self.seed = exhaustive, seed
        self.is_copy = False
        self.why = ""  # in a copy: the failure it tests
        self.counts: list[Count] = []
        self._pipe = -1

    def copy(self) -> BranchResult | None:
        """Return None in the copy, and the copy's result in the original, once the copy has exited."""
        reads, writes = os.pipe()
        child = os.fork()
        if not child:
            os.close(reads)
            self.is_copy, self._pipe = True, writes
            resource.setrlimit(resource.RLIMIT_CPU, (CPU, CPU + 1))
            return None
        os.close(writes)
        with open(reads, "rb") as pipe:  # noqa: PTH123  a descriptor
            output = pipe.read()
        _, status = os.waitpid(child, 0)
        if output:
            return BranchResult(**json.loads(output))
        return BranchResult((0.0, "no exception", f"a branch crashed or did not end: status {status}"))

    def finish(self, result: BranchResult) -> NoReturn:
        """Send the result and exit the copy."""
        data = json.dumps(asdict(result)).encode()
        while data:
            data = data[os.write(self._pipe, data) :]
        os._exit(0)

    def finish_story(self, broken: Violation | None) -> NoReturn:
        """Send the result of a completed branch and exit the copy."""
        if broken is None:
            self.finish(BranchResult())
        self.finish(
            BranchResult((broken.at, broken.promise, f"{broken.text} [{self.why or 'while counting the steps'}]"))
        )


class Section:
    """A `with` block whose steps may fail.

    sample: maximum number of branches, spread evenly over all possible failures. An exhaustive story tries all.
    pairs:  number of additional branches in which a later step fails too.
    """

    def __init__(self, fork: Fork, name: str, what: str, sample: int, pairs: int = 0) -> None:
        self._fork = fork
        self._random = Random(f"{name} {what} {fork.seed}")
        self._what = what
        self._sample = sample
        self._pairs = pairs
        self._steps = 0
        self._ways: list[int] = []  # number of possible failures per step
        self._chosen: dict[
            int, list[tuple[int, int]]
        ] = {}  # step -> (failure, steps until the second failure; 0: none)
        self._counting = False
        self._second = 0
        self.left = False  # this copy has had its failure and leaves the section
        self.inside = False
        self.has_crashed = False

    def __enter__(self) -> Self:
        counted = self._fork.copy() if not self._fork.is_copy else BranchResult()
        self.inside = True
        if counted is None:
            self._counting = True
        else:
            counted.check()
            self._choose(counted.ways)
        return self

    def _choose(self, ways: list[int]) -> None:
        """Choose failures evenly over all steps, and pairs of them with a Random of this section."""
        every = [(step, way) for step, count in enumerate(ways) for way in range(count)]
        wanted = len(every) if self._fork.exhaustive else min(self._sample, len(every))
        singles = [every[len(every) * k // wanted] for k in range(wanted)]
        for step, way in singles:
            self._chosen.setdefault(step, []).append((way, 0))
        pairs = (self._pairs * MORE_PAIRS if self._fork.exhaustive else self._pairs) if every else 0
        again = [self._random.choice(every) for _ in range(pairs)]
        for step, way in again:
            self._chosen.setdefault(step, []).append((way, self._random.randint(1, max(1, len(ways) - step))))
        self._fork.counts.append(Count(self._what, len(singles), len(every)))
        if again:
            self._fork.counts.append(Count(f"pairs of {self._what}", len(again), len(every) ** 2 // 2))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        self.inside = False
        if self._counting:
            if isinstance(error, Violation):
                self._fork.finish_story(error)
            if error is None:
                self._fork.finish(BranchResult(ways=self._ways))
        # Between the two crashes of a pair, the block goes on without a node. Promises must hold, its script need not.
        is_off_script = (
            self.has_crashed and self._second > 0 and isinstance(error, Violation) and error.promise == "story"
        )
        return is_off_script or isinstance(error, LeaveSection)

    def step(self, ways: int, text: Callable[[int], str]) -> int | None:
        """Count a step, and return the failure it has in this process, or None if it succeeds."""
        if not self.inside or (self.left and self._second <= 0):
            return None
        number, self._steps = self._steps, self._steps + 1
        if self._counting:
            self._ways.append(ways)
            return None
        if self._fork.is_copy:
            self._second -= 1
            if self._second == 0 and ways:
                self._fork.why += f", and {text(0)}"
                return 0
            return None
        for way, second in self._chosen.get(number, ()):
            result = self._fork.copy()
            if result is None:
                self._fork.why = text(way)
                self._second, self.left = second, True
                return way
            if result.broken is not None and text(way) not in result.broken[2]:
                result.broken = (*result.broken[:2], f"{result.broken[2]} [{text(way)}]")
            result.check()
        return None

    def set_last_step(self, ways: int) -> None:
        """Correct the number of possible failures of the last step."""
        if self._counting and self.inside:
            self._ways[-1] = ways

    def check(self) -> None:
        """Raise LeaveSection between two events, once this copy has had all its failures."""
        if self.left and self.inside and self._second <= 0:
            raise LeaveSection


def lose_each(stretch: Section, at: Callable[[], float]) -> Callable[[Message], bool]:
    """Return a filter for Wire.filters in which each ring message is a step that may be lost."""

    def passes(message: Message) -> bool:
        return stretch.step(1, lambda _: f"lost at {at():.6f} s: {message}") is None

    return passes


class Crashes:
    """Makes a node crash just before or after an input of any process, by SIGKILL or power failure. The node that
    crashes may be the one that receives the input, or another."""

    def __init__(
        self,
        stretch: Section,
        at: Callable[[], float],
        running: Callable[[], list[NodeId]],
        crash: Callable[[NodeId, bool], None],
        soon: Callable[[Callable[[], None]], None],
    ) -> None:
        """Wrap the callbacks.

        running: returns the nodes that may crash.
        crash:   crashes a node now; the flag selects a power failure.
        soon:    runs an action after the current event.
        """
        self._stretch = stretch
        self._at = at
        self._running = running
        self._crash = crash
        self._soon = soon
        self._received = 0

    def count_message(self, message: Message) -> bool:
        """Count a ring message (for Wire.filters). Datagrams that lead to no ring message are not steps."""
        self._received += 1
        return True

    def intercept(self, node: NodeId, running: Node) -> None:
        """Count the inputs of a process from now on."""
        for name in ("receive", "on_disk_answers", "on_file_written"):
            self._wrap(node, running, name)

    def _wrap(self, node: NodeId, running: Node, name: str) -> None:
        original = getattr(running, name)

        def tapped(*arguments: object) -> None:
            nodes = self._running()

            def text(way: int) -> str:
                return f"node {nodes[way // 4]} died at {self._at():.6f} s, {WAYS[way % 4]} {name} at node {node}"

            way = self._stretch.step(4 * len(nodes), text)
            if way is None:
                before = self._received
                original(*arguments)
                if name == "receive" and self._received == before:
                    self._stretch.set_last_step(0)
                return
            self._stretch.has_crashed = True
            victim, power, after = nodes[way // 4], way % 4 >= 2, bool(way % 2)
            if not after:
                self._crash(victim, power)
            if after or victim != node:
                original(*arguments)
            if after:
                self._soon(lambda: self._crash(victim, power))

        setattr(running, name, tapped)
