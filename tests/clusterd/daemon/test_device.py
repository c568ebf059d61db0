"""Tests the daemon's connection to a real TLS server, and the commands of the heuristics."""

from __future__ import annotations

import asyncio
import os
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.daemon import heuristics
from clusterd.daemon.address_book import AddressBook
from clusterd.daemon.device import ArbiterConnection
from clusterd.daemon.heuristics import HeuristicsRun
from clusterd.host.allow_list import read_list, write_list
from quorum.device.client import DeviceClient
from quorum.device.client_events import VoteChanged
from quorum.device.credentials import PATH
from quorum.device.options import DeviceOptions, HeuristicsOptions
from quorum.device.wire import MessageKind
from tests.clusterd.daemon.name_server import NameServer, name_server, open_book
from tests.clusterd.daemon.priority import ORDINARY, realtime_priority
from tests.clusterd.daemon.tls_arbiter import Authority, TlsArbiter
from tests.harness.waiting import wait_until_async
from tests.quorum.device.client_world import RING, stores_of
from transport.core import SilentLog

__all__ = ["name_server"]


class Shell:
    """A node that consists only of its quorum device, with the daemon's connection."""

    closed = False

    def __init__(
        self,
        port: int,
        credentials: bytes,
        heuristics: HeuristicsOptions | None = None,
        host: str = "127.0.0.1",
        book: AddressBook | None = None,
        allowed: Path | None = None,
    ) -> None:
        loop = asyncio.get_running_loop()
        options = DeviceOptions(host=host, port=port, heuristics=heuristics or HeuristicsOptions())
        self.client = DeviceClient(1, "test", options, 2.0, lambda _: True, os.urandom, loop.time(), SilentLog())
        self.files = {PATH: SimpleNamespace(data=credentials)}
        node: Any = SimpleNamespace(
            device=SimpleNamespace(client=self.client),
            replica=SimpleNamespace(state=self.files),
            active_config=SimpleNamespace(config=SimpleNamespace(device=options)),
            on_device_input=lambda method, *arguments: method(*arguments),
        )
        self._loop = loop
        book = book or AddressBook(Path("/nonexistent"), SilentLog())
        self.connection = ArbiterConnection(loop, node, self, book, SilentLog(), allowed)  # type: ignore[arg-type]
        self.client.set_config(1, [1], loop.time())
        self.client.set_membership(RING, [1], stores_of(RING, 1), loop.time())

    def call_core(self, method: Callable[..., None], *arguments: object) -> None:
        method(*arguments, self._loop.time())
        self.pump()

    def pump(self) -> None:
        while (event := self.client.next_event()) is not None:
            if not isinstance(event, VoteChanged):
                self.connection.on_request(event)

    async def until(self, condition: Callable[[], bool], seconds: float = 5.0) -> None:
        """Run the timers until `condition` is true."""

        def step() -> bool:
            due = self.client.next_timeout()
            if due is not None and self._loop.time() >= due:
                self.client.handle_timeout(self._loop.time())
            self.pump()
            return condition()

        await wait_until_async(step, timeout=seconds)


@pytest.fixture
def authority() -> Authority:
    return Authority()


@pytest.fixture
def arbiter(authority: Authority) -> Iterator[TlsArbiter]:
    running = TlsArbiter(authority)
    yield running
    running.close()


async def test_a_vote_arrives_over_tls(authority: Authority, arbiter: TlsArbiter) -> None:
    """The connection starts in clear text and continues with TLS. No callback blocks the loop for long."""
    shell = Shell(arbiter.port, authority.credentials("test"))
    longest, running = 0.0, True

    async def watch() -> None:
        nonlocal longest
        while running:
            before = time.thread_time()
            await asyncio.sleep(0)
            longest = max(longest, time.thread_time() - before)

    watching = asyncio.create_task(watch())
    await shell.until(lambda: shell.client.vote.cast)
    running = False
    await watching
    shell.connection.close()
    assert longest < 0.02
    assert [message.kind for message in arbiter.received[:3]] == [
        MessageKind.PREINIT,
        MessageKind.STARTTLS,
        MessageKind.INIT,
    ]


async def test_new_credentials_lead_to_a_new_connection(authority: Authority, arbiter: TlsArbiter) -> None:
    """The status has the reason for the failure."""
    shell = Shell(arbiter.port, b"")
    await shell.until(lambda: "no credentials" in shell.client.status().reason)
    other = Authority().credentials("test")
    for credentials, reason in ((other, "certificate is not valid"), (b"junk", "private key")):
        shell.files[PATH] = SimpleNamespace(data=credentials)
        shell.connection.on_tree_change()
        await shell.until(lambda reason=reason: reason in shell.client.status().reason)  # type: ignore[misc]
        assert shell.client.status().state == "refused"  # so `clusterctl status` recommends to set it up again
    shell.files[PATH] = SimpleNamespace(data=authority.credentials("test"))
    shell.connection.on_tree_change()
    assert (shell.client.status().state, shell.client.status().reason) == ("connecting", "the credentials have changed")
    await shell.until(lambda: shell.client.vote.cast)
    shell.connection.close()


async def test_a_refused_certificate_is_named(authority: Authority, arbiter: TlsArbiter) -> None:
    """In TLS 1.3, the server rejects the client's certificate after the handshake, often by a reset."""
    key, certificate = Authority().issue("test")
    shell = Shell(arbiter.port, key + certificate + authority.certificate)
    await shell.until(lambda: "rejects this cluster's certificate" in shell.client.status().reason)
    shell.connection.close()


async def test_the_arbiters_name_is_checked(authority: Authority) -> None:
    """A node with its own certificate from the same authority cannot pretend to be the arbiter."""
    pretender = TlsArbiter(authority, name="test")
    shell = Shell(pretender.port, authority.credentials("test"))
    await shell.until(lambda: "certificate is not valid" in shell.client.status().reason)
    shell.connection.close()
    pretender.close()


async def test_the_client_returns_when_the_arbiter_does(authority: Authority) -> None:
    first = TlsArbiter(authority)
    shell = Shell(first.port, authority.credentials("test"))
    await shell.until(lambda: shell.client.vote.connected)
    first.close()
    await shell.until(lambda: not shell.client.vote.connected)
    await shell.until(lambda: "refused" in shell.client.status().reason)
    shell.connection.close()


@pytest.mark.parametrize("hangs", [False, True])
async def test_the_arbiter_is_found_after_a_restart_without_a_name_server(
    authority: Authority, arbiter: TlsArbiter, name_server: NameServer, tmp_path: Path, hangs: bool
) -> None:
    name_server.names["pi.lan"] = ["127.0.0.1"]
    for _ in range(2):
        shell = Shell(arbiter.port, authority.credentials("test"), host="pi.lan", book=open_book(tmp_path))
        await shell.until(lambda shell=shell: shell.client.vote.cast)  # type: ignore[misc]
        assert shell.connection.address == "127.0.0.1"
        shell.connection.close()
        name_server.fail(hangs)


def test_heuristics_pass_if_all_commands_succeed_in_time() -> None:
    """All commands must exit with 0 in time. Otherwise they are killed, and the reason names the command."""
    sleep = (("ok", "/bin/true"), ("slow", "/bin/sh -c 'sleep 100 & wait'"))
    assert HeuristicsRun((("a", "/bin/true"), ("b", "/bin/true")), 5.0, {}).run() == ""
    assert HeuristicsRun((("a", "/bin/true"), ("b", "/bin/false")), 5.0, {}).run() == "b exited with status 1"
    assert HeuristicsRun(sleep, 0.2, {}).run() == "slow did not exit within 0.2 s"
    assert "/nonexistent" in HeuristicsRun((("a", "/nonexistent"),), 5.0, {}).run()


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        (r"echo out; printf 'no\n\033route' >&2; exit 2", "a exited with status 2: no route"),
        ("head -c 200000 /dev/zero | tr -c x x >&2; exit 1", f"a exited with status 1: {'x' * heuristics.MAX_OUTPUT}"),
        ("sleep 5 & echo left >&2; exit 1", "a exited with status 1: left"),
        ("ulimit -r >&2; cat /proc/self/oom_score_adj >&2; exit 1", "a exited with status 1: 0 500"),
    ],
    ids=["one line", "bounded", "a child keeps the pipe", "limits"],
)
def test_a_failure_has_the_end_of_the_error_output(script: str, reason: str) -> None:
    assert HeuristicsRun((("a", shlex.join(["/bin/sh", "-c", script])),), 4.0, {}).run() == reason


@pytest.mark.system
@pytest.mark.needs("root", "setpriv")
def test_a_daemon_that_is_root_runs_heuristics_as_nobody() -> None:
    script = "echo $(id -u) $(id -G) $(grep CapPrm /proc/self/status) >&2; exit 1"
    failure = HeuristicsRun((("a", shlex.join(["/bin/sh", "-c", script])),), 4.0, {}).run()
    assert failure == "a exited with status 1: 65534 65534 CapPrm: 0000000000000000"


def test_heuristics_fail_while_a_command_cannot_be_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A command that waits for a failed file server does not end. The failure is reported, and no more are started."""
    commands, stuck = (("storage", "/bin/sleep 100"),), dict[str, subprocess.Popen[bytes]]()
    monkeypatch.setattr(heuristics, "KILL_TIMEOUT", 0.01)
    with monkeypatch.context() as patched:
        patched.setattr(os, "killpg", lambda *_: None)
        assert HeuristicsRun(commands, 0.01, stuck).run() == "storage did not exit within 0.01 s"
    assert HeuristicsRun(commands, 5.0, stuck).run().startswith("storage was killed")
    stuck["storage"].kill()
    stuck["storage"].wait()
    assert HeuristicsRun((("storage", "/bin/true"),), 5.0, stuck).run() == ""


def test_heuristics_have_neither_the_daemons_priority_nor_its_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SECRET", "x")
    commands = (("priority", shlex.join(ORDINARY)), ("environment", "/bin/sh -c 'test -z \"$SECRET\"'"))
    with realtime_priority():
        assert HeuristicsRun(commands, 10.0, {}).run() == ""


async def test_heuristics_report_to_the_client(authority: Authority, arbiter: TlsArbiter) -> None:
    """The arbiter receives the members only with the result of the commands."""
    commands = HeuristicsOptions(mode="sync", commands=(("a", "/bin/false"),))
    shell = Shell(arbiter.port, authority.credentials("test"), commands)
    await shell.until(lambda: any(message.heuristics is False for message in arbiter.received))
    shell.connection.close()


@pytest.mark.parametrize("listed", [None, "/bin/touch", "/bin/touch {} ", "# /bin/touch {}"])
async def test_a_heuristic_that_root_has_not_listed_fails_without_running(
    authority: Authority, arbiter: TlsArbiter, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, listed: str | None
) -> None:
    monkeypatch.setattr(heuristics, "read_list", partial(read_list, owners=(os.geteuid(),)))
    monkeypatch.setattr(HeuristicsRun, "run", lambda _: "was run")
    if listed is not None:
        write_list(tmp_path / "list", "", [listed.format("a")])
    commands = HeuristicsOptions(mode="sync", commands=(("a", "/bin/touch a"),))
    shell = Shell(arbiter.port, authority.credentials("test"), commands, allowed=tmp_path / "list")
    await shell.until(lambda: any(message.heuristics is False for message in arbiter.received))
    assert shell.connection.refusal == "root has not allowed exec_a on this host"
    write_list(tmp_path / "list", "", ["/bin/touch a"])
    assert heuristics.find_refusal(commands.commands, tmp_path / "list") == ""
    shell.connection.close()


def test_a_list_of_heuristics_that_others_can_change_allows_none(tmp_path: Path) -> None:
    write_list(tmp_path / "list", "", ["/bin/true"])
    (tmp_path / "list").chmod(0o664)
    assert "other than root" in heuristics.find_refusal((("a", "/bin/true"),), tmp_path / "list")
