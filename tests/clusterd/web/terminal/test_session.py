"""Programs on a pseudoterminal, connected to a browser."""

from __future__ import annotations

import json
import os
import socket
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from clusterd.web.terminal import session
from clusterd.web.terminal.flow import WINDOW
from clusterd.web.terminal.session import Session


class FakeBrowser:
    """Runs a shell command on a terminal. The session is served by a thread."""

    def __init__(self, command: str) -> None:
        self.socket, inside = socket.socketpair()
        self.socket.settimeout(10)
        self.session = Session(inside, ["sh", "-c", command])
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        self.session.run()
        self.session.close()
        self.session.wait()

    def send(self, **message: Any) -> None:
        self.socket.sendall(json.dumps(message).encode() + b"\n")

    def read_until(self, end: bytes) -> bytes:
        """Return the output up to and including `end`, or everything if it is b""."""
        found = b""
        while not end or end not in found:
            data = self.socket.recv(65536)
            if not data:
                assert not end, found
                break
            found += data
        return found

    def close(self) -> None:
        self.socket.close()
        self._thread.join(20)
        assert not self._thread.is_alive()


@pytest.fixture
def run() -> Iterator[Callable[[str], FakeBrowser]]:
    """Return a function that starts a command. It must have ended soon after the test."""
    started: list[FakeBrowser] = []

    def start(command: str) -> FakeBrowser:
        started.append(FakeBrowser(command))
        return started[-1]

    yield start
    for one in started:
        one.close()


def test_keys_reach_the_program_and_its_output_the_browser(run: Callable[[str], FakeBrowser]):
    browser = run('read line; echo "read $line on $TERM"')
    browser.send(keys="äb\x7fc\r")  # with Backspace
    assert browser.read_until(b"").endswith("read äc on xterm-256color\r\n".encode())


def test_a_long_paste_waits_for_its_program(run: Callable[[str], FakeBrowser], tmp_path: Path):
    os.mkfifo(gate := tmp_path / "gate")
    browser = run(f"stty raw -echo; echo ready; cat {gate}; head -c 1000000 | wc -c")
    browser.read_until(b"ready")
    for _ in range(250):
        browser.send(keys="x" * 4000)
    gate.write_text("")
    browser.read_until(b"1000000")


def test_the_program_knows_the_size(run: Callable[[str], FakeBrowser]):
    browser = run("trap 'stty size; exit' WINCH; echo ready; while :; do read line; done")
    browser.read_until(b"ready")
    browser.send(size=[50, 132])
    browser.read_until(b"50 132")


def test_control_c_interrupts_the_program(run: Callable[[str], FakeBrowser]):
    """This needs a controlling terminal."""
    browser = run("trap 'echo interrupted; exit' INT; echo ready; while :; do read line; done")
    browser.read_until(b"ready")
    browser.send(keys="\x03")
    browser.read_until(b"interrupted")


def test_a_disconnected_browser_ends_the_program(run: Callable[[str], FakeBrowser]):
    browser = run("echo $$; exec sleep 1000")
    pid = int(browser.read_until(b"\n"))
    browser.close()
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_a_program_waits_for_a_browser_that_shows_nothing(run: Callable[[str], FakeBrowser]):
    browser = run("yes | head -c 200000; printf end; read line")
    received = len(browser.read_until(b"y\r\n"))
    while received < WINDOW:
        received += len(browser.socket.recv(65536))
    browser.socket.settimeout(0.2)
    with pytest.raises(TimeoutError):
        browser.socket.recv(1)
    browser.socket.settimeout(10)
    browser.send(shown=received)
    assert browser.socket.recv(1) != b""


def test_a_terminal_survives_that_its_program_closes_it_for_a_moment(run: Callable[[str], FakeBrowser]):
    """As `login` does with vhangup()."""
    browser = run("tty=$(tty); exec <&- >&- 2>&-; sleep 0.1; exec <$tty >$tty; echo again; read line; echo $line")
    browser.read_until(b"again")
    browser.send(keys="still here\r")
    browser.read_until(b"still here\r\nstill here")


def test_a_terminal_without_keys_is_closed(run: Callable[[str], FakeBrowser], monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(session, "IDLE", 0.2)
    assert b"No key was pressed" in run("read line").read_until(b"")
