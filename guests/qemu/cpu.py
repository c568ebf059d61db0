"""Chooses the virtual CPU of a VM, so that a configuration file yields the same CPU as in Proxmox VE. No I/O.

Sources: qm.conf(5) of Proxmox VE, the command lines that `qm showcmd` prints, and QEMU's docs/system/i386/hyperv.
"""

from __future__ import annotations

import re

from guests.config.machine import PROXMOX_CPU_LEVEL, Machine

_HYPER_V = {
    6: ("hv_spinlocks=0x1fff", "hv_vapic", "hv_time", "hv_reset", "hv_vpindex", "hv_runtime"),
    7: ("hv_relaxed", "hv_synic", "hv_stimer", "hv_ipi"),
}
"""A version of Windows -> the Hyper-V enlightenments that it and all later versions get."""
_VENDORS = {
    "AuthenticAMD": r"athlon|phenom|Opteron|EPYC",
    "GenuineIntel": r"486|pentium|core|Conroe|Penryn|Nehalem|Westmere|Knights|\w+(Bridge|well|lake|Rapids|Forest)",
}
"""A vendor -> the beginnings of the names of its models. With KVM, QEMU would otherwise report the host's vendor."""


def cpu_option(machine: Machine) -> str:
    """Return the value of QEMU's option `-cpu`."""
    if machine.level < PROXMOX_CPU_LEVEL:
        return _cpu_option_of_level_2(machine)

    default_model = "kvm64" if machine.kvm else "qemu64"
    model, *configured = machine.cpu or (default_model,)
    if model == "host" and not machine.kvm:
        model = "max"  # `host` requires KVM

    # The file has the last word. QEMU itself would always let `-feature` win over `+feature`.
    features = {}
    for feature in (*_implied_features(machine, model), *configured):
        name = feature.lstrip("+-").partition("=")[0].replace("_", "-")
        features[name] = feature

    # Files with `host` often list the flags of several CPU generations, of which a host has only some.
    is_enforced = machine.kvm and model != "host"
    return ",".join([model, *features.values(), *(["enforce"] if is_enforced else [])])


def _implied_features(machine: Machine, model: str) -> list[str]:
    """Return the features that a VM gets without asking for them."""
    features = []
    if model == "kvm64":
        features.append("+lahf_lm")  # 64-bit Windows does not boot without it
    if model in ("kvm64", "kvm32"):
        features.append("+sep")
    if model.startswith("Opteron"):
        features.append("-rdtscp")
    if machine.ostype == "solaris":
        features.append("-x2apic")

    for vendor, models in _VENDORS.items():
        if re.match(models, model):
            features.append(f"vendor={vendor}")

    if machine.kvm:
        features += ["+kvm_pv_eoi", "+kvm_pv_unhalt", *_enlightenments(machine)]
    return features


def _enlightenments(machine: Machine) -> list[str]:
    if machine.firmware and machine.windows < 8:  # these versions do not boot by UEFI with them
        return []
    return [feature for version, features in _HYPER_V.items() if machine.windows >= version for feature in features]


def _cpu_option_of_level_2(machine: Machine) -> str:
    """Return the CPU of a VM that version 0.4.0 has started. It must not change while the VM runs."""
    model, *features = machine.cpu or ("kvm64",)
    if machine.kvm:
        if machine.ostype.startswith("w"):
            features += ["hv_relaxed", "hv_vapic", "hv_time", "hv_spinlocks=0x1fff"]
        features.append("enforce")
    elif model == "host":
        model = "max"
    return ",".join([model, *features])
