"""Walks the tables of docs/reference/security.md: each role tries each operation of each door.

A new operation needs a row there, and arguments in REQUESTS. tests/mounted/test_rights.py uses a real mount.
"""

from __future__ import annotations

import base64
import errno
import json
import re
import struct
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from starlette.routing import Route

import clusterd.paths
from cfs.tree.permissions import is_reserved
from clusterd.auth.credentials import Authority, Peer
from clusterd.client import AsyncClient
from clusterd.compat.pve2 import service as pve2
from clusterd.compat.service import Credentials
from clusterd.control.requests import OPERATIONS
from clusterd.control.reserved_names import is_for_apps, is_reserved_group, is_reserved_value
from clusterd.mount import filesystem
from clusterd.mount.ownership import Ownership
from clusterd.server.connections import connection
from tests.clusterd.compat.pve2 import test_service as pmxcfs
from tests.clusterd.conftest import ServedNode
from tests.clusterd.server.connections.test_server import Raw
from tests.clusterd.server.handlers.test_operations import IDENT, REQUESTS
from tests.clusterd.web.api.conftest import Program
from tests.clusterd.web.browser import Browser, FakeUsers, make_routes
from tests.harness.rights import MOUNT, PATHS, PVE2, ROLES, SOCKET, is_allowed

ROOT = Path(__file__).parents[2]
AUTHORITY = Authority(uid=500, group=600, web=700, proxy=pmxcfs.READER)
CALLERS = {
    "local user": (Peer(1, 1000, 1000), None),
    "web service": (Peer(1, 700, 700), None),
    "viewer": (Peer(1, 700, 700), "anna:secret"),
    "www-data": (Peer(1, 33, pmxcfs.READER), None),
    "group": (Peer(1, 1000, 1000, frozenset({600})), None),
    "administrator": (Peer(1, 700, 700), "admin:secret"),
}
"""Role -> the process, and the credential in its hello."""
NAMES = "group", "name", "key"
"""The arguments that name a process group, a lock or a status value."""


def attempts(name: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield arguments for an operation, with the kind of file or name in them. Each argument gets each kind."""
    given = REQUESTS.get(name, {}) | ({"name": ".vmlist"} if name == "special" else {})
    fields = OPERATIONS[name].request.model_fields
    plain = given | {field: "apps/b" for field in ("path", "to") if field in fields}
    names = [field for field in NAMES if field in fields and SOCKET[name] == "change"]
    plain |= dict.fromkeys(names, "app-a")
    if "parts" in fields:
        plain["parts"] = [{"op": "mkdir", "path": "apps/b"}]
    yield "ordinary", plain
    yield from (("reserved", plain | {field: "unheard-of"}) for field in names)
    for kind, path in PATHS.items():
        spelled = "/" + path.replace("/", "//")
        yield from ((kind, plain | {field: spelled}) for field in ("path", "to") if field in fields)
        if "paths" in fields:
            yield kind, plain | {"paths": ["a", spelled]}
        if "parts" in fields:
            for part in ({"op": "rm", "path": spelled}, {"op": "mv", "path": "apps/c", "to": spelled}):
                yield kind, {"operation_id": IDENT, "parts": [{"op": "mkdir", "path": "apps/b"}, part]}


def connect_as(served: ServedNode, patch: pytest.MonkeyPatch, peer: Peer, credential: str | None) -> Raw:
    patch.setattr(connection, "peer_of", lambda _: peer)
    raw = Raw(served, hello=False)
    raw.send({"hello": 1, "credential": credential})
    raw.hello = raw.receive()
    return raw


@pytest.fixture
def served(serve: Callable[..., ServedNode]) -> ServedNode:
    return serve(authority=AUTHORITY, users=FakeUsers(), lab=True)


def test_each_operation_of_the_socket_has_a_row():
    assert SOCKET.keys() == OPERATIONS.keys()


@pytest.mark.parametrize("role", ROLES)
def test_the_socket_follows_the_table(served: ServedNode, monkeypatch: pytest.MonkeyPatch, role: str):
    """The handlers are replaced, so the only refusals are those of the rule."""
    wrong = []
    served.server.operations = {
        name: replace(one, stream=False, run=lambda *_: {}) for name, one in served.server.operations.items()
    }
    raw = connect_as(served, monkeypatch, *CALLERS[role])
    for name, right in SOCKET.items():
        for kind, arguments in attempts(name):
            raw.send({"id": 1, "op": name, "args": arguments})
            code = raw.receive().get("error", {}).get("code")
            if code != (None if is_allowed(role, right, kind) else "DENIED"):
                wrong.append((name, arguments, code))
    assert wrong == []


def test_old_versions_do_not_follow_a_file_into_apps(served: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The history asks about the path that each version had."""

    async def at(path: str, revision: int, after: str, may_read: Callable[[str], bool]) -> Any:
        return [may_read(one) for one in ("apps/a", "a")]

    monkeypatch.setattr(served.backend.past, "at", at)
    raw = connect_as(served, monkeypatch, *CALLERS["group"])
    raw.send({"id": 1, "op": "fs_at", "args": {"path": "apps/a", "revision": 1}})
    assert raw.receive()["ok"] == [True, False]


def test_the_group_loses_its_rights_and_connections_without_a_restart(
    serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch
):
    served = serve(authority=replace(AUTHORITY))
    member, other = (connect_as(served, monkeypatch, *CALLERS[role]) for role in ("group", "local user"))
    served.run_in_loop(lambda: served.server.set_group(None))
    assert member.sock.recv(1) == b""
    for raw in (other, connect_as(served, monkeypatch, *CALLERS["group"])):
        raw.send({"id": 1, "op": "fs_cat", "args": {"path": "apps/a"}})
        assert raw.receive()["error"]["code"] == "DENIED"


@pytest.mark.parametrize("role", ["local user", "www-data", "group"])
def test_only_the_web_service_can_try_credentials(served: ServedNode, monkeypatch: pytest.MonkeyPatch, role: str):
    """Others get the same answer for a right and a wrong one."""
    right, wrong = (connect_as(served, monkeypatch, CALLERS[role][0], one).hello for one in ("admin:s", "nobody:s"))
    assert right == wrong and right["error"]["code"] == "DENIED"


def call_api(program: Browser, name: str, arguments: dict[str, Any]) -> int:
    """Call an operation over HTTP, and return the status."""
    method, path = OPERATIONS[name].http.split()
    rest = {key: value for key, value in arguments.items() if f"{{{key}}}" not in path and key != "operation_id"}
    address = "/api/v1" + path.format(**arguments)
    if name == "fs_put":
        return program.put(address, content=rest["data"]).status_code
    if method in ("GET", "DELETE"):
        return program.request(method, address, params=rest).status_code
    body = json.dumps(rest, default=lambda data: base64.b64encode(data).decode())
    return program.request(method, address, content=body, headers={"content-type": "application/json"}).status_code


@pytest.mark.parametrize(("role", "user"), [("stranger", "nobody"), ("viewer", "anna"), ("administrator", "admin")])
def test_the_api_follows_the_table(serve: Callable[..., ServedNode], role: str, user: str):
    """A stream that is allowed would never end. The socket's test covers those."""
    wrong = []
    program = Program(serve(users=FakeUsers()).path, user)
    for name in (name for name, one in OPERATIONS.items() if one.http):
        for kind, arguments in islice(dict(attempts(name)).items(), 1 if role != "viewer" else None):
            refusal = 401 if role == "stranger" else None if is_allowed(role, SOCKET[name], kind) else 403
            if refusal or not OPERATIONS[name].stream:
                status = call_api(program, name, arguments)
                if (status if status in (400, 401, 403) else None) != refusal:
                    wrong.append((name, arguments, status))
    assert wrong == []


def test_a_stranger_gets_only_the_public_pages(serve: Callable[..., ServedNode]):
    """This includes the metrics and the paths of Proxmox VE's API."""
    path = serve(users=FakeUsers()).path
    service, stranger = AsyncClient(path), Browser(path, user="")
    routes = [one for one in make_routes(service) if isinstance(one, Route)]
    addresses = {re.sub(r"\{.*?\}", "n1", one.path) for one in routes}
    assert {one for one in addresses if stranger.get(one).is_success} == {"/login", "/join"}


@pytest.mark.parametrize("path", ["nodes//n1/pve-ssl.key", "nodes/n1//pve-ssl.key", "nodes//n1", "pve-www.key"])
def test_a_browser_cannot_move_a_key_to_where_it_is_shown(serve: Callable[..., ServedNode], path: str):
    assert Browser(serve(users=FakeUsers()).path).get("/change/move-file", params={"FROM": path}).status_code == 403


PVE2_BODIES = {
    "set_status": pmxcfs.field("a") + b"1",
    "get_status": pmxcfs.field("a") + pmxcfs.field(""),
    "write_log": pmxcfs.log_entry("text"),
    "get_log": bytes(17),
    "get_property": struct.pack("=I", 0) + b"lock\0",
    "get_properties": pmxcfs.guests(0, "lock"),
    "verify_token": b"a\0",
}


@pytest.mark.parametrize(
    ("role", "authority", "gid"),
    [
        ("administrator", Authority(), 0),
        ("www-data", Authority(proxy=pmxcfs.READER), pmxcfs.READER),
        ("group", Authority(group=pmxcfs.READER), pmxcfs.READER),
    ],
)
def test_pve2_follows_the_table(role: str, authority: Authority, gid: int):
    numbers = {name[1:]: number for number, name in pve2._SPECIAL_FILES.items()}
    numbers |= {method.__name__[1:]: number for number, method in pve2._METHODS.items()}
    assert numbers.keys() == PVE2.keys()
    node = pmxcfs.Node(authority)
    for name, right in PVE2.items():
        paths = {kind: f"/{path.replace('/', '//')}\0".encode() for kind, path in PATHS.items()}
        for kind, body in (paths if name == "get_config" else {"ordinary": PVE2_BODIES.get(name, b"")}).items():
            error, _ = node.ask(numbers[name], body, gid)
            assert error in ((0, errno.ENOENT) if is_allowed(role, right, kind) else (errno.EPERM,)), (name, kind)


def test_without_proxmox_its_group_is_an_ordinary_user():
    """On such a host, `www-data` runs some other web application."""
    assert pmxcfs.Node(Authority()).service.check_access(Credentials(1, 33, pmxcfs.READER)) == errno.EACCES


MOUNT_CALLS = {
    "statfs": "StatFs",
    "stat": "Lookup GetAttributes Forget Interrupt Initialize Destroy",
    "readdir": "OpenDirectory ReadDirectory ReleaseDirectory",
    "readlink": "ReadLink",
    "read": "Open Read Flush Fsync Release",
    "write": "Write Allocate",
    "create": "Create MakeNode",
    "setattr": "SetAttributes",
    "mkdir": "MakeDirectory",
    "unlink": "Unlink",
    "rmdir": "RemoveDirectory",
    "rename": "Rename",
}
"""Operation -> the requests of FUSE that it causes."""


def test_each_request_of_the_mount_has_a_row():
    assert MOUNT_CALLS.keys() == MOUNT.keys()
    assert {one.__name__ for one in filesystem._HANDLERS} <= set(" ".join(MOUNT_CALLS.values()).split())


@pytest.mark.parametrize(("role", "fixed", "shift"), [("local user", 33, 0), ("www-data", 33, 3), ("group", None, 3)])
def test_the_modes_of_the_mount_follow_the_table(role: str, fixed: int | None, shift: int):
    """The kernel enforces them. shift: the position of the role's bits in a mode."""
    ownership = Ownership(0, fixed)
    ownership.update({"node": "n1", "group": 600}, writable=True)
    for kind, path in PATHS.items():
        node = cast(Any, SimpleNamespace(path=path, inode=2, gone=False, directory=False))
        bits = ownership.file_attributes(node, node, 0, 0).mode >> shift
        assert (bool(bits & 4), bool(bits & 2)) == tuple(
            is_allowed(role, MOUNT[one], kind) for one in ("read", "write")
        )


NAMES_IN_CODE = {
    r'^\w*(?:PATH|FOLDER|DIRECTORY)(?:: \w+)? = f?"([^/"{][^"]*)"': is_reserved,
    r'(?:^\w*LOCK = |\.lease\()f?"([^"]+)"': lambda name: not is_for_apps(name),
    r'(?:^GROUP = |\.join_group\()f?"([^"]+)"': is_reserved_group,
    r'(?:^\w*KEY = |\.set_value\()f?"([a-z][^"]*)"': is_reserved_value,
}
"""The ways in which the code names a path of the tree, a lock, a process group or a status value."""
LITERAL_PATHS = (
    r'(?:client|cluster)\.(?:cat|stat|ls)\(f?"(?!demo|\.\.)([^"{][^"]*)"',
    r'^def \w+_path\(.*\n(?:    """.*\n)?    return f?"([^/"{][^"]*)"',
)
"""Paths of the tree that would bypass clusterd/paths.py, and with it the test of that list."""
OTHER_NAMES = {"discarded", "before-joining", "pve2-node/", "idempotency-key", "backup", "pveproxy-ssl.key"}
OTHER_NAMES |= {"cipassword", "cipassword-id"}
"""Matches that are none of these, such as directories on the disk and examples."""


@pytest.mark.slow
def test_every_name_that_the_product_acts_on_is_reserved():
    """Otherwise, the group could plant a file or report that a service of root believes."""
    files = (file for package in ("cfs", "clusterd", "guests") for file in (ROOT / package).rglob("*.py"))
    code = "\n".join(file.read_text() for file in files)
    for pattern, is_protected in NAMES_IN_CODE.items():
        names = set(re.findall(pattern, code, re.MULTILINE)) - OTHER_NAMES
        assert names and [name for name in names if not is_protected(name)] == [], pattern
    assert [path for pattern in LITERAL_PATHS for path in re.findall(pattern, code, re.MULTILINE)] == []


def test_every_path_in_the_list_of_paths_is_reserved():
    listed = [path for name, path in vars(clusterd.paths).items() if name.isupper()]
    listed += [make("n1") for name, make in vars(clusterd.paths).items() if name.endswith(("_path", "_folder"))]
    assert listed and [path for path in listed if not is_reserved(path)] == []
