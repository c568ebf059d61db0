"""Programs that break the rules of libqb or of a service. They run one after the other:

python -m tests.live.compat.bad_programs NAME...
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import sys
from pathlib import Path

from clusterd.control.compat_services import SERVICES
from tests.clusterd.compat.corosync.test_cpg import fragment_request, join_request
from tests.clusterd.compat.ipc.libqb import LibqbClient
from tests.clusterd.compat.ipc.ring_client import ClientRing

ALL = [service for services in SERVICES.values() for service in services]
REASONS = {
    "greet_wrongly": ["cpg: .* refused: its first message is invalid"],
    "send_unknown_ids": [f" {service}: .* refused: its request 99 of 16 bytes is invalid" for service in ALL],
    "send_short_request": ["disconnected: cpg: request 0 is too short"],
    "lie_about_the_length": ["disconnected: its requests are unreadable: invalid chunk: 2147483647 bytes"],
    "truncate_the_files": ["disconnected: its requests are unreadable: truncated"],
    "never_read": ["disconnected: it does not read its responses"],
    "die_within_a_message": [],
}
"""Name of a program -> patterns for the lines that it causes in the logs."""


def greet_wrongly() -> None:
    with socket.socket(socket.AF_UNIX) as sock:
        sock.connect(b"\0" + b"cpg".ljust(107, b"\0"))
        sock.send(b"GET / HTTP/1.0")
        assert sock.recv(1) == b""


def send_unknown_ids() -> None:
    for service in ALL:
        client = LibqbClient(service)
        for ident in (99, 100):
            client.call(ident)


def send_short_request() -> None:
    client = LibqbClient("cpg")
    client.send(0)
    _wait_for_end(client)


def lie_about_the_length() -> None:
    client = LibqbClient("cfg")
    ClientRing(_own_file("request-cfg-header")).write(bytes(16), length=0x7FFFFFFF)
    os.write(client.fileno(), b"1")
    _wait_for_end(client)


def truncate_the_files() -> None:
    client = LibqbClient("cmap")
    for name in ("header", "data"):
        os.truncate(_own_file(f"request-cmap-{name}"), 0)
    os.write(client.fileno(), b"1")
    _wait_for_end(client)


def never_read() -> None:
    client = LibqbClient("cfg")
    for _ in range(20):
        with contextlib.suppress(OSError):
            client.send(0)  # the response has 10 kB
    _wait_for_end(client)


def die_within_a_message() -> None:
    """Send the first fragment of a message, and write the next one without announcing it."""
    client = LibqbClient("cpg")
    client.call(0, join_request(b"group", os.getpid(), 0)[16:])
    client.event()
    client.call(12, fragment_request(8, 1, b"half")[16:])
    ClientRing(_own_file("request-cpg-header")).write(fragment_request(8, 3, b"half")[:30], length=60, marker=0)
    os.kill(os.getpid(), signal.SIGKILL)


def _own_file(name: str) -> Path:
    """Return one of the files that libqb has mapped."""
    return next(Path(word) for word in Path("/proc/self/maps").read_text().split() if word.endswith(name))


def _wait_for_end(client: LibqbClient) -> None:
    with socket.socket(fileno=client.fileno()) as sock, contextlib.suppress(ConnectionResetError):
        sock.setblocking(True)
        assert sock.recv(1) == b""


def main(names: list[str]) -> None:
    for name in names:
        if not (pid := os.fork()):
            globals()[name]()
            os._exit(0)
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) in (0, -signal.SIGKILL), name


if __name__ == "__main__":
    main(sys.argv[1:])
