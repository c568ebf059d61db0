"""Runs programs that were written for corosync and pmxcfs on clusterd, on simulated hosts (tests/harness/hosts.py).

    with compat_hosts(tmp_path, 3) as (one, two, three):
        assert "Quorate:          Yes" in one.run("corosync-quorumtool", "-s").stdout

The hosts form one cluster, and clusterd-compat accepts the programs of corosync and of pmxcfs on each of them. Any
program of Debian runs unmodified: `run` waits for it, and `start_command` runs it in the background until the host is
switched off. Each host has its own /run, /dev/shm, /etc, /var/lib and /var/log, so that daemons such as pacemakerd can
run on all of them. Node N has the address 10.100.0.N. `host.power_off()` kills a node; `start(host)` brings it back.

The log of clusterd is /var/lib/clusterd/clusterd.log, those of clusterd-compat are /var/log/clusterd-compat-*.log.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clusterd.control.compat_services import SERVICES
from tests.harness.arbitrated import create_cluster
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until


@contextmanager
def compat_hosts(
    place: Path, count: int, name: str = "prod", beside_proxmox: bool = False
) -> Iterator[list[NamespaceHost]]:
    """Yield the hosts of a running cluster. They are called n1, n2, ...

    place: an empty directory.
    name:  the name of the cluster.
    beside_proxmox: whether pveproxy seems to be installed on the last host, so that its group may read files there.
    """
    with hosts(place, [f"n{number}" for number in range(1, count + 1)]) as made:
        if beside_proxmox:
            made[-1].run("touch", "/usr/local/sbin/pveproxy")
        create_cluster(name, made)
        for host in made:
            start_listeners(host)
        yield made


def start_listeners(host: NamespaceHost) -> None:
    """Start clusterd-compat for all programs, and wait until it accepts them."""
    for program in SERVICES:
        log = f"/var/log/clusterd-compat-{program}.log"
        host.run_line(
            f"setsid clusterd-compat {program} >{log} 2>&1 </dev/null & echo $! >/run/clusterd-compat-{program}.pid"
        )
        wait_until(lambda log=log: "accepting programs" in host.run("cat", log).stdout)


def stop_listener(host: NamespaceHost, program: str, signal: str = "TERM") -> None:
    """Stop clusterd-compat for `corosync` or `pve2`, as `systemctl stop` does, and wait until it has ended."""
    pid = host.run("cat", f"/run/clusterd-compat-{program}.pid").stdout.strip()
    host.run("kill", f"-{signal}", pid)
    wait_until(lambda: host.run("test", "-e", f"/proc/{pid}", check=False).returncode != 0)


def start(host: NamespaceHost) -> None:
    """Switch a host on after `power_off`, with clusterd and clusterd-compat."""
    host.power_on()
    start_listeners(host)
