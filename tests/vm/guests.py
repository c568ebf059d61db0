"""Tries guests on LVM, and their fencing by a watchdog, in two virtual machines: python -m tests.vm.guests DIR

See tests/vm/__main__.py. Node 2 has two of three votes, so it restarts the guests of node 1. The machines' clocks run
in real time, because their emulated watchdogs do.
"""

from __future__ import annotations

import json
import re
import sys
import time
from pathlib import Path

from guests.config.ha_settings import DEFAULT_GRACE_PERIOD
from guests.core.timing import MARGIN
from tests.vm.__main__ import run_on_both
from tests.vm.agent import TIMEOUT
from tests.vm.machines import Machine, build_cluster, build_system, two_machines

PACKAGES = ",qemu-system-x86,qemu-utils,thin-provisioning-tools"
STORAGES = r"lvm: san\n\tvgname san\n\tshared 1\n\nlvmthin: thin\n\tvgname own\n\tthinpool pool\n"
UNIT = "clusterd-guest@100"
ARM = "busctl set-property org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager"
ARM += " RuntimeWatchdogUSec t 10000000"
"""Starts the watchdog. With RuntimeWatchdogSec, it would expire while the emulated systemd loads its units."""


def wait_counting(machine: Machine, vmid: int = 100) -> None:
    console = f"/run/clusterd-guests/{vmid}.console"
    machine.wait_for(f"size=$(stat -c %s {console}) && sleep 1 && [ $(stat -c %s {console}) -gt $size ]")


def start_cluster(one: Machine, two: Machine) -> None:
    run_on_both(one, two, "systemctl enable --now clusterd clusterd-guests && clusterctl wait-quorum")
    one.run("vgcreate -q san /dev/vdb")
    pool = "truncate -s 200M /own && vgcreate -q own $(losetup -f --show /own) && lvcreate -q -L 100M -T own/pool"
    run_on_both(one, two, pool)
    run_on_both(one, two, "clusterctl storage allow lvm:san && clusterctl storage allow lvm:own")
    one.wait_for(f"printf '{STORAGES}' | clusterctl fs put storage.cfg")


def move_and_copy_thin_volumes(one: Machine, two: Machine) -> None:
    one.run("clusterctl guest create 101 --demo --disk thin:4M && clusterctl guest start 101")
    wait_counting(one, 101)
    one.run("clusterctl guest replicate 101 n2 && clusterctl guest migrate 101 n2 --online --max-pause 10")
    wait_counting(two, 101)
    assert re.search(r"changed blocks: 6\d\.\d KiB", two.run("clusterctl guest replicate 101 n1"))
    assert "vm-101-disk-0.copy" in one.run("lvs own")
    two.run("clusterctl guest stop 101 && clusterctl guest destroy 101 --yes")
    assert not any("vm-101" in listed for listed in run_on_both(one, two, "lvs own"))


def protect_only_with_watchdogs(one: Machine, two: Machine) -> None:
    one.run("clusterctl guest create 100 --demo --disk san:4M && clusterctl guest start 100")
    assert "systemd does not use its watchdog" in one.run("! clusterctl ha add 100")
    run_on_both(one, two, ARM)
    assert "watchdogs are running on n1, n2" in one.run("clusterctl ha add 100")
    wait_counting(one)


def kill_guests_of_a_guard_that_hangs(one: Machine, _: Machine) -> None:
    """The host stays, and starts the guest again with a new guard."""
    pid = one.run(f"systemctl show --value -p MainPID {UNIT}").strip()
    one.run("systemctl kill --signal=STOP clusterd-guests-guard")
    one.wait_for(f"test ! -e /proc/{pid}")
    wait_counting(one)


def lose_node_1(one: Machine, two: Machine, fault: str) -> None:
    """Cause a fault. Node 1 must reset itself before node 2 starts the guest, which then moves back."""
    assert one.process is not None
    one.run(f"sync; setsid sh -c 'sleep 1; {fault}' >/dev/null 2>&1 </dev/null &")
    began = time.monotonic() + 1
    one.process.wait(TIMEOUT)
    reset = time.monotonic() - began
    assert two.attempt(f"systemctl is-active {UNIT}")[0] != 0
    two.wait_for(f"systemctl is-active {UNIT}")
    restart = time.monotonic() - began
    print(f"reset after {reset:.1f} s, restart after {restart:.1f} s")
    assert reset < DEFAULT_GRACE_PERIOD + MARGIN < restart
    wait_counting(two)
    assert int(two.run("head -1 /run/clusterd-guests/100.console")) > 1  # it continues from its disk


def reboot_if_a_guest_cannot_be_killed(one: Machine, two: Machine) -> None:
    """Its storage hangs, and its node is cut off."""
    lose_node_1(one, two, "dmsetup suspend san-vm--100--disk--0; ip link set eth0 down")
    one.power_on()
    one.run(f"systemctl is-system-running --wait; {ARM}")
    two.wait_for("clusterctl guest migrate 100 n1 --online --max-pause 10")
    assert json.loads(two.run("clusterctl guest status 100 --json"))["grace_period_s"] == DEFAULT_GRACE_PERIOD
    wait_counting(one)


def reset_by_the_watchdog(one: Machine, two: Machine) -> None:
    """The kernel hangs."""
    lose_node_1(one, two, "echo 0 >/proc/sys/kernel/panic; echo c >/proc/sysrq-trigger")


STEPS = (
    start_cluster,
    move_and_copy_thin_volumes,
    protect_only_with_watchdogs,
    kill_guests_of_a_guard_that_hangs,
    reboot_if_a_guest_cannot_be_killed,
    reset_by_the_watchdog,
)


def main(place: Path) -> None:
    place.mkdir()
    build_system(place, PACKAGES)
    build_cluster(place, ("set", "totem.token", "5000"), ("node", "set", "n2", "--votes", "2"))
    with two_machines(place, watchdog=True) as machines:
        for step in STEPS:
            step(*machines)
            print(f"ok  {step.__name__}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).resolve())
