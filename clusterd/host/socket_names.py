"""Binds libqb's socket names, and keeps them bound while this service restarts.

The names are in the abstract namespace, which has no permissions. Any local user could bind a free name, impersonate
the service, and deceive programs that run as root. To prevent this, systemd keeps the listening sockets open across
restarts (sd_notify(3), FDSTORE). The sockets also stay open when this process re-executes itself to run a new version.
The names are released only when the service is stopped.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
from pathlib import Path
from typing import NamedTuple

_NAME_LENGTH = 108
_BACKLOG = 1024
"""As many programs as the daemon serves. libqb does not wait for room in the backlog."""
_UCRED = struct.Struct("=iII")


class NameTaken(Exception):  # noqa: N818
    """Raised if another process has already bound one of libqb's socket names."""


class Holder(NamedTuple):
    """The process that listens on one of libqb's socket names."""

    pid: int
    uid: int


def listen(service: str) -> socket.socket:
    """Return the listening socket for a libqb service, reusing an inherited socket if possible. Raises NameTaken."""
    sock = _inherited(service) or _bind(service)
    sock.setblocking(False)
    sock.listen(_BACKLOG)  # on an inherited socket, this updates the process id that programs see
    return sock


def find_holder(service: str) -> Holder | None:
    """Return the process that listens on a libqb service's socket, or None if there is none."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)  # a listener that hangs has a full backlog
        try:
            probe.connect(_address(service))
        except OSError:
            return None
        pid, uid, _ = _UCRED.unpack(probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return Holder(pid, uid)


def _address(service: str) -> bytes:
    return b"\0" + service.encode().ljust(_NAME_LENGTH - 1, b"\0")


def _inherited(service: str) -> socket.socket | None:
    """Return the socket with this name that systemd or the previous version has left open, or None."""
    for entry in list(Path("/proc/self/fd").iterdir()):
        with contextlib.suppress(OSError):  # closed by now, or not a socket
            number = int(entry.name)
            if os.get_inheritable(number):
                sock = socket.socket(fileno=number)
                try:
                    if sock.getsockname() == _address(service):
                        os.set_inheritable(number, False)
                        return socket.socket(fileno=sock.detach())
                finally:
                    sock.detach()
    return None


def _bind(service: str) -> socket.socket:
    sock = socket.socket(socket.AF_UNIX)
    try:
        sock.bind(_address(service))
    except OSError as error:
        sock.close()
        if error.errno != errno.EADDRINUSE:
            raise
        raise NameTaken(f"{_describe_holder(service)}, then start this service again") from None
    return sock


def _describe_holder(service: str) -> str:
    holder = find_holder(service)
    if holder is None:
        return f"another process has the socket name {service}; find it with `ss -xap | grep @{service}`, stop it"
    if holder.uid:
        return (
            f"process {holder.pid} of user {holder.uid} has taken the socket name {service}; run `kill -9 {holder.pid}`"
        )
    program = "pmxcfs" if service == "pve2" else "corosync"
    return f"another process already accepts programs for {service} (pid {holder.pid}); stop {program}"
