"""Requests that no kernel sends, and valid ones with arbitrary numbers: each gets exactly one answer.

A core must neither raise an exception nor grow without bound, whatever it receives (ARCHITECTURE.md).
"""

from __future__ import annotations

import errno
import struct
from random import Random

import pytest

from cfs.limits import MIB
from clusterd.mount.events import Fetch, KernelChange, LogLine, Notice
from clusterd.mount.fuse import requests
from clusterd.mount.fuse.replies import Notification
from tests.cfs.building import mkdir, put
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.kernel_model import Call

NUMBERS = (0, 1, 2, 3, 4, 5, 4095, 4096, MIB, 1 << 31, 1 << 40, (1 << 40) + 3, 1 << 63, (1 << 64) - 1)
NAMES = (
    b"a",
    b"b",
    b"d",
    b"",
    b".",
    b"..",
    b"a/b",
    b"local",
    b".members",
    b".debug",
    b"\xff\xfe",
    b"x" * 256,
    b"\0",
    b"priv",
)
SHORT = {"mode", "uid", "gid", "flags"}  # 32 bits of a request
UNANSWERED = (requests.Forget, requests.Interrupt)


def draw(random: Random, kind: str) -> object:
    """Return a value for a field of this type, usually an invalid one."""
    number = random.choice(NUMBERS[:6] if random.random() < 0.6 else NUMBERS)
    if kind.startswith("int | None") and random.random() < 0.3:
        return None
    if kind == "bytes":
        return random.choice((*NAMES, bytes([random.randrange(256)]), bytes(random.randrange(5000))))
    if kind == "bool":
        return random.random() < 0.5
    if kind.startswith("tuple"):
        return ((number, random.choice(NUMBERS)), (random.choice(NUMBERS), 1))
    return number


def body(random: Random) -> requests.Body:
    kinds = [
        kind for kind in requests.Body.__args__ if kind not in (requests.Initialize, requests.Destroy)
    ]  # handled in kernel.py
    kind = random.choice(kinds)
    fields = {name: draw(random, str(told)) for name, told in kind.__annotations__.items()}
    for name in SHORT & fields.keys():
        fields[name] = fields[name] and fields[name] % (1 << 32)
    if kind is requests.SetAttributes:
        fields["mtime"] = random.choice((None, -(1 << 63), 5, (1 << 63) * 10**9))
    made: requests.Body = kind(**fields)
    return made


class Watched(Mount):
    """Counts the answers to each request."""

    answers: dict[int, int]

    def _on_output(self, output: object) -> None:
        if not isinstance(output, KernelChange | Fetch | LogLine | Notice | Notification):
            head = output if isinstance(output, bytes) else output[0]  # type: ignore[index]
            (unique,) = struct.unpack_from("=Q", head, 8)
            self.answers[unique] = self.answers.get(unique, 0) + 1
        super()._on_output(output)  # type: ignore[arg-type]


@pytest.mark.parametrize("seed", range(5))
def test_each_request_has_one_answer(seed: int) -> None:
    """Requests with invalid nodes, handles, offsets or names get exactly one answer each, even in a read-only tree."""
    random, store = Random(seed), Store()
    store.done(mkdir("d"), put("a"), put("d/a"), mkdir("priv"), mkdir("priv/lock"))
    mount = Watched(store, 1)
    mount.answers, expected = {}, set()
    store.mounts.append(mount)
    mount.follow()
    for _ in range(3000):
        made = body(random)
        number = mount.send(random.choice(NUMBERS[:6] if random.random() < 0.8 else NUMBERS), made, random.randrange(3))
        if not isinstance(made, UNANSWERED):
            expected.add(number)
        if random.random() < 0.01:
            store.writable = not store.writable
            store.update_mounts()
        mount.pump()
    assert mount.answers == dict.fromkeys(expected, 1)


@pytest.mark.slow
def test_uncommitted_data_has_a_limit() -> None:
    """Writes fail with ENOSPC when many open files hold too much uncommitted data."""
    store = Store()
    mount = store.mount()
    file_bytes, ends = mount.system.mark["limits"]["file_bytes"], set()
    for number in range(300):
        name = b"%d" % number
        mount.start_call(1, _written(mount, name.decode(), file_bytes), ends.add)
    assert {end.errno if isinstance(end, OSError) else end for end in ends} == {1, errno.ENOSPC}


def _written(mount: Mount, name: str, size: int) -> Call[int]:
    file = yield from mount.open(1, name, 0o1102)  # O_RDWR, O_CREAT, O_TRUNC
    return (yield from mount.write(file, b"x", size - 1))
