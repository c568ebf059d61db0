"""Simulates hosts for tests, as root. Each has its own name, networks, processes and files.

/etc, /usr/local, /var/{backups,lib,log} and /run belong to the host: changes are stored above the machine's files.
`clusterctl`, `clusterd` and `pvecm` are on its PATH, so the commands of the documentation run unchanged. All processes
end with the one that holds the host. The host's files survive a restart.

There is no systemd. `control_service` starts and stops a node's processes, as `clusterctl create` and `leave` do on
hosts without systemd.
"""

from __future__ import annotations

import errno
import os
import pty
import select
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.harness.networks import ip
from tests.harness.processes import ROOT

_OVER = ("/etc", "/usr/local", "/var/backups", "/var/lib", "/var/log")
_PROGRAMS = {
    "clusterctl": "clusterd.cli",
    "clusterd": "clusterd",
    "clusterd-mount": "clusterd.mount",
    "clusterd-web": "clusterd.web",
    "clusterd-firewall": "clusterd.firewall",
    "clusterd-qnetd": "clusterd.qnetd",
    "clusterd-compat": "clusterd.compat.listener",
    "pvecm": "clusterd.cli.pvecm",
}
_SERVICE = """
import sys
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.admin.processes import service
from clusterd.state.node_paths import node_paths
getattr(service, sys.argv[1])(node_paths(None, None, DEFAULT_SOCKET))
"""


class NamespaceHost:
    """A simulated host.

    name:   its host name.
    number: the last part of its addresses.
    place:  the directory for its files.
    """

    def __init__(self, name: str, number: int, place: Path) -> None:
        self.name = name
        self.number = number
        self.place = place
        self.pid = 0
        self.environment: dict[str, str] = {}
        """Variables for every command on this host, in addition to those of this process."""
        self._cables: dict[int, str] = {}  # network -> the interface at the other end
        self._holder: subprocess.Popen[bytes] | None = None

    def address(self, network: int = 0) -> str:
        return f"10.{100 + network}.0.{self.number}"

    def start(self) -> None:
        script = ["mount --make-rprivate /"]
        for directory in _OVER:
            layers = self.place / directory.strip("/").replace("/", "-")
            (layers / "upper").mkdir(parents=True, exist_ok=True)
            (layers / "work").mkdir(exist_ok=True)
            options = f"lowerdir={directory},upperdir={layers}/upper,workdir={layers}/work"
            script.append(f"mount -t overlay -o {options} overlay {directory}")
        hosts = f"127.0.0.1 localhost\\n{self.address()} {self.name}\\n"
        script += [
            "mount -t tmpfs tmpfs /run",
            "mount -t tmpfs tmpfs /dev/shm",
            "[ ! -d /boot ] || mount -t tmpfs -o mode=755 tmpfs /boot",  # a new kernel there would be a problem
            f"hostname {self.name}",
            f"printf '{hosts}' > /etc/hosts",
            "ip link set lo up",
        ]
        command = ["unshare", "--net", "--uts", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-ec"]
        self._holder = subprocess.Popen(
            [*command, "; ".join([*script, "echo ready", "sleep infinity & wait"])], stdout=subprocess.PIPE
        )
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == b"ready\n", "the host did not start"
        children = Path(f"/proc/{self._holder.pid}/task/{self._holder.pid}/children").read_text().split()
        self.pid = int(children[0])

    def plug_in(self, bridge: str, network: int) -> None:
        """Connect this host to a bridge."""
        self._cables[network] = outside = f"{bridge}{self.number}"
        inside, mac = f"eth{network}", f"02:00:00:00:{network:02x}:{self.number:02x}"  # the same after a restart
        ip("link", "add", outside, "type", "veth", "peer", "name", inside, "address", mac, "netns", str(self.pid))
        ip("link", "set", outside, "master", bridge, "up")
        self.run("ip", "addr", "add", f"{self.address(network)}/24", "dev", inside)
        self.run("ip", "link", "set", inside, "up")

    def cable(self, network: int = 0) -> str:
        """Return the interface at the other end of this host's cable."""
        return self._cables[network]

    def unplug(self, network: int) -> None:
        """Disconnect this host from a network."""
        ip("link", "set", self._cables[network], "down")

    def plug_in_again(self, network: int) -> None:
        ip("link", "set", self._cables[network], "up")

    def connect_tests(self, network: int = 0) -> None:
        """Give the bridge an address, so that the tests themselves can connect to the hosts."""
        bridge = self._cables[network].removesuffix(str(self.number))
        ip("addr", "add", f"10.{100 + network}.0.254/24", "dev", bridge)

    def ignore(self, *others: NamespaceHost) -> None:
        """Drop all packets that arrive from these hosts, and no longer those from the hosts of earlier calls."""
        rules = "".join(f'iifname != "lo" ip saddr & 0.0.0.255 == 0.0.0.{other.number} drop; ' for other in others)
        self._filter_input(rules)

    def ignore_all(self) -> None:
        """Drop all packets that arrive from other hosts, until the next call of `ignore`."""
        self._filter_input('iifname != "lo" drop; ')

    def _filter_input(self, rules: str) -> None:
        chain = f"chain input {{ type filter hook input priority -10; {rules}}};"
        self.run("nft", "-f", "-", stdin=f"table ip apart\ndelete table ip apart\ntable ip apart {{ {chain} }}\n")

    def command(self, *words: str) -> list[str]:
        return ["nsenter", "-t", str(self.pid), "--net", "--uts", "--mount", "--pid", *words]

    def _environment(self) -> dict[str, str]:
        path = f"{self.place.parent / 'bin'}:{os.environ['PATH']}"
        left_out = "PYTHONDONTWRITEBYTECODE", "COLUMNS"  # the width would wrap lines
        kept = {name: value for name, value in os.environ.items() if name not in left_out}
        return {**kept, "PYTHONPATH": str(ROOT), "PATH": path, **self.environment}

    def run(
        self, *words: str, check: bool = True, stdin: str | None = None, timeout: float = 60
    ) -> subprocess.CompletedProcess[str]:
        """Run a command on the host and wait until it ends."""
        done = subprocess.run(
            self.command(*words),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
            env=self._environment(),
            cwd="/",
        )
        assert not check or done.returncode == 0, (self.name, words, done.returncode, done.stdout, done.stderr)
        return done

    def start_command(self, *words: str, stdin: int | None = None) -> subprocess.Popen[str]:
        """Start a command on the host, and return it. It ends with the host at the latest.

        A signal to the returned process reaches only `nsenter`, and the command keeps running.
        """
        return subprocess.Popen(
            self.command(*words), stdin=stdin, stdout=subprocess.PIPE, text=True, env=self._environment(), cwd="/"
        )

    def ctl(self, *words: str, check: bool = True, **how: str) -> subprocess.CompletedProcess[str]:
        """Run clusterctl on the host."""
        return self.run(sys.executable, "-m", "clusterd.cli", *words, check=check, stdin=how.get("stdin"))

    def run_line(self, line: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command line as the documentation shows it."""
        return self.run("sh", "-c", line, check=check)

    def run_interactively(self, line: str, answers: Mapping[str, str], timeout: float = 60) -> tuple[int, str]:
        """Run a command line on a terminal. Return the exit status and the text on the screen.

        answers: part of a question -> the answer that is typed when the question appears.
        """
        master, slave = pty.openpty()
        command = self.command("setsid", "--ctty", "--wait", "sh", "-c", line)
        process = subprocess.Popen(
            command, stdin=slave, stdout=slave, stderr=slave, env=self._environment(), cwd="/", start_new_session=True
        )
        os.close(slave)
        screen, left, deadline = "", dict(answers), time.monotonic() + timeout
        try:
            while select.select([master], [], [], max(0.0, deadline - time.monotonic()))[0]:
                try:
                    screen += os.read(master, 4096).decode("utf-8", "replace").replace("\r\n", "\n")
                except OSError as error:  # no process has the other end open
                    assert error.errno == errno.EIO
                    return process.wait(), screen
                for question in [one for one in left if one in screen]:
                    os.write(master, f"{left.pop(question)}\n".encode())
            raise AssertionError(f"{self.name}: {line}: waiting for an answer:\n{screen}")
        finally:
            os.close(master)
            process.kill()
            process.wait()

    def control_service(self, action: str) -> None:
        """Start or stop a node's processes.

        action: `start` or `stop`.
        """
        self.run(sys.executable, "-c", _SERVICE, action)

    def power_off(self) -> None:
        """Kill everything that runs on the host immediately. Its files are kept, and its peers receive nothing more."""
        if self._holder is not None and self.pid:
            for network in self._cables:
                self.unplug(network)
            os.kill(self.pid, signal.SIGKILL)
            self._holder.wait()
            self.pid = 0
            for cable in self._cables.values():  # the kernel removes them too, but later
                subprocess.run(["ip", "link", "del", cable], check=False, capture_output=True)

    def power_on(self) -> None:
        """Start the host with its networks, and the services that systemd starts at boot."""
        self.restart()
        self.control_service("start")

    def restart(self) -> None:
        """Start the host after `power_off` with its files and networks, but without services."""
        self.start()
        for network, cable in self._cables.items():
            self.plug_in(cable.removesuffix(str(self.number)), network)


def run_parallel(*calls: Callable[[], Any]) -> list[Any]:
    """Call all functions in parallel and return their results."""
    with ThreadPoolExecutor(len(calls)) as pool:
        return [done.result() for done in [pool.submit(call) for call in calls]]


@contextmanager
def hosts(place: Path, names: Sequence[str], networks: int = 1) -> Iterator[list[NamespaceHost]]:
    """Yield a host for each name, connected by this many networks: host N has 10.100.0.N, 10.101.0.N, ..."""
    made = [NamespaceHost(name, number, place / name) for number, name in enumerate(names, 1)]
    bridges = [f"cl{os.getpid() % 100000}n{network}" for network in range(networks)]
    (place / "bin").mkdir()
    for program, module in _PROGRAMS.items():
        (place / "bin" / program).write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m {module} "$@"\n')
        (place / "bin" / program).chmod(0o755)
    try:
        for bridge in bridges:
            ip("link", "add", bridge, "type", "bridge")
            ip("link", "set", bridge, "up")
        for host in made:
            host.start()
            for network, bridge in enumerate(bridges):
                host.plug_in(bridge, network)
        yield made
    finally:
        for host in made:
            host.power_off()
        for bridge in bridges:
            subprocess.run(["ip", "link", "del", bridge], check=False, capture_output=True)
