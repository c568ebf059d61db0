"""A guest's file yields the CPU and the timers that Proxmox VE gives it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from guests.config.machine import parse_machine
from guests.qemu.command_line import Descriptors, guest_arguments
from guests.qemu.cpu import cpu_option

KVM = "+kvm_pv_eoi +kvm_pv_unhalt"
DEFAULT = f"kvm64 +lahf_lm +sep {KVM} enforce"
VISTA = "hv_reset hv_runtime hv_spinlocks=0x1fff hv_time hv_vapic hv_vpindex"
WINDOWS_7 = f"{VISTA} hv_ipi hv_relaxed hv_stimer hv_synic"


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("", DEFAULT),
        ("cpu: flags=+aes", f"{DEFAULT} +aes"),
        ("kvm: 0", "qemu64"),
        ("kvm: 0|cpu: kvm64|ostype: win10", "kvm64 +lahf_lm +sep"),
        ("kvm: 0|cpu: host", "max"),
        ("cpu: host,hidden=1,flags=+virt-ssbd", f"host {KVM} +virt-ssbd kvm=off"),
        ("cpu: x86-64-v2,flags=-popcnt", f"qemu64 -popcnt +pni +sse4.1 +sse4.2 +ssse3 {KVM} enforce"),
        ("cpu: Skylake-Server-v4", f"Skylake-Server-v4 vendor=GenuineIntel {KVM} enforce"),
        ("cpu: Opteron_G3", f"Opteron_G3 vendor=AuthenticAMD -rdtscp {KVM} enforce"),
        ("ostype: solaris", f"{DEFAULT} -x2apic"),
        ("ostype: solaris|cpu: flags=+x2apic", f"{DEFAULT} +x2apic"),
        ("ostype: wxp", DEFAULT),
        ("ostype: w2k8", f"{DEFAULT} {VISTA}"),
        ("ostype: win7|bios: ovmf", DEFAULT),
        ("ostype: win10", f"{DEFAULT} {WINDOWS_7}"),
        ("ostype: win11|bios: ovmf|cpu: flags=+hv-tlbflush", f"{DEFAULT} {WINDOWS_7} +hv-tlbflush"),
    ],
)
def test_the_cpu(keys: str, expected: str) -> None:
    model, *features = cpu_option(parse_machine(100, keys.replace("|", "\n"))).split(",")
    expected_model, *expected_features = expected.split()
    assert model == expected_model
    assert sorted(features) == sorted(expected_features)


def read_options(keys: str, level: int) -> dict[str, str]:
    machine = replace(parse_machine(100, keys.replace("|", "\n")), level=level)
    words = guest_arguments(machine, Descriptors({"monitor": 3, "power": 4}, {}, {}), incoming=False)
    return {option: words[words.index(option) + 1] for option in ("-cpu", "-machine", "-global") if option in words}


def test_windows_has_no_hpet_and_lost_ticks_are_discarded() -> None:
    options = read_options("ostype: win10", level=3)
    assert "hpet=off" in options["-machine"].split(",")
    assert options["-global"] == "kvm-pit.lost_tick_policy=discard"
    assert read_options("ostype: l26", level=3).keys() == {"-cpu", "-machine"}


@pytest.mark.parametrize(
    ("keys", "cpu"),
    [
        ("", "kvm64,enforce"),
        ("kvm: 0", "kvm64"),
        ("kvm: 0|cpu: host", "max"),
        ("cpu: Penryn,flags=+aes,hidden=1", "Penryn,+aes,kvm=off,enforce"),
        ("cpu: host|ostype: win10", "host,hv_relaxed,hv_vapic,hv_time,hv_spinlocks=0x1fff,enforce"),
        ("ostype: wxp", "kvm64,hv_relaxed,hv_vapic,hv_time,hv_spinlocks=0x1fff,enforce"),
    ],
)
def test_a_vm_that_version_0_4_has_started_keeps_its_hardware(keys: str, cpu: str) -> None:
    assert read_options(keys, level=2) == {"-cpu": cpu, "-machine": "pc,suppress-vmdesc=on"}
