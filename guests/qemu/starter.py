"""Runs inside the unit clusterd-guest@.service: becomes QEMU, and shuts the guest down with its host.

The unit has no access to disks or networks. Its standard input is a socket on which the service passes the command line
and the open descriptors. So `systemctl start` alone cannot start a guest that belongs to another node.
"""

from __future__ import annotations

import fcntl
import json
import os
import select
import socket
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from clusterd.host import kernel
from guests.qemu.places import Places, read_record

_MAX_DESCRIPTORS = 253  # SCM_MAX_FD
_QUIT_TIMEOUT = 20.0


def send_launch(connection: socket.socket, command: Sequence[str], descriptors: Sequence[int], log: int) -> None:
    """Pass a command line to `become_qemu`. The descriptors keep their numbers. log: receives QEMU's messages."""
    socket.send_fds(connection, [b"\n"], [log, *descriptors])
    connection.sendall(json.dumps({"command": command, "numbers": descriptors}).encode())
    connection.shutdown(socket.SHUT_WR)


def become_qemu() -> NoReturn:
    """Receive the command line and the descriptors from standard input, and execute QEMU."""
    if not stat.S_ISSOCK(os.fstat(0).st_mode):
        raise SystemExit("only clusterd-guests can start this unit: run `clusterctl guest start`")
    with socket.socket(fileno=os.dup(0)) as connection, connection.makefile("rb") as stream:
        _, received, _, _ = socket.recv_fds(connection, 1, _MAX_DESCRIPTORS)
        launch = json.load(stream)
    numbers = [2, *launch["numbers"]]
    above = max(*numbers, *received) + 1
    parked = [fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, above) for descriptor in received]
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.closerange(3, above)
    for descriptor, number in zip(parked, numbers, strict=True):
        os.dup2(descriptor, number)
    os.execv(launch["command"][0], launch["command"])


def power_off(places: Places, name: str) -> None:
    """Press a guest's power button, and end QEMU if the guest has not shut down after its time."""
    process = places.process(name)
    if process is None or process.is_paused():
        return
    folder = places.run / name
    with suppress(OSError):  # QEMU has ended
        ended = kernel.open_process(process.pid)
        if _execute(folder, "query-status").get("running"):
            _execute(folder, "system_powerdown")
            select.select([ended], [], [], read_record(folder / "launch")["down"])
        _execute(folder, "quit")
        select.select([ended], [], [], _QUIT_TIMEOUT)


def _execute(folder: Path, command: str) -> dict[str, object]:
    """Run a QMP command on QEMU's second monitor. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as lines:
        connection.settimeout(_QUIT_TIMEOUT)
        connection.connect(str(folder / "power"))
        connection.sendall(b'{"execute": "qmp_capabilities"}{"execute": "%s", "id": 1}' % command.encode())
        return next((answer.get("return", {}) for answer in map(json.loads, lines) if "id" in answer), {})
