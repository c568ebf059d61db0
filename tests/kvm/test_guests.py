"""VMs run with KVM and vhost, on Debian's own kernel and with the installed package."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from tests.guests.sandbox import check_empty_root
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until
from tests.kvm.host import LINUX, boot_host, build_host
from tests.vm.agent import TIMEOUT, EmulatedMachine

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(1800),  # the first run downloads two systems, and compiles the package
    pytest.mark.needs("root", "mmdebstrap", "qemu-system-x86_64", str(ROOT / "build/linux/guest.qcow2")),
]
ADDRESS = "10.101.0.50"
CPU = "cpu=kvm64,flags=-vme"
"""The default CPU, without the one feature that the host's emulator lacks."""


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmulatedMachine]:
    """Yield a cluster of one node, which has the bridge vmbr0."""
    place = tmp_path_factory.mktemp("kvm")
    build_host(place)
    with boot_host(place) as booted:
        booted.run("ip link add vmbr0 up type bridge && ip address add 10.101.0.1/24 dev vmbr0")
        booted.run("clusterctl create prod --link0 10.101.0.1")
        booted.run("systemctl enable --now clusterd-guests")
        assert "compiled" in booted.run("clusterctl version")
        yield booted


class Linux:
    """A VM with the small Linux from tests/guests/linux."""

    def __init__(self, host: EmulatedMachine, vmid: int) -> None:
        self.host = host
        self.vmid = vmid
        self.unit = f"clusterd-guest@{vmid}"
        self.console = f"/run/clusterd-guests/{vmid}.console"

    def start(self) -> None:
        """Start the VM, and wait until it has booted."""
        self.host.run(f"clusterctl guest start {self.vmid}")
        self.host.wait_for(f"grep 'the guest is ready' {self.console}")
        self.host.run("ip neighbour flush dev vmbr0")

    def run(self, line: str) -> str:
        """Run a command line in the VM, through its network interface. Return the output."""
        request = shlex.quote(f"{line}\nexit")
        client = f"exec 3<>/dev/tcp/{ADDRESS}/23 && echo {request} >&3 && cat <&3"
        return self.host.run(f"bash -c {shlex.quote(client)}").strip()

    def check_writer(self) -> None:
        """Wait until the writer has read all of its blocks again, and check that none was lost."""

        def count_writes() -> int:
            return int(self.run("sleep 1; cat /tmp/writer || echo 0").split()[0])

        first = count_writes()
        wait_until(lambda: count_writes() > first + 256, "256 writes", TIMEOUT)
        _, lost = self.run("cat /tmp/writer").split()
        assert lost == "0"


def run_guest_command(host: EmulatedMachine, words: str) -> Any:
    return json.loads(host.run(f"clusterctl guest {words} --json 2>/dev/null"))


@pytest.fixture
def linux(host: EmulatedMachine) -> Iterator[Linux]:
    """Yield a stopped VM without a guest agent. Stop all VMs afterwards."""
    vmid = run_guest_command(host, f"create --memory 192 --import {LINUX} --net vmbr0")["id"]
    host.run(f"clusterctl guest set {vmid} {CPU} vga=serial0 agent=0 smbios1=serial={ADDRESS}")
    yield Linux(host, vmid)
    host.run("systemctl kill --signal=KILL 'clusterd-guest@*'")


def test_a_vm_uses_kvm_and_vhost_and_is_backed_up_while_it_writes(host: EmulatedMachine, linux: Linux) -> None:
    host.run(f"clusterctl guest set {linux.vmid} agent=1")
    linux.start()
    pid = host.run(f"systemctl show --value --property=MainPID {linux.unit}").strip()
    assert "anon_inode:kvm-vcpu:0" in host.run(f"ls -l /proc/{pid}/fd")
    assert f"vhost-{pid}" in host.run("ps -eLo comm").split()

    assert "lahf_lm" in linux.run("grep flags /proc/cpuinfo").split()
    host.run("mkdir -p /tank && echo secret >/tank/other-disk && chmod -R a+rX /tank")
    check_empty_root(host.run, f"/run/clusterd-guests/{linux.vmid}", "/tank/other-disk")

    linux.run("writer /data/blocks </dev/null >/dev/null 2>&1 &")
    linux.check_writer()
    linux.run("echo only-in-the-cache >/data/late")
    made = run_guest_command(host, f"backup {linux.vmid}")
    assert made["frozen"]
    linux.check_writer()

    host.run(f"clusterctl guest stop {linux.vmid} && clusterctl guest destroy {linux.vmid} --yes")
    restored = Linux(host, run_guest_command(host, f"restore {made['backup']}")["id"])
    restored.start()
    assert restored.run("cat /data/late") == "only-in-the-cache"


def test_stopping_the_unit_presses_the_power_button(host: EmulatedMachine, linux: Linux) -> None:
    """`systemctl stop` also succeeds if it has killed the VM, so only the VM can tell."""
    linux.start()
    linux.run("echo only-in-the-cache >/data/late")

    host.run(f"systemctl stop {linux.unit}")
    assert "reboot: Power down" in host.run(f"cat {linux.console}")
    host.wait_for(f"clusterctl guest log {linux.vmid} | grep 'powered itself off'")

    linux.start()
    assert linux.run("cat /data/late") == "only-in-the-cache"


def test_kvm_accepts_the_hardware_for_windows(host: EmulatedMachine) -> None:
    vmid = run_guest_command(host, "create --demo")["id"]
    host.run(f"clusterctl guest set {vmid} kvm=1 {CPU} ostype=win11 && clusterctl guest start {vmid}")
    host.wait_for(f"grep '^10' /run/clusterd-guests/{vmid}.console")
    host.run(f"clusterctl guest stop {vmid}")
