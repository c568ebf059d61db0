"""Permissions by peer credentials (docs/reference/guarantees.md, X3)."""

from __future__ import annotations

import grp
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cfs.tree.permissions import is_private
from clusterd.auth.credentials import Authority, Peer, WebUser, peer_of
from clusterd.client import Client, ClientError, Denied, Failed
from clusterd.control.codes import TASK_CLIENT
from clusterd.control.requests.files import Part
from clusterd.server.handlers.operations import OPERATIONS
from tests.clusterd.conftest import ServedNode
from transport.errors import Refused

ROOT = Path(__file__).parents[4]
NOBODY = 65534
GROUP = 12345


class Users:
    """Knows an administrator and a viewer, until they are removed."""

    def __init__(self) -> None:
        self.known = {"t1": WebUser("anna", "viewer"), "t2": WebUser("admin", "admin")}
        self.expired: set[str] = set()

    def identify(self, credential: str, any_age: bool = False) -> WebUser | None:
        return None if credential in self.expired and not any_age else self.known.get(credential)

    def extend(self, credential: str) -> str:
        return f"{credential} extended"


def test_a_connection_for_a_web_user_has_only_that_users_permissions(serve: Callable[..., ServedNode]):
    """Even root's own permissions do not apply. A viewer may read everything except private files."""
    served = serve(users=Users())
    with Client(served.path, credential="t2") as admin:
        admin.put("a", b"x")
        assert admin.connect().user == "admin"
    with Client(served.path, credential="t1") as viewer:
        assert viewer.cat("a")["data"] == b"x" and viewer.log()["entries"]
        with pytest.raises(Denied):
            viewer.put("a", b"y")
        with pytest.raises(Denied, match="anna may not change this cluster"):
            viewer._query("web_link")
        with pytest.raises(Denied, match="only root"):
            viewer.cat("priv/a")


def test_only_the_connection_of_a_task_outlives_its_ticket(serve: Callable[..., ServedNode]):
    users = Users()
    served = serve(users=users)
    with Client(served.path, credential="t2") as page, Client(served.path, name=TASK_CLIENT, credential="t2") as task:
        assert page.status() and task.status()
        users.expired.add("t2")
        assert task.status()
        with pytest.raises(Denied):
            page.status()


def test_a_removed_user_is_refused_at_once(serve: Callable[..., ServedNode]):
    """The credential is checked before each request, not only in the hello."""
    users = Users()
    served = serve(users=users)
    with Client(served.path, credential="t2") as admin:
        admin.status()
        users.known.clear()
        with pytest.raises(Denied, match="no longer valid"):
            admin.status()
    with Client(served.path, credential="t2") as admin, pytest.raises(Denied, match="no longer valid"):
        admin.status()


def test_a_session_that_cannot_be_checked_yet_is_not_refused(
    serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch
):
    """For example, while a restarted node cannot read the tree."""

    def identify(_: str) -> WebUser | None:
        raise Refused("not readable yet")

    users = Users()
    served = serve(users=users)
    with Client(served.path, credential="t2") as admin, Client(served.path, credential="t2") as another:
        admin.status()
        monkeypatch.setattr(users, "identify", identify)
        for client in (admin, another):
            with pytest.raises(Failed, match="not readable yet"):
                client.status()


def test_a_stream_ends_with_the_session(serve: Callable[..., ServedNode]):
    """A removed administrator receives no further changes of files."""
    users = Users()
    served = serve(users=users)
    with Client(served.path) as root, Client(served.path, credential="t2") as admin:
        changes = admin.watch(revision=0, reconnect=False)
        root.put("a", b"x")
        assert next(changes)["path"] == "a"
        users.known.clear()
        root.put("b", b"y")
        with pytest.raises(ClientError):
            next(changes)


def test_the_kernel_reports_the_peer():
    """The peer of a socket pair is this process, with its user and groups."""
    one, other = socket.socketpair(socket.AF_UNIX)
    with one, other:
        peer = peer_of(one)
    assert (peer.pid, peer.uid, peer.gid) == (os.getpid(), os.geteuid(), os.getegid())
    assert peer.groups == frozenset(os.getgroups())


@pytest.mark.system
@pytest.mark.needs("root")
def test_a_peer_keeps_all_of_its_many_groups():
    """Users from a directory service can have hundreds."""
    own = os.getgroups()
    os.setgroups(range(1000, 1300))
    try:
        one, other = socket.socketpair(socket.AF_UNIX)
    finally:
        os.setgroups(own)
    with one, other:
        assert peer_of(one).groups == frozenset(range(1000, 1300))


@pytest.mark.parametrize(
    "peer, may",
    [
        (Peer(1, 0, 0), True),
        (Peer(1, 500, 500), True),  # the daemon's own uid
        (Peer(1, 1000, 1000), False),
        (Peer(1, 1000, GROUP), True),
        (Peer(1, 1000, 1000, frozenset({7, GROUP})), True),
        (Peer(1, 1000, 1000, frozenset({7})), False),
    ],
)
def test_root_the_daemons_user_and_the_group_may_change_the_cluster(peer: Peer, may: bool):
    """The group may be the user's primary group or a supplementary one."""
    assert Authority(uid=500, group=GROUP).may_change(peer) is may


@pytest.mark.parametrize(
    "path, hidden",
    [
        ("priv", True),
        ("priv/authkey.pub", True),
        ("nodes/n1/priv", True),
        ("nodes/n1/priv/key", True),
        ("nodes/n1/private", False),
        ("nodes/priv", False),
        ("private", False),
        ("a/priv", False),
        ("", False),
    ],
)
def test_only_root_and_the_daemons_user_can_access_private_paths(path: str, hidden: bool):
    """The group has access to all other paths."""
    authority = Authority(uid=500, group=GROUP)
    assert authority.may_touch(Peer(1, 1000, GROUP), path) is not hidden
    assert authority.may_touch(Peer(1, 500, 500), path)


AS_ANOTHER_USER = """
import json, os, sys
sys.path.insert(0, sys.argv[2])
from clusterd.client import Client, ClientError  # loaded while we may read the source
os.setgroups(json.loads(sys.argv[4]))
os.setgid(int(sys.argv[3])); os.setuid(int(sys.argv[3]))
client = Client(sys.argv[1])
def attempt(work):
    try:
        work()
        return "done"
    except ClientError as error:
        return error.code
print(json.dumps({
    "may": client.connect().may,
    "quorum": attempt(client.quorum),
    "read": attempt(lambda: client.cat("open")),
    "private": attempt(lambda: client.cat("priv/secret")),
    "past": [
        attempt(work)
        for work in (
            lambda: client.history("priv/secret"),
            lambda: client.at("priv/secret", 9),
            lambda: client.at("open", 9),
        )
    ],
    "write": attempt(lambda: client.put("apps/mine", b"x")),
    "private_write": attempt(lambda: client.put("priv/mine", b"x")),
    "listing": [entry["path"] for entry in client.ls(recursive=True)["entries"]],
    "cuts": attempt(lambda: client.set_cuts([])),
    "private_below": [
        attempt(lambda: client.remove(path, recursive=True)) for path in ("nodes/n1", "nodes", "nodes/n1/qemu")
    ],
    "told": [
        attempt(work)
        for work in (
            lambda: client.special(".members"),
            lambda: client.special(".version"),
            client.log,
            client.metrics,
            client.config_text,
            lambda: client.value("nodeip"),
            lambda: next(client.watch_log(1)),
            lambda: client._query("value_set", {"key": "app-a", "data": b"x"}),
        )
    ],
    "raw_write": attempt(lambda: client._query("fs_rm", {"path": "open", "operation_id": "0" * 32})),
    "join_back": attempt(lambda: client.join_back({"name": "n9", "ticket": "none"})),
}))
"""


def as_user(served: ServedNode, uid: int, groups: list[int]) -> Any:
    served.run_in_loop(lambda: fill(served))
    Path(served.path).parent.chmod(0o755)
    for parent in list(Path(served.path).parents)[1:-2]:
        if parent.stat().st_uid == os.geteuid():
            parent.chmod(parent.stat().st_mode | 0o011)
    command = [sys.executable, "-c", AS_ANOTHER_USER, served.path, str(ROOT), str(uid), json.dumps(groups)]
    done = subprocess.run(command, capture_output=True, text=True, check=True, cwd="/")
    return json.loads(done.stdout)


def fill(served: ServedNode) -> None:
    directories = ["priv", "nodes", "nodes/n1", "nodes/n1/priv", "nodes/n1/qemu", "apps"]
    served.backend.set_value("nodeip", b"192.0.2.1")
    served.backend.write_log("hello", "test", "root", 6, 1)
    for path, kind in [("open", "file"), *((path, "dir") for path in directories), ("priv/secret", "file")]:
        served.backend._change("put", path)
        served.backend._enter(path, kind, b"data")


@pytest.mark.system
@pytest.mark.needs("root")
def test_another_user_can_read_only_status_and_names(serve: Callable[..., ServedNode]):
    """Private entries are hidden in listings."""
    assert as_user(serve(lab=True), NOBODY, []) == {
        "may": ["read"],
        "quorum": "done",
        "read": "DENIED",
        "private": "DENIED",
        "past": ["DENIED", "DENIED", "DENIED"],
        "write": "DENIED",
        "private_write": "DENIED",
        "listing": ["apps", "nodes", "nodes/n1", "nodes/n1/qemu", "open"],
        "cuts": "DENIED",
        "private_below": ["DENIED", "DENIED", "DENIED"],
        "told": ["done"] + ["DENIED"] * 7,
        "raw_write": "DENIED",
        "join_back": "DENIED",
    }


@pytest.mark.system
@pytest.mark.needs("root")
def test_a_member_of_the_group_can_write_only_below_apps(serve: Callable[..., ServedNode]):
    """Here, the group is a supplementary group of the user."""
    group = grp.getgrall()[-1].gr_gid
    answer = as_user(serve(authority=Authority(group=group)), NOBODY, [group])
    assert answer["may"] == ["read", "write"]
    assert answer["read"] == "done"
    assert (answer["write"], answer["private"], answer["private_write"]) == ("done", "DENIED", "DENIED")
    assert answer["private_below"] == ["DENIED", "DENIED", "DENIED"]
    assert answer["past"] == ["DENIED", "DENIED", "DENIED"]
    assert answer["raw_write"] == "DENIED"
    assert answer["told"] == ["done"] * 8


class Strict(Authority):
    """Rules under which even root is an ordinary user."""

    def owner(self, peer: Peer) -> bool:
        return False


def test_members_of_the_group_cannot_become_administrators_of_the_web_interface(serve: Callable[..., ServedNode]):
    """They may change the cluster, but must not read private files."""
    with Client(serve(authority=Strict(group=os.getegid())).path) as member:
        member.set_value("app-a", b"x")
        with pytest.raises(Denied, match="only root and the daemon's user"):
            member.create_web_link()


@pytest.mark.slow
def test_a_listing_continues_after_pages_of_hidden_entries(serve: Callable[..., ServedNode]):
    """The server skips pages with only hidden entries, because an empty page would not tell the client where the next
    one starts."""
    served = serve(authority=Strict())
    private = ("priv", "nodes/n1/priv")
    served.run_in_loop(lambda: fill(served))
    for path in [f"{directory}/{number:04d}" for directory in private for number in range(2500)]:
        served.backend._enter(path, "file", b"")
    served.backend._enter("privy", "file", b"")
    with Client(served.path) as client:
        seen = [entry["path"] for entry in client.ls(recursive=True)["entries"]]
        assert client.ls("nodes/n1")["entries"][0]["path"] == "nodes/n1/qemu"
    assert seen == ["apps", "nodes", "nodes/n1", "nodes/n1/qemu", "open", "privy"]


@pytest.mark.parametrize(("path", "to"), [("nodes/n1", "open"), ("open", "nodes/n1"), ("nodes", "open")])
def test_moving_a_directory_requires_access_to_its_private_content(path: str, to: str):
    """A member of the group cannot move private files to a place where the group could read them."""
    move = OPERATIONS["fs_mv"].request.model_validate({"path": path, "to": to, "operation_id": "0" * 32})
    part = Part(op="mv", path=path, to=to)
    for request in (move, part):
        assert any(is_private(one) for one in request.touched())


@pytest.mark.system
@pytest.mark.needs("root")
def test_the_web_service_can_only_pass_on_requests_of_joining_hosts(serve: Callable[..., ServedNode]):
    """The daemon checks these requests, not the client."""
    answer = as_user(serve(authority=Authority(web=NOBODY)), NOBODY, [])
    assert answer["may"] == ["read", "web"]
    assert answer["join_back"] != "DENIED"
    assert (answer["write"], answer["raw_write"], answer["read"]) == ("DENIED", "DENIED", "DENIED")


def test_without_a_group_only_the_owner_may_change_the_cluster():
    """A missing group does not match any user's group."""
    stranger = Peer(pid=1, uid=os.geteuid() + 1, gid=os.getegid() + 1)
    assert not Authority(group=None).may_change(stranger)
    assert Authority(group=stranger.gid).may_change(stranger)
