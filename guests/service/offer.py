"""Defines what the source of a transfer sends to its target."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from guests.cluster.tree import Guest
from guests.config.options import Route


@dataclass(frozen=True, slots=True)
class Offer:
    """The request that starts a migration or a copy.

    guest:      the guest's file at the expected revision. For a running guest, the text is that of its start.
    address:    the source's address in the network of the route.
    sizes:      the key of each local disk -> its size in bytes.
    key:        the pre-shared key for TLS.
    identities: the key of each local disk -> its id (`Volumes.identify`).
    ports:      the source's TCP ports, one for each connection. Version 0.3.0 sends none.
    """

    guest: Guest
    route: Route
    address: str
    sizes: dict[str, int]
    key: bytes = field(repr=False)
    identities: dict[str, str] = field(default_factory=dict)
    ports: list[int] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Processor:
    """The parts of a running guest's hardware that depend on its host.

    chipset: QEMU's machine type, with its version.
    vendor:  the maker of the host's processors.
    """

    chipset: str
    vendor: str


def processor_vendor() -> str:
    return Path("/proc/cpuinfo").read_text().partition("vendor_id")[2].partition("\n")[0].strip(" \t:")
