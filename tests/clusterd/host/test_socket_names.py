"""The socket names of libqb stay taken while clusterd-compat restarts."""

from __future__ import annotations

import os
import socket
from pathlib import Path
from typing import Any

import pytest

from clusterd.admin.processes import compat_problems
from clusterd.compat.listener import __main__ as listener
from clusterd.control.compat_services import SERVICES
from clusterd.host import socket_names
from clusterd.host.socket_names import Holder, NameTaken, find_holder, listen
from transport.core import SilentLog

NAME = f"test-names-{os.getpid()}"


@pytest.mark.parametrize(("uid", "text"), [(0, r"\(pid 7\); stop corosync"), (1000, "process 7 of user 1000")])
def test_the_holder_of_a_name_is_reported(monkeypatch: pytest.MonkeyPatch, uid: int, text: str):
    monkeypatch.setattr(socket_names, "find_holder", lambda _: Holder(7, uid))
    with listen(NAME), pytest.raises(NameTaken, match=text):
        listen(NAME)


def test_doctor_names_a_user_who_has_taken_any_of_the_names(monkeypatch: pytest.MonkeyPatch):
    """The process can call itself clusterd, so only its user counts."""
    monkeypatch.setattr(compat_problems, "find_holder", {"cmap": Holder(os.getpid(), 1000)}.get)
    found = next(compat_problems.find_problems({"connected": [], "refused": []}, own_host=True))
    assert found["code"] == "compat_name_taken" and f"process {os.getpid()} of user 1000" in found["text"]


async def test_systemd_and_the_next_version_receive_the_sockets(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    async def find_another_version(*_: Any) -> None:
        pass

    monkeypatch.setattr(listener.DaemonLink, "follow", find_another_version)
    monkeypatch.setitem(SERVICES, "corosync", {NAME: ""})
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{NAME}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{NAME}")
        assert await listener.serve("corosync", str(tmp_path / "sock"), SilentLog()) == listener.REPLACED
        message, (stored,), _, _ = socket.recv_fds(systemd, 100, 5)
    os.close(stored)
    assert message == b"FDSTORE=1\nFDNAME=stored" and find_holder(NAME) is not None
    listen(NAME).close()
    assert find_holder(NAME) is None
