"""A guest's agent may answer anything, or nothing."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from clusterd.control import sockets
from guests.qemu import agent, quiescing


@contextmanager
def answering(folder: Path, *answers: bytes) -> Iterator[list[str]]:
    """Run an agent that gives one answer on each connection. Yield the commands that it receives."""

    def serve() -> None:
        for answer in answers:
            with listener.accept()[0] as connection, connection.makefile("rb") as lines, suppress(OSError):
                number = json.loads(lines.readline()[1:])["arguments"]["id"]
                connection.sendall(b'{"return": "an old answer"}\n\xff{"return": %d}\n' % number)
                received.append(json.loads(lines.readline())["execute"])
                connection.sendall(answer)

    received: list[str] = []
    with sockets.listen(str(folder / "agent")) as listener:
        listener.settimeout(10)
        thread = threading.Thread(target=serve)
        thread.start()
        yield received
        thread.join()


def nic(*addresses: object) -> bytes:
    return json.dumps({"return": [{"ip-addresses": [{"ip-address": one} for one in addresses]}]}).encode() + b"\n"


def test_only_a_few_useful_addresses_are_reported(tmp_path: Path) -> None:
    with answering(
        tmp_path, nic("127.0.0.1", "fe80::1%\x1b[2J", "2001:db8::1", *(f"192.0.2.{n}" for n in range(1, 4)), "fd00::1")
    ):
        assert agent.read_addresses(tmp_path) == ["192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1"]


@pytest.mark.parametrize(
    "answer", [b"", b"[" * 100_000 + b"\n", b"x" * (1 << 20), b'{"return": 1}\n', nic(7), nic("\x1b")], ids=len
)
def test_any_other_answer_means_no_addresses(tmp_path: Path, answer: bytes) -> None:
    with answering(tmp_path, answer):
        assert agent.read_addresses(tmp_path) == []


def test_a_freeze_without_an_answer_is_undone_until_the_agent_confirms_that(tmp_path: Path) -> None:
    done = b'{"return": 0}\n'
    with answering(tmp_path, done, b"", b"", done) as received:
        assert not quiescing.freeze(tmp_path)
        assert [quiescing.release(tmp_path) for _ in range(3)] == [False, True, True]
    assert received == ["guest-ping", "guest-fsfreeze-freeze", "guest-fsfreeze-thaw", "guest-fsfreeze-thaw"]


@pytest.mark.parametrize("answer", [b'{"error": {"class": "CommandNotFound"}}\n', b'{"return": 0}\n'])
def test_an_agent_that_freezes_nothing_need_not_thaw(tmp_path: Path, answer: bytes) -> None:
    with answering(tmp_path, b'{"return": {}}\n', answer):
        assert not quiescing.freeze(tmp_path)
    assert quiescing.release(tmp_path)


def test_a_refused_freeze_does_not_hide_an_earlier_one(tmp_path: Path) -> None:
    (tmp_path / quiescing.FROZEN).touch()
    with answering(tmp_path, b'{"return": {}}\n', b'{"error": {}}\n'):
        assert not quiescing.freeze(tmp_path)
    assert not quiescing.release(tmp_path)
