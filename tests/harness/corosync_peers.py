"""Runs Debian's corosync, corosync-qdevice and corosync-qnetd on simulated hosts (tests/harness/hosts.py).

The programs use their default timeouts. Their certificates are created by the scripts from the packages.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.harness.hosts import NamespaceHost
from tests.harness.waiting import wait_until

PROGRAMS = {
    "corosync": "corosync",
    "corosync-qdevice": "corosync-qdevice",
    "corosync-qnetd": "corosync-qnetd",
}
"""Required programs, with their Debian packages."""
_QDEVICE = "/etc/corosync/qdevice/net/nssdb"
_QNETD = "/etc/corosync/qnetd/nssdb"


def missing() -> str:
    """Return the reason why the programs cannot run, or ""."""
    if os.geteuid() != 0:
        return "hosts of their own need root"
    absent = [package for program, package in PROGRAMS.items() if shutil.which(program) is None]
    return f"not installed: {', '.join(absent)}" if absent else ""


@dataclass(frozen=True, slots=True)
class Authority:
    """The certificate authority of an arbiter.

    certificate: a file in PEM format.
    sign:        signs a cluster's request: `sign(request, certificate, cluster)`. The request is in DER format.
    """

    certificate: Path
    sign: Callable[[Path, Path, str], None]


def start_qnetd(host: NamespaceHost, *options: str) -> Authority:
    """Start corosync-qnetd and return its certificate authority, which the package has created."""
    host.run("mkdir", "-p", "/run/corosync-qnetd")
    host.run("corosync-qnetd", *options)
    wait_until(lambda: host.run("corosync-qnetd-tool", "-s", check=False).returncode == 0)
    certificate = host.place / "qnetd-cacert.crt"
    host.run("cp", f"{_QNETD}/qnetd-cacert.crt", str(certificate))

    def sign(request: Path, signed: Path, cluster: str) -> None:
        host.run("corosync-qnetd-certutil", "-s", "-c", str(request), "-n", cluster)
        host.run("cp", f"{_QNETD}/cluster-{cluster}.crt", str(signed))

    return Authority(certificate, sign)


def start_arbiter(host: NamespaceHost) -> Authority:
    """Start clusterd-qnetd and return its certificate authority."""
    host.run_line(
        "mkdir -p /run/clusterd-qnetd; setsid clusterd-qnetd >>/var/log/clusterd-qnetd.log 2>&1 & "
        "echo $! >/run/clusterd-qnetd/clusterd-qnetd.pid"
    )
    wait_until(lambda: host.run("clusterd-qnetd", "status", check=False).returncode == 0)
    certificate = host.place / "authority.pem"
    certificate.write_text(host.run("clusterd-qnetd", "authority").stdout)

    def sign(request: Path, signed: Path, cluster: str) -> None:
        signed.write_text(host.run("clusterd-qnetd", "sign", "--cluster", cluster, str(request)).stdout)

    return Authority(certificate, sign)


def stop_program(host: NamespaceHost, program: str, number: str = "TERM") -> None:
    """Send a signal to a program on the host and wait until it has ended."""
    file = "/run/corosync.pid" if program == "corosync" else f"/run/{program}/{program}.pid"
    pid = host.run("cat", file).stdout.strip()
    host.run("kill", f"-{number}", pid)
    wait_until(lambda: host.run("test", "-e", f"/proc/{pid}", check=False).returncode != 0)


@dataclass(frozen=True, slots=True)
class Verdict:
    """A message of `corosync-quorumtool -m`. at: its arrival by time.monotonic()."""

    at: float
    nodes: int
    quorate: bool


class CorosyncCluster:
    """A cluster of corosync nodes that use an arbiter. The hosts' numbers are the node ids.

    device: keys of quorum.device.net in corosync.conf, in addition to the host.
    """

    def __init__(self, name: str, hosts: Sequence[NamespaceHost], arbiter: str, **device: str) -> None:
        self.name, self.hosts = name, list(hosts)
        self._device = {"host": arbiter, "algorithm": "ffsplit", "tls": "on", **device}

    def configuration(self) -> str:
        """Return corosync.conf, equal on all nodes."""
        nodes = [f"node {{\nnodeid: {h.number}\nname: {h.name}\nring0_addr: {h.address()}\n}}" for h in self.hosts]
        votes = "votes: 1\n" if self._device["algorithm"] == "ffsplit" else ""
        lines = "\n".join(f"{key}: {value}" for key, value in self._device.items())
        return "\n".join(
            [
                f"totem {{\nversion: 2\ncluster_name: {self.name}\ntransport: knet\n}}",
                "nodelist {",
                *nodes,
                "}",
                "quorum {\nprovider: corosync_votequorum",
                f"device {{\nmodel: net\n{votes}net {{\n{lines}\n}}\n}}\n}}",
                "logging {\nto_syslog: no\nto_logfile: yes\nlogfile: /var/log/corosync.log\ntimestamp: hires\n}\n",
            ]
        )

    def set_up(self, authority: Authority) -> None:
        """Write the configuration and the certificates of all nodes, as their administrators do."""
        first, *others = self.hosts
        request, certificate, key = (first.place / name for name in ("node.crq", "cluster.crt", "node.p12"))
        for host in self.hosts:
            host.run(
                "sh", "-c", "mkdir -p /etc/corosync; cat > /etc/corosync/corosync.conf", stdin=self.configuration()
            )
            host.run("corosync-qdevice-net-certutil", "-i", "-c", str(authority.certificate))
        first.run("corosync-qdevice-net-certutil", "-r", "-n", self.name)
        first.run("cp", f"{_QDEVICE}/qdevice-net-node.crq", str(request))
        authority.sign(request, certificate, self.name)
        first.run("corosync-qdevice-net-certutil", "-M", "-c", str(certificate))
        first.run("cp", f"{_QDEVICE}/qdevice-net-node.p12", str(key))
        for host in others:
            host.run("corosync-qdevice-net-certutil", "-m", "-c", str(key))

    def start(self, *hosts: NamespaceHost) -> None:
        """Start corosync and corosync-qdevice on these hosts, or on all."""
        for host in hosts or self.hosts:
            host.run("mkdir", "-p", "/run/corosync-qdevice")
            host.run("corosync")
            wait_until(lambda host=host: host.run("corosync-quorumtool", "-i", check=False).returncode in (0, 2))
            host.run("corosync-qdevice")

    def quorum(self, host: NamespaceHost) -> str:
        """Return the output of `corosync-quorumtool` that pvecm shows."""
        return host.run("corosync-quorumtool", "-siH", check=False).stdout

    def whole(self) -> bool:
        """Return True if all nodes are together and count the arbiter's vote."""
        row = "    A,V,NMW "
        return all(self.quorum(host).count(row) == len(self.hosts) for host in self.hosts)

    def wait_whole(self, seconds: float = 60) -> None:
        wait_until(self.whole, timeout=seconds)


class Watcher:
    """Collects the verdicts that a node's clients receive, until the host is switched off or `close` is called."""

    def __init__(self, host: NamespaceHost) -> None:
        self.verdicts: list[Verdict] = []
        command = host.command("setpriv", "--pdeathsig", "KILL", "--", "stdbuf", "-oL", "corosync-quorumtool", "-mi")
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()
        wait_until(lambda: self.verdicts)

    def _read(self) -> None:
        assert self._process.stdout is not None
        nodes = 0
        for line in self._process.stdout:
            name, _, value = line.partition(":")
            if name == "Nodes":
                nodes = int(value)
            elif name == "Quorate":
                self.verdicts.append(Verdict(time.monotonic(), nodes, value.strip() == "Yes"))

    def first(self, nodes: int, since: float) -> Verdict | None:
        """Return the first verdict after `since` that this many nodes are quorate."""
        return next((one for one in self.verdicts if one.at > since and one.nodes == nodes and one.quorate), None)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._thread.join()
        assert self._process.stdout is not None
        self._process.stdout.close()
