"""Simulates clients that use all other kinds of operations: partial writes, times, renames, removals, uploads and
transactions.

They work in a directory of their own, separate from the register keys, and have their own Random. Their results are
checked by operation id, by digests at equal revisions, and at the end by replaying the log
(tests/sim/checkers/replay.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from cfs.limits import Limits
from cfs.tree.operations import ID_BYTES, Flag, Kind, Operation
from tests.sim.clock import Clock
from tests.sim.plan import Plan
from tests.sim.workload import Server, Workload
from transport.ids import NodeId

RATE = 4.0  # starts of such operations per second
ROOT = "t"
FILES, DIRECTORIES = 5, 3
FILE_BYTES = 8000  # at least the size of register values, so that limits set here never refuse those
LIMITED_NODES = 32  # larger clusters keep the default limits, because their corosync.conf may exceed FILE_BYTES
KINDS = {
    "parents": 3,
    "make": 4,
    "part": 5,
    "time": 3,
    "file-move": 3,
    "directory-move": 2,
    "unlink": 1,
    "rmdir": 2,
    "rmtree": 2,
    "upload": 4,
    "limits": 1,
    "append": 2,
    "together": 3,
}
TOGETHER = (
    "parents",
    "make",
    "part",
    "time",
    "file-move",
    "unlink",
    "rmtree",
)  # operations that a transaction may contain
TRIED_FLAGS = {  # one of these is chosen; refused operations are of interest too
    "part": (Flag.NONE, Flag.NONE, Flag.TRUNCATE),
    "file-move": (Flag.NONE, Flag.NO_REPLACE),
    "directory-move": (Flag.NONE, Flag.NO_REPLACE),
    "unlink": (Flag.NONE, Flag.ONLY_FILE, Flag.ONLY_DIRECTORY),
    "rmdir": (Flag.NONE, Flag.ONLY_FILE, Flag.ONLY_DIRECTORY),
    "rmtree": (Flag.RECURSIVE,),
}


class TreeLoad:
    """Starts operations until `stop`. `workload` sends them, retries them, and keeps the history."""

    def __init__(
        self, plan: Plan, clock: Clock, random: Random, servers: Mapping[NodeId, Server], workload: Workload
    ) -> None:
        self._plan = plan
        self._clock = clock
        self._random = random
        self._servers = servers
        self._workload = workload
        self.stopped = False

    def start(self, at: float) -> None:
        self._clock.at(at, self._next)

    def stop(self) -> None:
        self.stopped = True

    def _next(self) -> None:
        if self.stopped:
            return
        node = self._random.choice(self._plan.nodes)
        kind = self._random.choices(list(KINDS), list(KINDS.values()))[0]
        if kind == "limits" and len(self._plan.nodes) > LIMITED_NODES:
            kind = "make"
        for name, operation in draw(self._random, kind):
            if self._servers[node].can_connect():
                self._workload.send(name, operation, node)
        self._clock.after(self._random.expovariate(RATE * self._plan.pace), self._next)


def draw(random: Random, kind: str) -> list[tuple[str, Operation]]:
    """Return the operations to send to a node at the same moment, in order, each with the name of its call. Usually
    there is only one."""
    made = Operation(random.randbytes(ID_BYTES), Kind.PUT, flags=random.choice(TRIED_FLAGS.get(kind, (Flag.NONE,))))
    file, other = (f"{ROOT}/f{number}" for number in random.sample(range(FILES), 2))
    directory = f"{ROOT}/d{random.randrange(DIRECTORIES)}"
    inner = f"{directory}/e{random.randrange(2)}"
    match kind:
        case "parents":
            made.kind, made.path, made.flags = Kind.MKDIR, inner, Flag.PARENTS
            return [("parents", made)]
        case "make":
            made.path, made.data = random.choice((file, f"{inner}/f")), random.randbytes(random.choice((0, 10, 2000)))
            return [("make", made)]
        case "part":
            made.kind, made.path, made.offset = Kind.WRITE, file, random.choice((0, 5, 1000, FILE_BYTES))
            made.data = random.randbytes(random.choice((0, 1, 500)))
            return [("part", made)]
        case "append":
            made.kind, made.path, made.flags = Kind.WRITE, file, Flag.APPEND
            made.data = random.randbytes(50)
            return [("append", made)]
        case "together":
            parts = [part for kind in random.choices(TOGETHER, k=3) for _, part in draw(random, kind)]
            made.kind, made.parts, made.conditions = (
                Kind.TRANSACTION,
                tuple(parts),
                ((other, 0),)[: random.randrange(2)],
            )
            return [("together", made)]
        case "time":
            made.kind, made.path = Kind.SET_TIME, file
            return [("time", made)]
        case "file-move":
            made.kind, made.path, made.to = Kind.RENAME, file, other
            return [("move", made)]
        case "directory-move":
            made.kind, made.path, made.to = Kind.RENAME, inner, f"{ROOT}/d{random.randrange(DIRECTORIES)}/moved"
            return [("move", made)]
        case "unlink" | "rmdir" | "rmtree":
            made.kind, made.path = Kind.DELETE, file if kind == "unlink" else random.choice((directory, inner))
            return [("delete", made)]
        case "limits":
            made.kind, made.data = Kind.SET_LIMITS, limits(random).encode()
            return [("limits", made)]
    return upload(random, file)


def upload(random: Random, path: str) -> list[tuple[str, Operation]]:
    """Return the operations that upload a file in chunks. Occasionally a chunk is missing, or the client cancels the
    upload or disappears."""
    staging, chunks = random.randbytes(ID_BYTES), [random.randbytes(1500) for _ in range(random.randint(1, 3))]
    requests: list[tuple[str, Operation]] = []
    offset = 0
    for chunk in chunks:
        made = Operation(random.randbytes(ID_BYTES), Kind.STAGE, data=chunk, offset=offset, staging=staging)
        offset += len(chunk)
        if random.random() < 0.95:
            requests.append(("stage", made))
    end = random.random()
    last = Operation(random.randbytes(ID_BYTES), Kind.PUT_STAGED, path, size=offset, staging=staging)
    if end < 0.7:
        requests.append(("put-staged", last))
    elif end < 0.9:
        last.kind, last.path, last.size = Kind.DROP_STAGED, "", 0
        requests.append(("drop-staged", last))
    return requests


def limits(random: Random) -> Limits:
    """Return small limits that are soon reached, and occasionally invalid ones."""
    staging = random.choice((FILE_BYTES, 2 * FILE_BYTES, FILE_BYTES - 1))
    return Limits(
        file_bytes=FILE_BYTES,
        staging_bytes=staging,
        staging_count=random.choice((1, 2, 64)),
        delete_entries=random.choice((1, 2, 1000)),
        depth=random.choice((3, 32)),
    )
