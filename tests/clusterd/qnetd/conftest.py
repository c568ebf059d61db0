"""Fixture: an arbiter as a real process, with its own state directory and port."""

from __future__ import annotations

import re
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from clusterd.host.local_arbiter import ask
from clusterd.jobs.arbiter_enrollment import _context, _start_tls
from quorum.device.credentials import SERVER_NAME, DeviceCredentials
from tests.harness.processes import start_process
from tests.harness.waiting import wait_until


class RunningArbiter:
    """An arbiter on a free port of this host."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.state = folder / "state"
        self.socket = str(folder / "socket")
        self.port = 0
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, *program: str) -> None:
        """Start the service. program: Python's arguments, instead of `-m clusterd.qnetd`."""
        before = len(self.log())
        command = [sys.executable, *(program or ("-m", "clusterd.qnetd")), "--state", str(self.state)]
        command += ["--socket", self.socket, "--port", str(self.port)]
        self.process = start_process(command, self.folder / "log")
        wait_until(lambda: "listening on port" in "".join(self.log()[before:]))
        self.port = int(re.findall(r"listening on port (\d+)", "".join(self.log()))[-1])

    def stop(self) -> int:
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(10)

    def log(self) -> list[str]:
        """Return the log's lines without their time and level."""
        path = self.folder / "log"
        return [line.split(maxsplit=3)[3] for line in path.read_text().splitlines()] if path.exists() else []

    def token(self) -> str:
        return str(self.ask("invite", ttl=60.0)["token"])

    def ask(self, request: str, **arguments: Any) -> dict[str, Any]:
        return ask(self.socket, request, **arguments)


def connect(port: int, credentials: DeviceCredentials, cluster: str = "prod") -> ssl.SSLSocket:
    """Connect as a node of a cluster."""
    connection = socket.create_connection(("127.0.0.1", port), 5)
    _start_tls(connection, cluster)
    return _context(credentials).wrap_socket(connection, server_hostname=SERVER_NAME)


@pytest.fixture
def arbiter(tmp_path: Path) -> Iterator[RunningArbiter]:
    running = RunningArbiter(tmp_path)
    running.start()
    yield running
    assert running.process is not None
    running.process.kill()
    running.process.wait()
