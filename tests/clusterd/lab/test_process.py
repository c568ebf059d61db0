"""Processes of a lab, without a supervisor: started, signalled, stopped, and never confused with other processes."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from clusterd.client import Failed, NoDaemon
from clusterd.lab import actions, layout, process, waiting
from clusterd.lab.layout import Lab
from tests.harness.waiting import wait_until

Make = Callable[[str], Lab]


@pytest.fixture
def make(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Make]:
    """Return a function that makes a lab of one node, whose daemon is a shell command."""
    monkeypatch.setattr(layout, "labs_directory", lambda: str(tmp_path))
    shape = {"base": 77, "nodes": 1, "links": 1, "votes": [1], "set": []}
    made: list[Lab] = []

    def start(command: str) -> Lab:
        (tmp_path / "one" / "n1").mkdir(parents=True, exist_ok=True)
        layout.write_json(f"{tmp_path}/one/lab.json", shape)
        monkeypatch.setattr(actions, "daemon_command", lambda *_: ["/bin/sh", "-c", command])
        lab = layout.load_existing("one")
        actions._start(lab, [1])
        made.append(lab)
        return lab

    yield start
    for lab in made:
        actions.down(lab.name, keep=False)


def read_state(lab: Lab) -> process.ProcessState:
    return process.read_state(lab.node_dir(1))


def test_a_running_node_has_its_pid_in_a_file(make: Make):
    """The file `pid` contains the process id of a running daemon."""
    lab = make("exec sleep 60")
    found = read_state(lab)
    assert (found.state, found.exit) == ("running", None)
    assert Path(lab.node_dir(1), "pid").read_text() == f"{found.pid}\n"


def test_kill_and_start_and_kill_again(make: Make):
    """`kill` returns once the process has ended, and also succeeds if there is none."""
    lab = make("exec sleep 60")
    pid = read_state(lab).pid
    before = time.time()
    (record,) = actions.kill(lab, [1])
    assert (record["id"], record["pid"]) == (1, pid)
    assert before <= record["time"] <= time.time()
    assert read_state(lab) == process.ProcessState("stopped", None, 137)
    assert not Path(lab.node_dir(1), "pid").exists()
    assert actions.kill(lab, [1])[0]["pid"] is None
    actions._start(lab, [1])
    assert read_state(lab).state == "running"
    assert read_state(lab).pid != pid


@pytest.mark.slow
def test_stop_waits_for_the_end(make: Make):
    """`stop` waits until the daemon has shut down cleanly and its exit status is known."""
    lab = make("trap 'sleep 0.3; exit 0' TERM; while :; do sleep 0.05; done")
    wait_until(lambda: bool(read_state(lab).pid))
    time.sleep(0.2)  # the shell sets its trap
    actions.stop(lab, [1])
    assert read_state(lab) == process.ProcessState("stopped", None, 0)


def test_a_daemon_that_ends_by_itself_has_failed_with_its_status(make: Make):
    """A daemon that ends by itself counts as failed, with its exit status or 128 + the signal number."""
    lab = make("exit 3")
    wait_until(lambda: read_state(lab).state != "running")
    assert read_state(lab) == process.ProcessState("failed", None, 3)
    lab = make("exec sleep 60")
    pid = read_state(lab).pid
    assert pid is not None
    os.kill(pid, signal.SIGSEGV)
    wait_until(lambda: read_state(lab).state != "running")
    assert read_state(lab) == process.ProcessState("failed", None, 139)


def test_pause_and_resume(make: Make, monkeypatch: pytest.MonkeyPatch):
    """Pausing and resuming can be repeated, and a stopped node cannot be paused."""
    monkeypatch.setattr(actions.cuts, "send_cuts", lambda *_: None)
    lab = make("exec sleep 60")
    pid = read_state(lab).pid
    assert actions.pause(lab, [1])[0]["pid"] == pid
    assert read_state(lab) == process.ProcessState("paused", pid, None)
    assert actions.pause(lab, [1])[0]["pid"] == pid
    with pytest.raises(NoDaemon, match="paused"):
        actions.start(lab, [1], 0.0, waiting.Progress(lambda _: None))
    assert actions.resume(lab, [1])[0]["pid"] == pid
    assert read_state(lab).state == "running"
    actions.pause(lab, [1])
    actions.kill(lab, [1])
    assert read_state(lab).state == "stopped"
    with pytest.raises(NoDaemon, match="is not running"):
        actions.pause(lab, [1])


@pytest.mark.slow
def test_a_recycled_pid_is_never_signalled(make: Make):
    """A process with the recorded pid but another start time is never signalled."""
    lab = make("exec sleep 60")
    actions.kill(lab, [1])
    with subprocess.Popen(["sleep", "60"]) as stranger:
        layout.write_json(f"{lab.node_dir(1)}/run.json", {"pid": stranger.pid, "start": 1, "keeper": 1})
        assert read_state(lab).pid is None
        assert actions.kill(lab, [1])[0]["pid"] is None
        assert actions.down(lab.name, keep=True)
        assert stranger.poll() is None
        stranger.kill()


def test_a_dead_keeper_leaves_the_exit_unknown(make: Make, monkeypatch: pytest.MonkeyPatch):
    """If the keeper is gone, as after a reboot, the exit status is reported as unknown at once."""
    lab = make("exec sleep 60")
    actions.kill(lab, [1])
    layout.write_json(f"{lab.node_dir(1)}/run.json", {"pid": 999_999_999, "start": 1, "keeper": 999_999_999})
    monkeypatch.setattr(process.Deadline, "sleep", lambda *_: pytest.fail("it waits for the keeper"))
    assert read_state(lab) == process.ProcessState("failed", None, None)


@pytest.mark.slow
def test_down_kills_a_daemon_that_ignores_sigterm(make: Make, monkeypatch: pytest.MonkeyPatch):
    """`down` kills a daemon that ignores SIGTERM, and keeps the directory only with --keep."""
    monkeypatch.setattr(actions, "KILL_AFTER", 0.2)
    lab = make("trap '' TERM; while :; do sleep 0.05; done")
    time.sleep(0.2)  # the shell sets its trap
    assert actions.down("one", keep=True) is True
    assert read_state(lab).exit == 137
    assert actions.down("one", keep=False) is True
    assert not Path(lab.directory).exists()
    assert actions.down("one", keep=False) is False


def test_a_node_that_does_not_start_shows_its_log(make: Make):
    """If a daemon does not start, the error contains its exit status and the end of its log."""
    lab = make("echo of the run before")
    wait_until(lambda: read_state(lab).pid is None)
    lab = make("echo no such device; exit 1")
    with pytest.raises(Failed, match="node 1 exited with status 1") as caught:
        waiting.wait_until_answering(lab, [1], time.monotonic() + 10, waiting.Progress(lambda _: None))
    assert caught.value.details["log"] == ["no such device"]


def test_an_interrupted_start_leaves_no_processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """If `up` ends with an unexpected error, or by Ctrl-C, the new lab is removed with its processes."""
    monkeypatch.setattr(layout, "labs_directory", lambda: str(tmp_path))
    monkeypatch.setattr(actions, "daemon_command", lambda *_: ["/bin/sh", "-c", "exec sleep 60"])
    started: list[int | None] = []

    def interrupt(lab: Lab, nodes: list[int], *_: object) -> None:
        started.extend(process.read_state(lab.node_dir(ident)).pid for ident in nodes)
        raise KeyboardInterrupt

    monkeypatch.setattr(waiting, "wait_until_answering", interrupt)
    with pytest.raises(KeyboardInterrupt):
        actions.up("one", 2, 1, None, None, None, [], time.monotonic() + 10, waiting.Progress(lambda _: None))
    assert len(started) == 2 and all(started)
    assert not any(Path(f"/proc/{pid}").exists() for pid in started)
    assert layout.load("one") is None


def test_the_web_service_starts_with_its_first_visitor_and_ends_with_the_node(
    make: Make, monkeypatch: pytest.MonkeyPatch
):
    """Until then, the keeper holds its port. Afterwards, the port is free for the next start."""
    monkeypatch.setattr(actions, "web_command", lambda *_: ["/bin/sh", "-c", "echo $$; exec sleep 60"])
    lab = make("exec sleep 60")
    log, address = Path(lab.node_dir(1), "clusterd-web.log"), (lab.addresses(1)[0], lab.web_port(1))
    assert not log.exists()
    with socket.create_connection(address):
        wait_until(lambda: log.exists() and log.read_text().endswith("\n"))
    pid = int(log.read_text())
    actions.kill(lab, [1])
    assert not Path(f"/proc/{pid}").exists()
    with socket.create_server(address):
        pass


def test_the_keeper_outlives_the_command_and_is_light(make: Make):
    """The keeper has its own session, so Ctrl-C does not reach it, and loads only the standard library."""
    lab = make("exec sleep 60")
    run = layout.read_json(f"{lab.node_dir(1)}/run.json")
    assert os.getsid(run["pid"]) == os.getsid(run["keeper"]) == run["keeper"] != os.getsid(0)
    from clusterd.lab import keeper

    loaded = subprocess.run(
        [
            sys.executable,
            "-I",
            "-S",
            "-c",
            f"import runpy; runpy.run_path({keeper.__file__!r}); import sys; print(*sys.modules)",
        ],
        capture_output=True,
        text=True,
        check=True,
    ).stdout.split()
    assert not {"clusterd", "subprocess", "socket", "asyncio"} & set(loaded)
