"""Powers this host off through clusterd-power.socket, which only root and the daemon's user can reach."""

from __future__ import annotations

import os
import socket

SOCKET = "/run/clusterd-power.sock"
KEY = "clusterd/power"
"""The status value that a node has if it can power its host off. In a lab, the end of the daemon counts as that."""


def is_available() -> bool:
    """Return True if this process may ask systemd to power the host off."""
    return os.access(SOCKET, os.W_OK)


def power_off() -> None:
    """Ask systemd to stop all units and to power the host off. This call does not block. Raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection:
        connection.connect(SOCKET)
        connection.send(b"poweroff\n")
