"""The record: the daemon names the caller that it has identified, and floods are bounded."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgpack
import pytest

from cfs.node_status.cluster_log import ClusterLog
from cfs.node_status.log_shares import SHORT
from clusterd.auth.credentials import Authority, Peer, WebUser
from clusterd.client import Client, ClientError, Denied
from clusterd.control.requests import OPERATIONS
from clusterd.control.requests.base import Operation, Request
from clusterd.control.requests.values import WriteLog
from clusterd.paths import API_TOKENS, JOIN_PASSWORD, JOIN_TOKENS, WEB_USERS
from clusterd.server.handlers import actions
from clusterd.server.handlers.record import Record
from guests.cluster.calls import GROUP
from tests.clusterd.conftest import ServedNode
from tests.clusterd.server.connections.test_credentials import Users
from tests.clusterd.server.handlers.test_operations import IDENT, REQUESTS
from tests.harness.waiting import wait_until
from transport.core import SilentLog

AUTHORITY = Authority(uid=100, group=50, web=101)
ROOT, MEMBER, WEB = Peer(1, 0, 0), Peer(2, 1000, 50), Peer(3, 101, 101)
ANNA = replace(WEB, user=WebUser("anna", "admin"), address="192.0.2.7")
TOKEN = replace(ANNA, user=WebUser("anna", "admin", is_token=True))
BY_ANNA = "anna@pve from 192.0.2.7: "
DONE = {"ok": {"changed": ["totem.token: 1 -> 2"], "config_version": 2, "holder": None, "user": "admin", "ended": True}}
DENIED = {"error": {"code": "DENIED", "message": "hunter2"}}
FILTER = Path(__file__).parents[4] / "packaging/fail2ban/clusterd.conf"


class Recorded(SilentLog):
    """A record with its cluster log, its journal and its timers."""

    def __init__(self) -> None:
        self.log, self.now = ClusterLog(), 0.0
        self.journal: list[str] = []
        self.timers: list[Callable[[], None]] = []
        exists = {"priv/web/users/anna"}.__contains__
        self.record = Record(self._write, self, AUTHORITY, exists, lambda: self.now, lambda _, f: self.timers.append(f))

    def _write(self, text: str, tag: str, user: str, priority: int, pid: int) -> None:
        assert len(self.log.write_entry(1, 1, user, tag, pid, priority, text)[1]) <= SHORT

    def info(self, event: str, **_: Any) -> None:
        self.journal.append(event)

    warning = info

    def call(self, caller: Peer, name: str, answer: dict[str, Any] = DONE, **arguments: Any) -> None:
        operation = OPERATIONS[name]
        request = operation.request.model_validate({**REQUESTS.get(name, {}), **arguments})
        if on_answer := self.record.on_request(caller, operation, request):
            on_answer(answer)

    def run_timers(self) -> None:
        while self.timers:
            self.timers.pop()()

    @property
    def texts(self) -> list[str]:
        return [entry.text for _, entry in reversed(self.log.newest(9999))]


@pytest.fixture
def kept() -> Recorded:
    return Recorded()


def test_every_operation_that_needs_more_than_reading_is_recorded_or_has_a_reason():
    for name, operation in OPERATIONS.items():
        kept = Recorded()
        answer = {"ok": {"files": [], "entries": [], **DONE["ok"]}}
        kept.call(ANNA, name, answer, **({"path": "a"} if name == "fs_discarded_read" else {}))
        assert bool(kept.texts) == (operation.permission not in ("read", "group") and not operation.unrecorded)
        assert kept.journal == [f"record: {text}" for text in kept.texts], name


def test_a_new_operation_is_recorded_by_default(kept: Recorded):
    on_answer = kept.record.on_request(ROOT, Operation("new", "write", Request, dict), Request())
    assert on_answer is not None
    on_answer(DONE)
    assert kept.texts == ["root@pam: called new"]


def request_for(operation: str, user: str = "") -> dict[str, Any]:
    fields = {"operation": operation, "arguments": {"vmid": 100}, "user": user}
    return {"group": GROUP, "messages": [msgpack.packb([1, b"id", 1, True, "request", fields])]}


KEY = "priv/pve-root-ca.key"
PARTS = [{"op": "put", "path": "a"}, {"op": "mv", "path": "a", "to": "priv/web/users/x"}]


@pytest.mark.parametrize(
    "caller, name, arguments, answer, expected",
    [
        (ANNA, "fs_cas", {"path": "/priv//web/tokens/x"}, DONE, BY_ANNA + "added the API token x"),
        (
            ROOT,
            "fs_put",
            {"path": "priv/web/users/x", "data": b'{"role": "admin", "kdf": "scrypt", "hash": "secret"}'},
            DONE,
            "root@pam: wrote the user x (role admin, no second factor)",
        ),
        (TOKEN, "key_rotate", {}, DONE, "anna@token from 192.0.2.7: replaced the cluster key"),
        (ANNA, "key_rotate", {"dry_run": True}, DONE, None),
        (ANNA, "key_rotate", {}, {}, BY_ANNA + "tried, with an unknown outcome, to replace the cluster key"),
        (MEMBER, "fs_rm", {"path": KEY}, DENIED, f"uid:1000: tried to remove {KEY}: refused (denied)"),
        (MEMBER, "configure", {}, DONE, "uid:1000: changed the configuration (version 2): totem.token: 1 -> 2"),
        (ROOT, "fs_transaction", {"parts": PARTS}, DONE, "root@pam: moved a to the user x"),
        (ROOT, "fs_rm", {"path": "nodes/n2"}, DONE, "root@pam: removed nodes/n2"),
        (ROOT, "fs_put", {"path": "priv/join-token/abc"}, DONE, "root@pam: wrote a join token"),
        (ROOT, "fs_put", {"path": "storage.cfg"}, DONE, "root@pam: wrote storage.cfg"),
        (ROOT, "fs_put", {"path": "nodes/n1/lxc/1.conf"}, DONE, "root@pam: wrote nodes/n1/lxc/1.conf"),
        (ROOT, "fs_put", {"path": "nodes/n1/lrm_status"}, DONE, None),
        (ROOT, "fs_put", {}, DONE, None),
        (ROOT, "fs_rm", {"path": "priv/lock/a"}, DONE, None),
        (ROOT, "fs_cat", {"path": KEY}, DONE, None),
        (ANNA, "fs_put", {"path": "a\n\x1b\u202e"}, DONE, BY_ANNA + "wrote a\\n\\x1b\\u202e"),
        (ANNA, "fs_cat", {}, DONE, None),
        (ANNA, "fs_cat", {"path": "nodes/n1/pve-ssl.key"}, DONE, BY_ANNA + "read nodes/n1/pve-ssl.key"),
        (ANNA, "fs_files", {"paths": ["priv/no", KEY]}, {"ok": {"files": [{"path": KEY}]}}, f"{BY_ANNA}read {KEY}"),
        (
            ANNA,
            "fs_at",
            {"path": ""},
            {"ok": {"entries": [{"path": KEY, "type": "file"}]}},
            f"{BY_ANNA}read {KEY} as of revision 1",
        ),
        (ANNA, "fs_follow", {}, DONE, BY_ANNA + "read all of /etc/pve, including the private files"),
        (MEMBER, "group_send", request_for("stop"), DONE, "uid:1000: requested `stop` for guest 100"),
        (ROOT, "group_send", request_for("stop", "bob"), DONE, "root@pam: requested `stop` for guest 100"),
        (ROOT, "group_send", request_for("receive-copy"), DONE, None),
        (WEB, "web_login", {}, DONE, "admin@pve from 10.0.0.9: logged in with a password"),
        (WEB, "web_logout", {"address": "::1"}, DONE, "admin@pve from ::1: logged out"),
    ],
)
def test_entries(kept: Recorded, caller: Peer, name: str, arguments: Any, answer: Any, expected: str | None):
    kept.call(caller, name, answer, **arguments)
    assert kept.texts == ([expected] if expected else [])


def test_the_paths_are_those_of_the_users_and_tokens():
    assert (WEB_USERS, API_TOKENS, JOIN_PASSWORD) == (WEB_USERS, API_TOKENS, JOIN_PASSWORD)
    assert JOIN_TOKENS in actions._NAMED


@pytest.mark.parametrize(
    "caller, tag, expected",
    [
        (TOKEN, "clusterd", ("anna@token", "note", 3)),
        (MEMBER, "clusterctl", ("uid:1000", "note/clusterctl", 2)),
        (replace(ROOT, user=ANNA.user), "x[1] bob", ("anna@pve", "note/x[1]_bob", 1)),
        (ROOT, "pvedaemon", ("bob@pve", "pvedaemon", 9)),
        (ROOT, "clusterd/login", ("bob@pve", "note", 9)),
        (ROOT, "recover", ("bob@pve", "note", 9)),
    ],
)
def test_only_root_writes_for_others_and_nobody_for_the_daemon(kept: Recorded, caller: Peer, tag: str, expected: Any):
    kept.record.add_note(caller, WriteLog(text="text", tag=tag, user="bob@pve", pid=9))
    ((_, entry),) = kept.log.newest()
    assert (entry.user, entry.tag, entry.pid) == expected


@pytest.mark.parametrize(
    "peer, origin, expected",
    [
        (WEB, "192.0.2.7", " from 192.0.2.7"),
        (WEB, "fe80::1%x: forged", " from fe80::1"),
        (WEB, "bob", ""),
        (MEMBER, "192.0.2.7", ""),
        (MEMBER, "bob", ""),
        (ROOT, "bob from ::1", " (login: bob from ::1)"),
        (ROOT, 7, ""),
    ],
)
def test_an_origin_is_believed_only_from_root_and_the_services(peer: Peer, origin: object, expected: str):
    assert AUTHORITY.with_origin(peer, origin).origin == expected


def test_a_flood_displaces_neither_its_authors_changes_nor_anything_of_others(kept: Recorded):
    kept.call(ROOT, "key_rotate")
    kept.call(MEMBER, "expected")
    kept.call(ANNA, "fs_cas", path="priv/web/users/x")
    kept.call(ANNA, "fs_cat", path=KEY)
    before = kept.texts
    for number in range(700):  # for two hours
        kept.now += 10
        kept.call(ANNA, "fs_put", path=f"priv/{number}")
        kept.call(ANNA, "fs_put", path="ä" * 300)
        kept.record.add_note(ANNA, WriteLog(text="x" * 600, tag=str(number)))
        kept.run_timers()
    assert kept.texts[:4] == before
    assert kept.texts[-1] == "anna@pve: too many administrative changes; 1 not listed here: see this node's journal"
    assert sum("wrote priv/" in line for line in kept.journal) == 700


@pytest.mark.parametrize(
    "name, arguments, expected",
    [
        ("web_login", {"user": "anna"}, "address=10.0.0.9 method=password user=anna"),
        ("web_login", {"user": "hunter2"}, "address=10.0.0.9 method=password user=-"),
        ("web_login", {"user": "x address=1.1.1.1"}, "address=10.0.0.9 method=password user=-"),
        ("web_login", {"user": ""}, "address=10.0.0.9 method=link user=-"),
        ("join_check", {}, "address=10.0.0.4 method=join user=-"),
        ("join", {}, "address=10.0.0.4 method=join user=-"),
    ],
)
def test_a_failed_login_is_one_line_in_the_journal(kept: Recorded, name: str, arguments: Any, expected: str):
    kept.call(WEB, name, DENIED, **arguments)
    assert (kept.journal, kept.texts) == ([f"login failed: {expected}"], [])
    pattern = FILTER.read_text().partition("%(__prefix_line)s")[2].splitlines()[0]
    assert re.match(pattern.replace("<ADDR>", "[0-9.]+"), kept.journal[0])


def test_failed_logins_are_bounded_and_summarized(kept: Recorded):
    for number in range(600):
        kept.call(WEB, "web_login", DENIED, address="10.0.0.1" if number < 100 else f"fd00::{number}")
    assert (len(kept.journal), sum("10.0.0.1" in line for line in kept.journal), kept.texts) == (200, 10, [])
    kept.run_timers()
    (summary,) = kept.texts
    assert summary.startswith("600 failed logins in 10 minutes: 100 from 10.0.0.1, 1 from fd00::100")


def test_the_server_reports_outcomes_refusals_and_wrong_tokens(serve: Callable[..., ServedNode]):
    """A client that disconnects before the answer does not escape the record."""
    served, kept = serve(users=Users()), Recorded()
    served.server.record = kept.record
    with Client(served.path, credential="t2", origin="192.0.2.7") as admin:
        admin.put("a", b"x")
        with Client(served.path, credential="t1") as viewer, pytest.raises(Denied):
            viewer._query("key_rotate")  # `rotate_key` would not even ask
        for wrong in ("x:wrong", "admin:0:an-expired-ticket"):
            with Client(served.path, credential=wrong, origin="::2") as stranger, pytest.raises(ClientError):
                stranger.status()
        served.backend.hang = True
        assert admin._connection is not None
        admin._connection.request("fs_rm", {"path": "a", "operation_id": IDENT}, time.monotonic() + 5)
    wait_until(lambda: "remove a" in kept.journal[-1])
    assert kept.journal == [
        "record: admin@pve from 192.0.2.7: wrote a",
        "record: anna@pve: tried to call key_rotate: refused (denied)",
        "login failed: address=::2 method=token user=-",
        "record: admin@pve from 192.0.2.7: tried, with an unknown outcome, to remove a",
    ]
