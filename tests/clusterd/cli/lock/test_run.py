"""Tests of `lock` on a served node: the command's lifetime, exit status and signals."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
import termios
import threading
from pathlib import Path

import pytest

from clusterd.admin.lock import run as workflow
from clusterd.cli.lock import run as command
from clusterd.client import Client
from clusterd.host.process_stat import start_time
from tests.clusterd.cli.conftest import Ctl, Run, shaped
from tests.clusterd.conftest import ServedNode
from tests.harness.waiting import wait_until


def held(node: ServedNode) -> int:
    return sum(map(len, node.backend.leased.values()))


@pytest.mark.parametrize(
    ("command", "status"),
    [("exit 0", 0), ("exit 7", 7), ("kill -9 $$", 137), ('test "$CLUSTERD_LOCK_TOKEN" = 1', 0)],
)
def test_returns_exit_status_of_command(ctl: Ctl, node: ServedNode, command: str, status: int):
    """The exit status is the one that a shell would return, and the lock is released."""
    assert ctl("lock", "run", "a", "--", "sh", "-c", command).status == status
    assert held(node) == 0


@pytest.mark.parametrize(("command", "status"), [("/no/such", 127), ("/", 126)])
def test_command_that_cannot_be_run(ctl: Ctl, node: ServedNode, command: str, status: int):
    """The exit status is 127 for a missing command and 126 for one that cannot be executed, as in a shell."""
    run = ctl("lock", "run", "a", command)
    assert (run.status, held(node)) == (status, 0)
    assert command in run.err


def test_lock_that_is_taken(ctl: Ctl, node: ServedNode):
    """If the lock is taken, `lock run` exits 6, or 124 after a timeout, without running the command."""
    with Client(node.path) as client, client.lease("a", text="why"):
        command = ("--", "touch", "/no/such/place")
        assert ctl("lock", "run", "a", "--no-wait", *command).status == 6
        assert ctl("lock", "run", "a", "--wait", "0.05", *command).status == 124
        assert ctl("lock", "run", "a", "--wait", "1", "--no-wait", *command).status == 2
        assert ctl("lock", "run", "a", "--on-loss", "cry", *command).status == 2
        shaped("leases", ctl("lock", "list", "--json").json)
        assert "why" in ctl("lock", "list").out
        assert "taken from n1 (why)" in ctl("lock", "release", "a").out
        assert ": took the lock a from n1" in ctl("log").out
        assert ctl("lock", "release", "a").status == 7
    assert ctl("lock", "list").out == "no locks are held\n"


def test_write_depends_on_lock(ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The write depends on the command's lock token."""
    assert ctl("fs", "put", "x", "--lock", "a", stdin=b"data").status == 2
    monkeypatch.setenv("CLUSTERD_LOCK_TOKEN", "0")
    shaped("fs_put", ctl("fs", "put", "x", "--lock", "a", "--json", stdin=b"data").json)
    monkeypatch.setenv("CLUSTERD_LOCK_TOKEN", "7")
    assert ctl("fs", "put", "x", "--lock", "a", stdin=b"late").status == 6
    assert node.backend.tree["x"]["data"] == b"data"


def test_without_quorum(ctl: Ctl, node: ServedNode):
    node.backend.quorate = False
    assert ctl("lock", "run", "a", "true").status == 4


def run_and_lose(ctl: Ctl, node: ServedNode, folder: Path, script: str, *options: str) -> Run:
    """Run a script with the lock, and release the lock once the script has created the file `ready`."""

    def take_lock() -> None:
        wait_until((folder / "ready").exists)
        with Client(node.path) as client:
            client.release_lease("a")

    thread = threading.Thread(target=take_lock)
    thread.start()
    run = ctl("lock", "run", "a", *options, "--", "sh", "-c", f"cd {folder}; {script}")
    thread.join()
    return run


def test_command_without_lock_is_terminated(ctl: Ctl, node: ServedNode, tmp_path: Path):
    """A command that has lost its lock receives SIGTERM."""
    run = run_and_lose(ctl, node, tmp_path, "touch ready; exec sleep 60")
    assert (run.status, "taken away" in run.err) == (143, True)


def test_command_that_ignores_sigterm_is_killed(
    ctl: Ctl, node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """A command that ignores SIGTERM receives SIGKILL after KILL_AFTER."""
    monkeypatch.setattr(workflow, "KILL_AFTER", 0.05)
    run = run_and_lose(ctl, node, tmp_path, "trap '' TERM; touch ready; while :; do sleep 0.01; done")
    assert run.status == 137


@pytest.mark.parametrize(
    "script",
    [
        "{ exec sleep 60; } & echo $! >started; touch ready; wait",
        "(sleep 60 & echo $! >started); touch ready; exec sleep 60",  # its parent is gone
        "trap '' TERM; (sleep 60 & echo $! >started); touch ready; sleep 60; sleep 60",  # it has been killed
    ],
)
def test_started_processes_are_terminated(
    ctl: Ctl, node: ServedNode, tmp_path: Path, script: str, monkeypatch: pytest.MonkeyPatch
):
    """Processes started by the command are terminated too. Otherwise, they would run at the same time as the next
    holder."""
    monkeypatch.setattr(workflow, "KILL_AFTER", 0.2)
    assert run_and_lose(ctl, node, tmp_path, script).status in (143, 137)
    assert start_time(int((tmp_path / "started").read_text())) is None


def test_started_daemon_is_not_terminated(ctl: Ctl, node: ServedNode, tmp_path: Path):
    """A daemon has its own session, so it survives."""
    run_and_lose(ctl, node, tmp_path, "setsid sh -c 'echo $$ >started; touch ready; exec sleep 60' & wait")
    daemon = int((tmp_path / "started").read_text())
    assert start_time(daemon) is not None
    os.kill(daemon, signal.SIGKILL)


def test_command_may_continue_without_lock(ctl: Ctl, node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """With `--on-loss warn`, exit 5 reports that the command may not have been the only holder."""
    say = command.print_error

    def print_error(text: str) -> None:
        say(text)
        (tmp_path / "told").touch()

    monkeypatch.setattr(command, "print_error", print_error)
    run = run_and_lose(ctl, node, tmp_path, "touch ready; until test -e told; do sleep 0.01; done", "--on-loss", "warn")
    assert (run.status, "the command continues" in run.err) == (5, True)


def start_command(node: ServedNode, *command: str) -> subprocess.Popen[str]:
    line = [sys.executable, "-m", "clusterd.cli", "lock", "run", "a", "--", *command]
    environment = {**os.environ, "CLUSTERD_SOCKET": node.path}
    return subprocess.Popen(line, env=environment, stdout=subprocess.PIPE, text=True)


def test_signals_are_forwarded(node: ServedNode):
    """The command decides how to handle the signals."""
    with start_command(node, "sh", "-c", "trap 'exit 9' USR1; echo ready; while :; do sleep 0.01; done") as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        process.send_signal(signal.SIGUSR1)
        assert process.wait(10) == 9


def test_sigterm_reaches_started_processes(node: ServedNode):
    """SIGTERM also ends the processes that the command has started. Otherwise, they would continue without the lock."""
    with start_command(node, "sh", "-c", "sleep 60 & echo $!; wait") as process:
        assert process.stdout is not None
        started = int(process.stdout.readline())
        process.terminate()
        assert process.wait(10) == 143
        wait_until(lambda: start_time(started) is None)


def test_ctrl_c_reaches_command_once(node: ServedNode):
    """The command receives SIGINT once, from the terminal. It stays in the foreground and can read input."""
    script = "trap 'echo told; read line; echo $line; exit 3' INT; echo ready; while :; do sleep 0.01; done"
    ours, its = os.openpty()
    line = [sys.executable, "-m", "clusterd.cli", "lock", "run", "a", "--", "sh", "-c", script]
    with subprocess.Popen(
        line,
        env={**os.environ, "CLUSTERD_SOCKET": node.path},
        stdin=its,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        os.write(ours, b"\x03")
        assert process.stdout.readline() == "told\n"
        os.write(ours, b"typed\n")
        assert process.stdout.read() == "typed\n"
        assert process.wait(10) == 3
    os.close(ours)
    os.close(its)


def test_lock_outlives_killed_clusterctl_until_command_ends(node: ServedNode):
    """If clusterctl is killed, the lock is held until the command ends, because nothing could stop the command if the
    lock were lost."""
    script = "trap 'echo ending; read line; exit' TERM; echo ready; while :; do sleep 0.01; done"
    reading, writing = os.pipe()
    line = [sys.executable, "-m", "clusterd.cli", "lock", "run", "a", "--", "sh", "-c", script]
    environment = {**os.environ, "CLUSTERD_SOCKET": node.path}
    with subprocess.Popen(line, env=environment, stdin=reading, stdout=subprocess.PIPE, text=True) as process:
        os.close(reading)
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        process.kill()
        assert process.stdout.readline() == "ending\n"
        assert held(node) == 1
        os.close(writing)
    wait_until(lambda: held(node) == 0)


LATE = """
import os, subprocess, sys, time
from pathlib import Path
from clusterd.admin.lock import run as locked_command
from clusterd.cli.main import main

begin, watch = subprocess.Popen, locked_command._watch

def late(*arguments, **options):
    if when == "before":
        os.kill(0, 2)  # as the terminal tells all that are there
        return begin(*arguments, **options)
    child = begin(*arguments, **options)
    while not Path("told").exists():
        time.sleep(0.01)
    return child

def watched(*arguments):
    Path("watched").touch()
    return watch(*arguments)

subprocess.Popen, locked_command._watch = late, watched
when = sys.argv[1]
sys.exit(main(sys.argv[2:]))
"""
"""Runs `lock run` as on a busy machine: Ctrl-C arrives right before or right after the command is started."""


def press_ctrl_c(node: ServedNode, folder: Path, when: str) -> int:
    """Run `lock run` in a terminal and press Ctrl-C. Return how many times the command received it."""
    script = "trap 'times=$((times + 1)); touch told' INT; times=0; touch ready; "
    script += "until test -e watched; do sleep 0.01; done; exit $times"
    ours, its = os.openpty()
    with subprocess.Popen(
        [sys.executable, "-c", LATE, when, "lock", "run", "a", "--", "sh", "-c", script],
        env={**os.environ, "CLUSTERD_SOCKET": node.path},
        cwd=folder,
        stdin=its,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    ) as process:
        if when == "after":
            wait_until((folder / "ready").exists)
            os.write(ours, b"\x03")
        status = process.wait(20)
    os.close(ours)
    os.close(its)
    return status


@pytest.mark.slow
def test_ctrl_c_right_after_command_start(node: ServedNode, tmp_path: Path):
    """The terminal has already signalled the command, so `lock run` must not signal it again, even if the child has
    only just started."""
    assert press_ctrl_c(node, tmp_path, "after") == 1


def test_ctrl_c_before_command_start(node: ServedNode, tmp_path: Path):
    """The command does not start, because it would never receive the signal."""
    assert press_ctrl_c(node, tmp_path, "before") == 130
    assert not (tmp_path / "ready").exists()
