"""Simulates programs on mounted trees. They save, replace and read files, append lines, compete for names, and record
the answers.

The programs do not know about nodes. The simulator runs them on the mounts of its hosts (mounts.py), and
tests/clusterd/mount/test_many_programs.py on mounts without a cluster. Their records are judged like the load on real
mounts (tests/mounted/versions.py).
"""

from __future__ import annotations

import errno
import os
from collections import Counter
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

from tests.clusterd.mount.kernel_model import Call, File
from tests.clusterd.mount.vfs import Vfs
from tests.mounted.model import WrongAnswer
from tests.mounted.versions import Found, Lines, Version, Written, line, version_of
from tests.sim.clock import Clock

ROOT = "m"
FILES = ("a", "b", "c")
NAMES = ("x", "y")
SIZES = (0, 10, 3000, 4070, 6000)  # bytes after the first line: less than a page, nearly one, more
LINES_A_LOG = 20
BEFORE = Version(0, 0)
"""The version that is read while a file does not exist."""
LOST = (errno.ETIMEDOUT, errno.ENOTCONN)
"""Errors after which the operation may or may not have taken place."""

Asked = Callable[[Vfs], Call[Any]]
Script = Generator[Asked | float, Any, None]
"""The actions of a program: system calls, each answered with its result or OSError, and pauses in seconds."""


class MountPoint:
    """A mount that may be killed. Its pending calls and any use of its open files then fail with ENOTCONN.

    life: number of the mount, increased by each restart.
    """

    def __init__(self, clock: Clock, mount: Callable[[], Vfs]) -> None:
        self._clock = clock
        self._mount = mount
        self._waiting: dict[int, Callable[[Any], None]] = {}
        self.life = 0
        self.vfs = mount()

    def call(self, life: int, pid: int, request: Asked, done: Callable[[Any], None]) -> None:
        """Start a call of a program that began during `life`. Fails while there is no tree to show."""
        if life != self.life or self.vfs.system.mark is None:
            self._clock.after(0.0, done, OSError(errno.ENOTCONN, "not mounted, or remounted"))
            return
        self._waiting[pid] = done

        def ended(answer: object) -> None:
            if life == self.life:
                del self._waiting[pid]
                self._clock.after(1e-5, done, answer)

        self.vfs.start_call(pid, request(self.vfs), ended)

    def kill(self) -> None:
        """Kill the mount, and mount the tree again at once."""
        self.life += 1
        waiting, self._waiting = self._waiting, {}
        for done in waiting.values():
            self._clock.after(0.0, done, OSError(errno.ENOTCONN, "killed"))
        self.vfs = self._mount()


@dataclass(frozen=True, slots=True)
class NameHeld:
    """A name that a program created exclusively, and certainly held from `start` to `end`."""

    name: str
    worker: int
    start: float
    end: float


class ProgramError(NamedTuple):
    """An impossible answer that a program received."""

    at: float
    node: int
    program: int
    text: str


@dataclass(slots=True)
class ProgramRecords:
    """The answers that all programs received."""

    written: list[Written] = field(default_factory=lambda: [Written(0, name, BEFORE, -1.0, -1.0) for name in FILES])
    found: list[Found] = field(default_factory=list)
    logs: dict[tuple[int, str], Lines] = field(default_factory=dict)
    held: list[NameHeld] = field(default_factory=list)
    trouble: list[ProgramError] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)


class Program:
    """A simulated program.

    number: starting at 1.
    node:   the node of its mount.
    rest:   average seconds between its actions.
    """

    def __init__(
        self,
        number: int,
        node: int,
        place: MountPoint,
        clock: Clock,
        random: Random,
        records: ProgramRecords,
        rest: float,
    ):
        self.number, self.node = number, node
        self._place, self._clock, self._random, self._records, self._rest = place, clock, random, records, rest
        self._versions = self._lines = 0
        self._life = 0
        self.stopped = False
        self.busy = False

    def start(self, at: float) -> None:
        self._clock.at(at, self._next)

    def _next(self) -> None:
        if self.stopped:
            return
        what = (self._read, self._save, self._append, self._hold_name, self._list)
        script = self._random.choices(what, (30, 30, 20, 15, 5))[0]()
        self._life, self.busy = self._place.life, True
        self._continue(script, None)

    def _continue(self, script: Script, answer: object) -> None:
        try:
            step = script.send(answer)
        except StopIteration:
            self.busy = False
            self._clock.after(self._random.expovariate(1 / self._rest), self._next)
        except WrongAnswer as wrong:
            self._stop_with_error(str(wrong))
        else:
            if isinstance(step, float):
                self._clock.after(step, self._continue, script, None)
            else:
                self._place.call(self._life, self.number, step, lambda result: self._continue(script, result))

    def _stop_with_error(self, text: str) -> None:
        """Record the error, and stop the program: one error is enough."""
        self.busy = False
        self._records.trouble.append(ProgramError(self._clock.now, self.node, self.number, text))

    def _classify(self, what: str, result: object, *also: int) -> str:
        """Return `ok`, `refused`, `lost`, or the name of one of the allowed errors. Raises WrongAnswer for any other
        error."""
        answer = "ok"
        if isinstance(result, OSError):
            assert result.errno is not None
            answer = errno.errorcode[result.errno]
            if result.errno == errno.EROFS:
                answer = "refused"
            elif result.errno in LOST:
                answer = "lost"
            elif result.errno not in also:
                raise WrongAnswer(f"{what}: {answer}")
        self._records.counts[f"{what.split()[0]} {answer}"] += 1
        return answer

    # --- actions -------------------------------------------------------------------------------------------------

    def _read(self) -> Script:
        """Read a file, sometimes slowly: an open file keeps its version."""
        name, start = self._random.choice(FILES), self._clock.now
        path = f"{ROOT}/{name}"
        if self._random.random() < 0.7:
            content = yield lambda vfs: vfs.content(self.number, path)
            self._record_read(name, content, start)
            return
        file = yield lambda vfs: vfs.open(self.number, path)
        if not isinstance(file, File):
            self._record_read(name, file, start)
            return
        opened = self._clock.now
        first = yield lambda vfs: vfs.read(file, 0, 2000)
        yield self._random.uniform(0.0, 0.3)
        rest = yield lambda vfs: vfs.read(file, 2000)
        yield lambda vfs: vfs.close(self.number, file)
        if isinstance(first, bytes) and isinstance(rest, bytes):
            version = version_of(first + rest, f"{name} read slowly")
            self._records.found.append(Found(self.node, name, version, start, opened))

    def _record_read(self, name: str, content: object, start: float) -> None:
        if self._classify(f"read {name}", content, errno.ENOENT) in ("refused", "lost"):
            return
        version = version_of(content, name) if isinstance(content, bytes) else BEFORE
        self._records.found.append(Found(self.node, name, version, start, self._clock.now))

    def _save(self) -> Script:
        """Overwrite a file, or rename a new one over it."""
        self._versions += 1
        name, version = self._random.choice(FILES), Version(self.number, self._versions)
        data, path, new = version.content(self._random.choice(SIZES)), f"{ROOT}/{name}", f"{ROOT}/.{self.number}"
        way = self._random.random()
        over, flags = way < 0.5, os.O_TRUNC
        if way > 0.7:  # a draft; programs on other nodes use other names, because their numbers differ
            new, flags = f"{path}.{self._versions}.tmp.{self.number}", os.O_EXCL
        if not over:
            made = yield lambda vfs: vfs.save(self.number, new, data, flags)
            if self._classify("create", made, errno.ENOENT) != "ok":
                yield from self._create_directory(made)
                return
        if way > 0.9:
            yield (way - 0.9) * 3  # the draft may be saved before the rename, or during it
        start = self._clock.now
        if over:
            done = yield lambda vfs: vfs.save(self.number, path, data)
        else:
            done = yield lambda vfs: vfs.rename(new, path)
        also = (errno.ENOENT,) if over else (errno.EIO,) if flags == os.O_EXCL else ()  # EIO: the draft was lost
        answer = self._classify("save" if over else "replace", done, *also)
        if answer in ("ENOENT", "EIO"):
            yield from self._create_directory(done)
            answer = "refused"
        self._records.written.append(Written(self.node, name, version, start, self._clock.now, answer))

    def _create_directory(self, result: object) -> Script:
        """Create the directory that contains all files if it is missing."""
        if isinstance(result, OSError) and result.errno == errno.ENOENT:
            self._classify("prepare", (yield lambda vfs: vfs.mkdir(ROOT)), errno.EEXIST)

    def _append(self) -> Script:
        name = f"log{self._lines // LINES_A_LOG}"
        lines = self._records.logs.setdefault((self.number, name), Lines(self.number, [], set()))
        number, text = self._lines, line(self.number, self._lines)
        self._lines += 1
        done = yield lambda vfs: vfs.save(self.number, f"{ROOT}/{name}", text, os.O_APPEND)
        answer = self._classify("append", done, errno.ENOENT)
        if answer == "ok":
            lines.sure.append(number)
        elif answer == "lost":
            lines.unsure.add(number)
        if self._random.random() < 0.3:
            content = yield lambda vfs: vfs.content(self.number, f"{ROOT}/{name}")
            if self._classify("log", content, errno.ENOENT) in ("ok", "ENOENT"):
                lines.check(content if isinstance(content, bytes) else b"", name)

    def _hold_name(self) -> Script:
        """Create a name exclusively, hold it for a while, and remove it.

        The names change every second, because a name remains if its owner lost the answer.
        """
        name, directory = f"{self._random.choice(NAMES)}{int(self._clock.now)}", self._random.random() < 0.5
        path = f"{ROOT}/{name}"
        if directory:
            made = yield lambda vfs: vfs.mkdir(path)
        else:
            made = yield lambda vfs: vfs.save(self.number, path, b"mine", os.O_EXCL)
        if self._classify("take", made, errno.EEXIST, errno.ENOENT) != "ok":
            return
        start = self._clock.now
        yield self._random.uniform(0.0, 0.1)
        self._records.held.append(NameHeld(name, self.number, start, self._clock.now))
        result = yield lambda vfs: vfs.rmdir(path) if directory else vfs.unlink(path)
        self._classify("give", result)

    def _list(self) -> Script:
        names = yield lambda vfs: vfs.names(ROOT)
        self._classify("list", names, errno.ENOENT)
        if isinstance(names, list) and len(set(names)) != len(names):
            raise WrongAnswer(f"a name is twice in {names}")
