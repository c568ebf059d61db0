"""Controls an agent for corosync (agent.c): sends requests, and receives answers and verdicts."""

from __future__ import annotations

import queue
import subprocess
import threading
from array import array
from dataclasses import dataclass
from pathlib import Path

from bench.place import Trouble
from bench.subjects import Times, Verdict, Verdicts
from tests.harness.processes import DIE_WITH_US


@dataclass(frozen=True, slots=True)
class Answer:
    """A line from the agent that is neither a verdict nor a group."""

    words: list[str]
    arrays: list[array[int]]
    """The arrays that follow the line."""


class Agent:
    """One agent process.

    group:   the nodes in its process group.
    verdict: the last message from libquorum.
    """

    def __init__(self, node: int, command: list[str], directory: Path, log: Path) -> None:
        """Start the agent.

        command:   its command line.
        directory: its working directory, which contains the sockets of all agents.
        log:       the file for its stderr.
        """
        self.node = node
        self.group: set[int] = set()
        self.verdict: Verdict | None = None
        self.verdicts = Verdicts()
        """Receives each verdict. Callers that want to watch the verdicts replace this object."""
        self._answers: queue.SimpleQueue[Answer] = queue.SimpleQueue()
        with log.open("ab") as file:
            self.process = subprocess.Popen(
                [*DIE_WITH_US, *command],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=file,
                cwd=directory,
                start_new_session=True,  # the benchmark handles Ctrl-C
            )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def send_request(self, *words: object) -> None:
        """Send a request. Raises Trouble."""
        assert self.process.stdin is not None
        try:
            self.process.stdin.write((" ".join(map(str, words)) + "\n").encode())
            self.process.stdin.flush()
        except OSError as error:
            raise Trouble(f"corosync's agent at node {self.node} has ended") from error

    def answer(self, timeout: float) -> Answer:
        """Return the answer to the last request. Raises Trouble."""
        try:
            answer = self._answers.get(timeout=timeout)
        except queue.Empty:
            raise Trouble(f"corosync's agent at node {self.node} did not finish within {timeout:g} s") from None
        if answer.words[0] in ("gone", "failed"):
            raise Trouble(f"corosync's agent at node {self.node}: {' '.join(answer.words)}")
        return answer

    def forget(self) -> None:
        """Drop answers that nobody is waiting for, such as the report of a lost connection to a killed daemon."""
        while not self._answers.empty():
            self._answers.get()

    def _read(self) -> None:
        """Read the agent's output until it ends."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            words = line.decode().split()
            if words[0] == "group":
                self.group = set(map(int, words[1:]))
            elif words[0] == "verdict":
                at, quorate, *members = map(int, words[1:])
                self.verdict = Verdict(at, self.node, tuple(sorted(members)), bool(quorate))
                self.verdicts.add(self.node, members, bool(quorate), at)
            else:
                if words[0] == "gone":
                    self.group, self.verdict = set(), None
                self._answers.put(Answer(words, [self._numbers(count) for count in arrays_after(words)]))
        self._answers.put(Answer(["failed", "the agent has ended"], []))

    def _numbers(self, count: int) -> array[int]:
        assert self.process.stdout is not None
        numbers = array("q")
        numbers.frombytes(self.process.stdout.read(count * numbers.itemsize))
        return numbers


def arrays_after(words: list[str]) -> list[int]:
    """Return the length of each array that follows an answer."""
    match words:
        case ["times", sent, got]:
            return [int(sent)] * 3 + [int(got)] * 2
        case ["calls", count]:
            return [int(count)]
        case _:
            return []


def times(arrays: list[array[int]]) -> Times:
    """Convert the arrays, which are in the order in which load.c writes them."""
    sent_seq, due_at, sent_at, got_seq, got_at = arrays
    return Times(sent_seq=sent_seq, due_at=due_at, sent_at=sent_at, got_seq=got_seq, got_at=got_at)
