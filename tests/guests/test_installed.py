"""Guests on hosts with systemd, with the permissions that the installed units give."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.guests.sandbox import check_empty_root
from tests.guests.site import needs_qemu
from tests.harness.examples import example
from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.install.test_installed import CTL, PROGRAM, join_cluster, package, provide_program  # noqa: F401

pytestmark = [
    pytest.mark.system,
    needs_qemu,
    pytest.mark.timeout(300),
    pytest.mark.needs("root"),
]
UNIT = "clusterd-guest@106.service"
SCREEN = """
import ssl
from websockets.sync.client import connect
from clusterd.client import Client

with Client() as client:
    ticket = client.log_in("192.0.2.9", "", client.create_web_link()["secret"])["ticket"]
trusted, headers = ssl.create_default_context(cafile="/etc/pve/pve-root-ca.pem"), {"authorization": f"Bearer {ticket}"}
with connect("wss://127.0.0.1:8006/guests/107/screen", ssl=trusted, additional_headers=headers) as screen:
    print(screen.recv())
    for answer in (b"RFB 003.008\\n", b"\\1", b"\\1"):  # the version, no password, a shared screen
        screen.recv()
        screen.send(answer)
    print(screen.recv())
"""
"""Opens the screen of guest 107 through the web service of this host, and prints its description (RFC 6143, 7.3.2)."""


@pytest.fixture(scope="module")
def nodes(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:  # noqa: F811
    """Yield the nodes uno and tre, each with the bridge vmbr0. Guest 106 runs on uno."""
    with hosts(tmp_path_factory.mktemp("hosts"), ["uno", "tre"], networks=2) as (first, second):
        for host in (first, second):
            provide_program(host, package)
            host.environment["PATH"] = f"/usr/local/bin:{os.environ['PATH']}"
            host.run_line(f"ip address add 10.1.2.{host.number}/24 dev eth1; ip link add vmbr0 up type bridge")
        with boot_systemd(first) as one, boot_systemd(second) as two:
            run_parallel(*(lambda host=host: host.run(f"{PROGRAM}/bin/clusterctl", "install") for host in (one, two)))
            one.run(CTL, "create", "prod")
            join_cluster(two, one)
            for host in (one, two):
                host.run_line("systemctl enable --now clusterd-guests")
            wait_until(
                lambda: one.run(CTL, "guest", "create", "106", "--demo", "--net", "vmbr0", check=False).returncode == 0
            )
            one.run_line("qm start 106")
            yield [one, two]


def owner_first(nodes: list[NamespaceHost]) -> list[NamespaceHost]:
    name = json.loads(nodes[0].run(CTL, "guest", "status", "106", "--json").stdout)["node"]
    return sorted(nodes, key=lambda host: host.name != name)


def main_pid(host: NamespaceHost, unit: str = UNIT) -> str:
    return host.run("systemctl", "show", "--value", "--property=MainPID", unit).stdout.strip()


def counts(host: NamespaceHost) -> str:
    return host.run("cat", "/run/clusterd-guests/106.console").stdout


def wait_counting(host: NamespaceHost) -> None:
    before = len(counts(host))
    wait_until(lambda: len(counts(host)) > before + 30)


def test_qemu_has_no_root_no_files_and_no_network(nodes: list[NamespaceHost]) -> None:
    host, _ = owner_first(nodes)
    pid = main_pid(host)
    status = dict(
        line.split(":\t", 1) for line in host.run("cat", f"/proc/{pid}/status").stdout.splitlines() if ":\t" in line
    )
    assert status["Name"].startswith("qemu-system") and "0" not in status["Uid"].split()
    assert (int(status["CapBnd"], 16), status["NoNewPrivs"], status["Seccomp"]) == (0, "1", "2")
    assert f"/clusterd-guests.slice/{UNIT}" in host.run("cat", f"/proc/{pid}/cgroup").stdout
    assert "eth0" not in host.run("cat", f"/proc/{pid}/net/dev").stdout
    host.run_line("echo secret >/etc/other-disk && chmod 644 /etc/other-disk")
    check_empty_root(lambda line: host.run_line(line).stdout, "/run/clusterd-guests/106", "/etc/other-disk")
    user = "nsenter", "--target", pid, "--mount", "--setuid", status["Uid"].split()[0]
    search = "find / -path /proc -prune -o -path /sys -prune -o -path /usr -prune -o -type d -writable -print"
    assert host.run(*user, "sh", "-c", f"{search} 2>/dev/null; echo done").stdout == "done\n"
    assert host.run(*user, "sh", "-c", ": </dev/ptmx", check=False).returncode != 0
    assert "infinity" not in host.run("systemctl", "show", "--property=MemoryMax,TasksMax", UNIT).stdout
    assert not any(host.run("readlink", f"/proc/{pid}/fd/{one}").stdout.startswith(("/", "socket")) for one in "12")
    assert "master vmbr0" in host.run("ip", "link", "show", "tap106i0").stdout


def test_a_confined_qemu_shows_its_screen_through_another_node(nodes: list[NamespaceHost]) -> None:
    one, tre = nodes
    one.run_line("printf 'kvm: 0\\nmemory: 32\\nname: seen\\n' > /etc/pve/qemu-server/107.conf && qm start 107")
    shown = tre.run(f"{PROGRAM}/bin/python", "-c", SCREEN).stdout
    assert '"node": "uno"' in shown and "QEMU (seen)" in shown
    one.run_line(f"qm stop 107 && {CTL} guest destroy 107 --yes")


def test_r257_the_example_of_the_manual(nodes: list[NamespaceHost]) -> None:
    """The guest announces its address to the new bridge, and leaves no device and no unit behind."""
    one, tre = nodes
    wait_counting(one)
    assert "ready to receive at 10.1.2.2" in one.run_line(example("docs/how-to/migrate-a-vm.md", "qm migrate")).stdout
    wait_counting(tre)
    numbers = list(map(int, (counts(one) + counts(tre)).split()[:-1]))
    assert numbers == list(range(1, len(numbers) + 1))
    mac = one.run_line("qm config 106").stdout.partition("virtio=")[2][:17].lower()
    wait_until(lambda: f"{mac} dev tap106i0" in tre.run("bridge", "fdb", "show").stdout)
    assert "tap106i0" not in one.run("ip", "link").stdout and main_pid(one) == "0"
    assert "clusterd-guest" not in one.run("systemctl", "--failed").stdout
    tre.run(CTL, "guest", "replicate", "106", "uno")
    assert re.search(r"changed blocks: 6\d\.\d KiB", tre.run(CTL, "guest", "replicate", "106", "uno").stdout)


def test_a_restart_touches_no_guest_and_stopping_its_unit_shuts_it_down(nodes: list[NamespaceHost]) -> None:
    """The unit alone cannot start it again."""
    host, _ = owner_first(nodes)
    pid = main_pid(host)
    host.run("systemctl", "restart", "clusterd")
    wait_until(lambda: host.run_line("qm status 106", check=False).stdout == "status: running\n")
    assert main_pid(host) == pid
    host.run("systemctl", "stop", UNIT)
    wait_until(lambda: "powered itself off" in host.run(CTL, "guest", "log", "106").stdout)
    host.run("systemctl", "start", UNIT, check=False)
    wait_until(lambda: main_pid(host) == "0")
    host.run(CTL, "wait-quorum", "--timeout", "30")
    wait_until(lambda: host.run_line("qm start 106", check=False).returncode == 0)


def test_the_end_of_the_guard_kills_the_protected_guests(nodes: list[NamespaceHost]) -> None:
    """These hosts have no watchdog, so the command refuses, and the test marks the guest as the service would.

    A new service replaces the guard, which kills nothing.
    """
    host, _ = owner_first(nodes)
    refusal = host.run(CTL, "ha", "add", "106", check=False).stderr
    assert "2 of the 3 votes" in refusal and "watchdog" in refusal
    host.run("systemctl", "start", "clusterd-guests-guard")
    host.run_line("echo 10 > /run/clusterd-guests/106/patience")
    wait_counting(host)
    fencer, pid = main_pid(host, "clusterd-guests-guard"), main_pid(host)
    host.run("systemctl", "restart", "clusterd-guests")
    wait_until(lambda: main_pid(host, "clusterd-guests-guard") != fencer)
    wait_until(lambda: host.run_line("systemctl is-active clusterd-guests-guard", check=False).stdout == "active\n")
    wait_counting(host)
    assert main_pid(host) == pid and host.run("test", "-e", f"/proc/{fencer}", check=False).returncode == 1
    host.run("systemctl", "kill", "--signal=STOP", "clusterd-guests-guard")
    wait_until(lambda: main_pid(host) == "0")
    assert host.run_line("systemctl show --value --property=Result clusterd-guests-fence").stdout == "success\n"


def test_a_host_that_has_left_starts_no_guest_and_uninstalling_shuts_them_down(nodes: list[NamespaceHost]) -> None:
    """The cluster may have taken its guests."""
    host, _ = owner_first(nodes)
    host.run_line("echo 'onboot: 1' >> /etc/pve/qemu-server/106.conf")
    host.run(CTL, "leave", "--force", "--yes")
    host.run_line("systemctl stop clusterd-guests; rm /run/clusterd-guests/boot; systemctl start clusterd-guests")
    wait_until(lambda: "starting no guests" in host.run("journalctl", "-u", "clusterd-guests").stdout)
    assert main_pid(host) == "0"
    host.run_line("qm start 106")
    wait_counting(host)
    host.run(CTL, "uninstall")
    assert "qemu-system" not in host.run("ps", "-e").stdout
