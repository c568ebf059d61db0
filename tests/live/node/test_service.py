"""One daemon as a service: its messages to systemd, its permissions, its socket path and its limits in the kernel."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from clusterd.client import Client, Denied
from clusterd.lab import actions, files
from clusterd.lab.addresses import reserve_base
from clusterd.lab.layout import Lab
from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT, start_process
from tests.harness.units import NOBODY, PACKAGES, python_for_all_users
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Make = Callable[..., Cluster]
needs_root = pytest.mark.needs("root")


def command_as_nobody(*limits: str) -> tuple[list[str], dict[str, str]]:
    """Return the start of a command line that runs this project's Python as an ordinary user, and its environment."""
    user = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(PACKAGES), "HOME": "/nonexistent"}
    return [*user, "prlimit", *limits, python_for_all_users()], environment


class SingleDaemon:
    """The daemon of a single-node cluster, started by hand. `notified` lists the lines that it has sent to systemd."""

    def __init__(self, lab: Lab, notify: socket.socket) -> None:
        self.lab, self._notify = lab, notify
        self.notified: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def directory(self) -> Path:
        return Path(self.lab.node_dir(1))

    def command(self, *more: str) -> list[str]:
        return [*actions.daemon_command(self.lab, 1)[:-1], *more]  # without --lab

    def start(self, *more: str) -> None:
        path = "@" + self._notify.getsockname()[1:].decode()  # as systemd writes the abstract namespace
        environment = {"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "600000"}
        self.process = start_process(self.command(*more), Path(self.lab.log(1)), environment, cwd=self.directory)

    def has_notified(self, line: str) -> bool:
        """Return True if systemd has received this line."""
        while True:
            try:
                self.notified += self._notify.recv(65536).decode().splitlines()
            except BlockingIOError:
                return line in self.notified

    def client(self) -> Client:
        return Client(self.lab.socket(1))

    @property
    def log(self) -> str:
        return (self.directory / "clusterd.log").read_text()


@contextmanager
def run_single_daemon(directory: Path, *settings: str) -> Iterator[SingleDaemon]:
    with reserve_base(None, 1, 1, set()) as base, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
        shape = {"base": base, "links": 1, "votes": [1], "set": ["system.sched_rr=no", *settings], "nodes": 1}
        lab = Lab("alone", str(directory), shape)
        files.write_node_files(lab)
        notify.bind(f"\0clusterd-live-{os.getpid()}")
        notify.setblocking(False)
        daemon = SingleDaemon(lab, notify)
        try:
            yield daemon
        finally:
            if daemon.process is not None and daemon.process.poll() is None:
                daemon.process.kill()
                daemon.process.wait()


@pytest.mark.slow
@pytest.mark.any_user
def test_a_daemon_notifies_systemd_and_refuses_a_second_one(tmp_path: Path) -> None:
    """systemd is notified of each phase, and a second daemon with the same state or socket exits with an error."""
    with run_single_daemon(tmp_path / "d") as daemon:
        daemon.start()
        wait_until(lambda: daemon.has_notified("READY=1"), "ready")
        wait_until(lambda: daemon.has_notified("WATCHDOG=1"), "watchdog")
        wait_until(lambda: daemon.has_notified("STATUS=quorate, 1 of 1 nodes present"), "status")
        assert daemon.process is not None
        with daemon.client() as client:
            client.put("a", b"x")
            with pytest.raises(Denied) as refused:
                client.set_cuts([])
            assert "--lab" in str(refused.value)

        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        for more, words in (
            (["--socket", str(tmp_path / "other.sock")], "another clusterd is using this store"),
            (["--state", str(tmp_path / "other")], "another process is already listening on"),
        ):
            second = subprocess.run(
                daemon.command(*more), env=environment, capture_output=True, text=True, timeout=20, check=False
            )
            assert second.returncode == 1
            errors = [text for text in second.stderr.splitlines() if " error " in text]
            assert len(errors) == 1 and words in errors[0], second.stderr
            assert "Traceback" not in second.stderr
        with daemon.client() as client:
            assert client.cat("a")["data"] == b"x"

        daemon.has_notified("")
        daemon.notified.clear()
        daemon.process.send_signal(signal.SIGHUP)
        wait_until(lambda: daemon.has_notified("RELOADING=1"), "reloading")
        wait_until(lambda: daemon.has_notified("READY=1"), "and ready")
        assert daemon.notified.index("RELOADING=1") < daemon.notified.index("READY=1")
        assert any(re.fullmatch(r"MONOTONIC_USEC=\d+", line) for line in daemon.notified)
        daemon.process.send_signal(signal.SIGTERM)
        wait_until(lambda: daemon.has_notified("STOPPING=1"), "stopping")
        assert daemon.process.wait(10) == 0


def test_a_hung_daemon_stops_its_watchdog(tmp_path: Path) -> None:
    """A daemon whose event loop hangs sends no watchdog messages, so that systemd restarts it."""
    with run_single_daemon(tmp_path / "d") as daemon:
        daemon.start()
        wait_until(lambda: daemon.has_notified("WATCHDOG=1"), "watchdog")
        assert daemon.process is not None
        daemon.process.send_signal(signal.SIGSTOP)
        daemon.has_notified("")
        daemon.notified.clear()
        time.sleep(0.5)  # over two intervals of 0.2 s
        assert not daemon.has_notified("WATCHDOG=1")
        daemon.process.send_signal(signal.SIGCONT)
        wait_until(lambda: daemon.has_notified("WATCHDOG=1"), "again")


@needs_root
def test_permissions_of_another_user(lab: Make, tmp_path: Path) -> None:
    """An ordinary user can read the status and the names of files, but nothing else.

    See docs/reference/guarantees.md, X3.
    """
    cluster = lab(1)
    with cluster.client(1) as client:
        client.put("public", b"for all")
        for folder in ("priv", "nodes", "nodes/n1", "nodes/n1/priv"):
            client.mkdir(folder)
        client.put("priv/secret", b"for root")
        client.put("nodes/n1/priv/key", b"for root")
    for folder in (tmp_path, *tmp_path.parents):
        if folder.stat().st_uid == 0 and folder != Path("/") and not folder.stat().st_mode & 1:
            folder.chmod(folder.stat().st_mode | 0o011)
    for folder in (Path(cluster.lab.directory), Path(cluster.lab.node_dir(1))):
        folder.chmod(0o755)

    python, environment = command_as_nobody("--nofile=1024")

    def exit_status(*words: str) -> int:
        command = [*python, "-m", "clusterd.cli.main", "--socket", cluster.lab.socket(1), *words, "--json"]
        done = subprocess.run(
            command, env=environment, cwd="/", capture_output=True, input=b"x", timeout=20, check=False
        )
        return done.returncode

    assert [
        exit_status("status"),
        exit_status("quorum"),
        exit_status("fs", "stat", "public"),
        exit_status("fs", "ls"),
    ] == [0] * 4
    assert exit_status("fs", "cat", "public") == 8
    assert [
        exit_status("fs", "put", "public"),
        exit_status("reload"),
        exit_status("key", "rotate"),
        exit_status("expected", "1"),
    ] == [8] * 4
    assert [
        exit_status("fs", "cat", "priv/secret"),
        exit_status("fs", "cat", "nodes/n1/priv/key"),
        exit_status("fs", "ls", "priv"),
    ] == [8] * 3
    assert [
        exit_status("fs", "rm", "public"),
        exit_status("fs", "mkdir", "x"),
        exit_status("fs", "mv", "public", "x"),
    ] == [8] * 3


def test_a_socket_path_may_be_longer_than_the_kernels_limit(tmp_path: Path) -> None:
    """Socket paths of more than 107 bytes work for the daemon and its clients."""
    deep = tmp_path.joinpath(*(["a-directory-with-a-rather-long-name"] * 5))
    with run_single_daemon(deep / "d") as daemon:
        assert len(daemon.lab.socket(1)) > 200
        daemon.start()
        wait_until(lambda: daemon.client().status()["store"]["writable"], "writable")
        with daemon.client() as client:
            client.put("a", b"x")
        assert daemon.process is not None
        daemon.process.terminate()
        assert daemon.process.wait(10) == 0


def test_a_host_name_works_as_an_address(tmp_path: Path) -> None:
    """A node's address can be a host name."""
    with run_single_daemon(tmp_path / "d", "totem.interface.0.mcastport=0") as daemon:
        path = daemon.directory / "corosync.conf"
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind(("127.0.0.1", 0))
            port = probe.getsockname()[1]
        text = re.sub(r"ring0_addr: \S+", "ring0_addr: localhost", path.read_text())
        path.write_text(text.replace("mcastport: 0", f"mcastport: {port}"))
        daemon.start()
        wait_until(lambda: daemon.client().status()["store"]["writable"], "writable")
        with daemon.client() as client:
            assert client.nodes()["nodes"][0]["addresses"] == ["localhost"]
        assert "localhost" not in daemon.log


@needs_root
def test_real_time_scheduling_and_locked_memory_are_reported(lab: Make) -> None:
    """The log has a line if the daemon may not run as SCHED_RR or lock its memory, and only then."""
    cluster = lab(1, "system.sched_rr=yes")
    pid = cluster.pid(1)
    granted = "real-time scheduling not permitted" not in cluster.log(1)
    assert granted == (os.sched_getscheduler(pid) & ~os.SCHED_RESET_ON_FORK == os.SCHED_RR)
    priorities = [os.sched_getparam(int(task.name)).sched_priority for task in Path(f"/proc/{pid}/task").iterdir()]
    assert max(priorities) == os.sched_getparam(pid).sched_priority
    assert (min(priorities) > 0) == granted, "a thread with normal priority may block the loop"
    locked = int(re.search(r"VmLck:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1])  # type: ignore[index]
    assert ("memory not locked" in cluster.log(1)) == (locked == 0)


@needs_root
def test_a_small_memory_limit_is_reported_and_harmless(tmp_path: Path) -> None:
    """With Debian's limit of 8 MiB for locked memory, the daemon logs one line and works normally."""
    python, environment = command_as_nobody("--memlock=8388608", "--rtprio=0")
    name = f"live-nobody-{os.getpid()}"
    place = Path(f"/var/tmp/{name}")
    ctl = [*python, "-m", "clusterd.cli.main", "--lab", name]
    try:
        up = [*ctl, "lab", "up", "3", "--dir", str(place)]
        done = subprocess.run(up, cwd="/", env=environment, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr
        log = (place / "n1" / "clusterd.log").read_text()
        assert "memory not locked: the limit of 8192 KiB is too low" in log
        assert "real-time scheduling not permitted" in log
        with Client(str(place / "n1" / "clusterd.sock")) as client:  # root may write to any user's daemon
            for number in range(16):
                client.put(f"big{number}", os.urandom(900_000))
            assert client.status()["store"]["entries"] == 16
        limits = Path(f"/proc/{(place / 'n1' / 'pid').read_text().strip()}/limits").read_text()
        assert re.search(r"Max locked memory +8388608 ", limits)
        for node in (1, 2, 3):
            log = (place / f"n{node}" / "clusterd.log").read_text()
            assert "Traceback" not in log and " error " not in log
    finally:
        subprocess.run([*ctl, "lab", "down"], cwd="/", env=environment, capture_output=True, timeout=60, check=False)
    assert not place.exists()
