"""Executes QEMU with its limits applied, and shuts the VM down when the host shuts down.

This code runs in clusterd-guest@.service, which has no access to disks or networks. The unit's standard input is a
socket over which clusterd-guests passes QEMU's command line and open file descriptors. `systemctl start` alone
therefore cannot start a VM that belongs to another node.
"""

from __future__ import annotations

import fcntl
import json
import os
import resource
import select
import socket
import stat
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, NoReturn

from clusterd.control import sockets
from clusterd.host import kernel
from guests.qemu.agent import request_shutdown
from guests.qemu.call_filter import install_filter
from guests.qemu.empty_root import enter_empty_root
from guests.qemu.output import relay_output
from guests.qemu.paths import HostPaths, read_record
from guests.qemu.tpm import start_tpm

BUTTON_INTERVAL = 5.0
"""Seconds after which the power button is pressed again. A VM does not notice it while it boots."""
_MAX_DESCRIPTORS = 253  # SCM_MAX_FD
_QUIT_TIMEOUT = 20.0  # seconds
_MAX_ANSWER = 64 << 10  # bytes, with the events before it


class Launch(NamedTuple):
    """The command line, the open files and the limits of a QEMU.

    descriptors: the descriptors that QEMU inherits, with the same numbers.
    log:         the file for QEMU's messages.
    console:     the file for the VM's serial console, if any; one of `descriptors`.
    lock:        a locked file that stays open until all output has been written to the log and the console.
    limits:      pairs of a resource (setrlimit(2)) and its limit.
    lifeline:    the read end of a pipe, if any; one of `descriptors`. Closing the write end kills QEMU.
    tpm:         the arguments of `start_tpm`, if the VM has a TPM. Their descriptors are among `descriptors`.
    """

    command: list[str]
    descriptors: list[int]
    log: int
    console: int | None
    lock: int
    limits: list[tuple[int, int]]
    lifeline: int | None = None
    tpm: tuple[list[str], int, int] | None = None


def send_launch(connection: socket.socket, launch: Launch) -> None:
    """Send the command line and the descriptors to the process that runs `become_qemu`."""
    numbers = [*launch.descriptors, launch.lock]
    socket.send_fds(connection, [b"\n"], [launch.log, *numbers])

    message = {**launch._asdict(), "numbers": numbers}
    connection.sendall(json.dumps(message).encode())
    connection.shutdown(socket.SHUT_WR)


def become_qemu() -> NoReturn:
    """Receive the command line and the descriptors from standard input, and execute QEMU."""
    if not stat.S_ISSOCK(os.fstat(0).st_mode):
        raise SystemExit("only clusterd-guests can start this unit: run `clusterctl guest start`")

    with socket.socket(fileno=os.dup(0)) as connection, connection.makefile("rb") as stream:
        _, received, _, _ = socket.recv_fds(connection, 1, _MAX_DESCRIPTORS)
        launch = json.load(stream)

    # The first descriptor is the log, which becomes standard error.
    _renumber_descriptors(received, [2, *launch["numbers"]])

    outputs = [2]
    if launch["console"]:
        outputs.append(launch["console"])
    relay_output(outputs, launch["lock"])

    # The restrictions come first, so that swtpm inherits them too.
    _restrict(launch["limits"])
    if launch.get("tpm"):
        start_tpm(*launch["tpm"])

    os.dup2(2, 1)  # instead of the journal
    command = launch["command"]
    os.execve(command[0], command, {})


def _renumber_descriptors(received: list[int], numbers: list[int]) -> None:
    """Give the received descriptors the numbers that QEMU's command line names. Standard input becomes /dev/null."""
    # Park them above all these numbers first, so that none overwrites another.
    first_free = max(*numbers, *received) + 1
    parked = [fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, first_free) for descriptor in received]

    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.closerange(3, first_free)

    for descriptor, number in zip(parked, numbers, strict=True):
        os.dup2(descriptor, number)


def _restrict(limits: list[tuple[int, int]]) -> None:
    """Apply the resource limits, the empty root and the system call filter to this process.

    QEMU inherits Python's setting to ignore SIGXFSZ, so exceeding the file size limit does not kill QEMU.
    """
    for kind, wanted in limits:
        _, hard = resource.getrlimit(kind)
        limit = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        resource.setrlimit(kind, (limit, limit))

    if os.geteuid() == 0:  # there is no unit
        try:
            enter_empty_root()
        except OSError as error:
            raise SystemExit(f"cannot hide the host's files from QEMU: {error}") from None

    install_filter()


def power_off(paths: HostPaths, name: str) -> None:
    """Press a VM's power button, and stop QEMU if the VM has not shut down within its `down` timeout."""
    process = paths.process(name)
    if process is None or process.is_paused():
        return

    folder = paths.run / name
    with suppress(OSError):  # QEMU has exited
        exited = kernel.open_process(process.pid)  # becomes readable when QEMU exits
        deadline = time.monotonic() + read_record(folder / "launch")["down"]

        while execute_once(folder, "query-status").get("running"):
            seconds_left = deadline - time.monotonic()
            if seconds_left <= 0:
                break
            execute_once(folder, "system_powerdown")
            request_shutdown(folder)
            select.select([exited], [], [], min(seconds_left, BUTTON_INTERVAL))

        execute_once(folder, "quit")
        select.select([exited], [], [], _QUIT_TIMEOUT)


def execute_once(folder: Path, command: str) -> dict[str, object]:
    """Run a QMP command on QEMU's `power` monitor socket, and return its result, or {} if there is no valid reply.

    Raises OSError if the connection fails.
    """
    deadline = time.monotonic() + _QUIT_TIMEOUT
    with (
        sockets.connect(str(folder / "power"), _QUIT_TIMEOUT) as connection,
        suppress(ValueError, TypeError, RecursionError),
    ):
        connection.sendall(b'{"execute": "qmp_capabilities"}{"execute": "%s", "id": 1}' % command.encode())

        bytes_left = _MAX_ANSWER
        partial_line = b""
        while bytes_left and time.monotonic() < deadline:
            received = connection.recv(bytes_left)
            if not received:
                break
            bytes_left -= len(received)

            # Of all messages, only the answer to the command has an ID.
            *lines, partial_line = (partial_line + received).split(b"\n")
            for line in lines:
                message = dict(json.loads(line))
                if "id" in message:
                    return dict(message.get("return", {}))
    return {}
