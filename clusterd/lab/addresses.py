"""Finds a free range of loopback addresses for a new lab: 127.B.LINK.NODE, UDP port 5405 + LINK.

The web interface of a node uses the address of link 0.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator

from clusterd.client.errors import Conflict, Failed
from clusterd.config.defaults import WEB_PORT
from transport.ids import FIRST_PORT

FIRST_BASE, LAST_BASE = 77, 254


@contextlib.contextmanager
def reserve_base(wanted: int | None, nodes: int, links: int, taken: set[int]) -> Iterator[int]:
    """Reserve an address range 127.BASE.x.x for the `with` block. Yield the requested base, or the first free one.

    The reservation is an abstract Unix socket, so it applies to all users and is released when the process exits.
    Like the addresses, it is local to the network namespace.

    taken: the bases of all existing labs, including stopped ones.
    Raises Conflict if the requested range is in use, and Failed if no range is free.
    """
    for base in range(FIRST_BASE, LAST_BASE + 1) if wanted is None else [wanted]:
        if base in taken:
            continue
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as reservation:
            try:
                reservation.bind(f"\0clusterd-lab-base-{base}")
            except OSError:
                continue
            if _is_free(base, nodes, links):
                yield base
                return
    if wanted is not None:
        raise Conflict(f"addresses 127.{wanted}.LINK.NODE are in use", "omit --base to use the first free range")
    ports = f"UDP ports {FIRST_PORT} to {FIRST_PORT + links - 1}"
    raise Failed(
        f"no free addresses from 127.{FIRST_BASE} upwards", f"stop the process that uses {ports} on all addresses"
    )


def _is_free(base: int, nodes: int, links: int) -> bool:
    for link in range(links):
        for node in range(1, nodes + 1):
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
                try:
                    probe.bind((f"127.{base}.{link}.{node}", FIRST_PORT + link))
                except OSError:
                    return False
    return True


def listen_for_browsers(address: str) -> socket.socket:
    """Listen on the web interface's usual port or, if that is taken, on any free port. Raises OSError."""
    try:
        return socket.create_server((address, WEB_PORT))
    except OSError:
        return socket.create_server((address, 0))
