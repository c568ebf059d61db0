"""Defines the request that one node sends to another to start a migration or to update a replica."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from guests.cluster.tree import Guest
from guests.config.machine import LEVEL
from guests.config.options import Route


@dataclass(frozen=True, slots=True)
class Offer:
    """The request that starts a migration or the update of a replica.

    guest:      the guest's configuration file at the expected revision. If the guest is running, `text` is the
                configuration that it was started with.
    address:    the source's address in the network used for the transfer.
    sizes:      disk key -> size in bytes, for each local disk.
    key:        the pre-shared key for TLS.
    identities: disk key -> volume ID (`Volumes.identify`), for each local disk.
    ports:      the source's TCP ports, one for each connection.
    known:      the generations of the target's replica since which the source has tracked the changed blocks.
    """

    guest: Guest
    route: Route
    address: str
    sizes: dict[str, int]
    key: bytes = field(repr=False)
    identities: dict[str, str] = field(default_factory=dict)
    ports: list[int] = field(default_factory=list)
    known: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class HostHardware:
    """The parts of a running guest's hardware that depend on its host.

    chipset: QEMU's machine type, with its version.
    vendor:  the vendor of the host's CPU.
    level:   see guests/config/machine.py.
    """

    chipset: str
    vendor: str
    level: int = LEVEL


def cpu_vendor() -> str:
    """Return the vendor of this host's CPU, such as `GenuineIntel`, or "" if the kernel names none."""
    cpuinfo = Path("/proc/cpuinfo").read_text()
    after_key = cpuinfo.partition("vendor_id")[2]
    rest_of_line = after_key.partition("\n")[0]
    return rest_of_line.strip(" \t:")
