"""Defines what the source of a transfer sends to its target."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from guests.cluster.tree import Guest
from guests.config.options import Route


@dataclass(frozen=True, slots=True)
class Offer:
    """The start of a migration or of a copy.

    guest:   its file at the revision on which the move depends; for a running guest, with the text as of its start.
    address: the source's address in the network of the route.
    sizes:   the key of each local disk -> its bytes.
    key:     for TLS.
    identities: the key of each local disk -> its identity (guests/qemu/volumes.py).
    ports:   the source's TCP ports, one for each connection. Version 0.3.0 names none.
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
