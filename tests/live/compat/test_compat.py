"""Programs written for corosync and pmxcfs run on clusterd, also while it restarts."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.compat_hosts import compat_hosts, start_listeners, stop_listener
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import client_of
from tests.harness.waiting import wait_until
from tests.live.compat import bad_programs
from tests.live.compat.test_cpg import Program

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(200),
    pytest.mark.needs("root", "libqb"),
]
_CLIENT = """
import os, select, sys, time
from tests.clusterd.compat.ipc.libqb import LibqbClient
uid = int(sys.argv[1])
if uid:
    os.setgid(uid)
    os.setuid(uid)
client = LibqbClient("pve2", 65536)
assert client.call(1).startswith(b"\\1\\0\\0\\0")  # the versions of all files
print("answered", flush=True)
if "wait" in sys.argv:
    select.select([client.fileno()], [], [])
    print("disconnected", flush=True)
"""


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceHost]:
    with compat_hosts(tmp_path_factory.mktemp("compat"), 1) as (one,):
        yield one


def run_client(host: NamespaceHost, *words: str, check: bool = True) -> str:
    done = host.run(sys.executable, "-c", _CLIENT, *words, check=check)
    return done.stdout + done.stderr


def test_proxmox_programs_are_answered(host: NamespaceHost) -> None:
    assert run_client(host, "0").split() == ["answered"]


def test_other_users_are_refused(host: NamespaceHost) -> None:
    assert "PermissionError" in run_client(host, "65534", check=False)
    assert "uid 65534, gid 65534) refused" in host.run("cat", "/var/lib/clusterd/clusterd.log").stdout


def test_programs_connect_again_after_a_restart_of_clusterd(host: NamespaceHost) -> None:
    """A new program waits until the node is in a ring."""
    client = host.start_command(sys.executable, "-c", _CLIENT, "0", "wait")
    assert client.stdout is not None
    assert client.stdout.readline() == "answered\n"
    with client_of(host) as daemon:
        pid = daemon.status()["node"]["pid"]
    host.run("kill", "-KILL", str(pid))
    assert client.stdout.readline() == "disconnected\n"
    host.control_service("start")
    assert run_client(host, "0").split() == ["answered"]
    wait_until(lambda: host.run("find", "/dev/shm", "-type", "f").stdout == "")  # no files are left


def test_bad_programs_are_logged_once_and_disturb_nobody(host: NamespaceHost) -> None:
    """Each one runs twice. Meanwhile, another program stays in its group."""
    witness = Program(host, "group")
    witness.read_change(1)
    host.run(sys.executable, "-m", "tests.live.compat.bad_programs", *(2 * list(bad_programs.REASONS)))
    log = host.run_line("cat /var/lib/clusterd/clusterd.log /var/log/clusterd-compat-*.log").stdout
    for reason in (reason for reasons in bad_programs.REASONS.values() for reason in reasons):
        assert len(re.findall(reason, log)) == 1, (reason, log)
    assert "internal error" not in log
    witness.command("send 1 7")
    assert witness.read_until(lambda event: "message" in event)["message"][:2] == [1, 7]  # nothing of the dead ones
    witness.command("exit")
    wait_until(lambda: host.run("find", "/dev/shm", "-type", "f").stdout == "")


def test_full_shared_memory_affects_only_new_programs(host: NamespaceHost) -> None:
    """A connected program can still use all of its buffers. The others are refused, and the log has the reason once."""
    witness = Program(host, "survivor")
    witness.read_change(1)
    host.run_line("mount -o remount,size=16M /dev/shm && ! cat /dev/zero >/dev/shm/filler")
    for _ in range(2):
        assert host.run("corosync-cpgtool", check=False).returncode > 0  # not killed by a signal
    witness.command("send 3 900000")
    for _ in range(3):
        witness.read_until(lambda event: "message" in event)
    assert "/dev/shm is almost full" in host.ctl("compat", "status", check=False).stdout
    host.run("rm", "/dev/shm/filler")
    assert "survivor" in host.run("corosync-cpgtool").stdout
    assert host.run("cat", "/var/log/clusterd-compat-corosync.log").stdout.count("refused: a connection needs") == 1
    witness.command("exit")


@pytest.mark.needs("dlm_controld")
def test_dlm_finds_its_nodes(host: NamespaceHost) -> None:
    """Without the kernel's lock manager, DLM's daemon ends after it has read the cluster's nodes."""
    words = ("timeout", "20", "dlm_controld", "-D", "--enable_fencing", "0")
    lines = [line.partition(" ")[2] for line in host.run(*words, check=False).stderr.splitlines()]
    assert "our_nodeid 1" in lines and "node_config 1" in lines


def test_stopped_service_disconnects_its_programs(host: NamespaceHost) -> None:
    """Proxmox VE's programs wait for the service while a certain file exists."""
    client = host.start_command(sys.executable, "-c", _CLIENT, "0", "wait")
    assert client.stdout is not None
    assert client.stdout.readline() == "answered\n"
    stop_listener(host, "pve2")
    assert client.stdout.readline() == "disconnected\n"
    flag = Path("/run/pve-cluster/cfs-restart-flag")
    host.run("test", "-e", str(flag))
    stop_listener(host, "corosync")
    start_listeners(host)
    host.run("test", "!", "-e", str(flag))
    second = host.run("clusterd-compat", "pve2", check=False)
    assert second.returncode == 2
    assert re.search(r"already accepts programs for pve2 \(pid \d+\); stop pmxcfs", second.stdout + second.stderr)
