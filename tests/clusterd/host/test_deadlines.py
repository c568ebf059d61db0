"""Programs and calls that hang end at their deadline, with an error that says whether something may have changed."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator

import pytest

from clusterd.client import ClientError, Timeout
from clusterd.host import deadlines


@pytest.mark.parametrize(("changes", "status"), [(False, 124), (True, 5)])
def test_a_program_that_hangs_is_killed(changes: bool, status: int) -> None:
    with pytest.raises(ClientError, match=r"`sh -c 'kill -STOP \$\$'` .* within 0.05 s") as caught:
        deadlines.run_command(["sh", "-c", "kill -STOP $$"], changes=changes, timeout=0.05)
    assert caught.value.exit_status == status


def test_a_program_that_ends_gives_its_status_and_output() -> None:
    done = deadlines.run_command(["sh", "-c", "echo out; echo err >&2; exit 3"], changes=False)
    assert (done.returncode, done.stdout, done.stderr) == (3, "out\n", "err\n")


@pytest.fixture
def silent_name_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    ended = threading.Event()
    monkeypatch.setattr(deadlines, "NAME_TIMEOUT", 0.01)
    for name in ("getaddrinfo", "getfqdn"):
        monkeypatch.setattr(socket, name, lambda *_, **__: [ended.wait()])
    yield
    ended.set()


def test_a_lookup_ends_without_a_name_server(silent_name_server: None) -> None:
    with pytest.raises(Timeout, match=r"the name pi was not resolved within 0\.01 s"):
        deadlines.look_up("pi")


def test_a_host_has_no_domain_without_a_name_server(silent_name_server: None) -> None:
    assert deadlines.full_name("n1") == "n1"
