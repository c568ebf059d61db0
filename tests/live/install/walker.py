"""Tries the tables of docs/reference/security.md on an installed host, and prints each result that differs.

Usage: python -m tests.live.install.walker ROLE USER DOOR... [< TOKEN]. It starts as root, and becomes USER once it has
imported everything. What an administrator alone may do is tried only by the other roles: it would stop the node.
"""

from __future__ import annotations

import os
import pwd
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import httpx2

from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.control.requests import OPERATIONS
from clusterd.web.offered.table import api_commands
from tests.clusterd.server.connections.test_server import Raw
from tests.clusterd.test_rights import attempts, call_api
from tests.clusterd.web.api.test_commands import try_command
from tests.harness.rights import COMMANDS, MOUNT, PATHS, SOCKET, is_allowed
from tests.mounted.test_rights import CALLS

Result = tuple[str, bool, bool]
"""An attempt, whether the table allows it, and whether the node has let it pass."""


def list_attempts(role: str) -> Iterator[tuple[str, dict[str, Any], bool]]:
    """Yield each operation with its arguments, and whether the table allows it."""
    for name, right in SOCKET.items():
        for kind, arguments in attempts(name):
            allowed = role != "stranger" and is_allowed(role, right, kind)
            if not allowed or right not in ("administer", "forward logins"):
                yield name, arguments, allowed


def walk_socket(role: str, token: str) -> Iterator[Result]:
    """A refusal is sent at once, so it arrives before the answer to the next request."""
    for name, arguments, allowed in list_attempts(role):
        raw = Raw(cast(Any, SimpleNamespace(path=str(DEFAULT_SOCKET))), hello=False)
        with raw.sock:
            raw.send({"hello": 1, "credential": token or None})
            assert "error" not in raw.receive()
            raw.send({"id": 1, "op": name, "args": arguments}, {"id": 2, "op": "ping", "args": {}})
            first = raw.receive()
        yield f"{name} {arguments}", allowed, (first["id"], first.get("error", {}).get("code")) != (1, "DENIED")


def walk_http(role: str, token: str) -> Iterator[Result]:
    headers = {"authorization": f"Bearer {token}"} if token else {}
    with httpx2.Client(base_url="https://127.0.0.1:8006", headers=headers, transport=_TRANSPORT) as program:
        for name, arguments, allowed in list_attempts(role):
            if OPERATIONS[name].http and not (allowed and OPERATIONS[name].stream):
                yield f"{name} {arguments}", allowed, call_api(cast(Any, program), name, arguments) not in (401, 403)
        for words, right in COMMANDS.items():
            allowed = role != "stranger" and is_allowed(role, right)
            status = try_command(cast(Any, program), words)
            assert status in (400, 401, 403), (words, status)
            yield words, allowed, status == 400


def walk_mount(role: str, _: str) -> Iterator[Result]:
    """A directory shows the name of a key, as it shows that of `priv`."""
    for kind, path in PATHS.items():
        for name, right in MOUNT.items():
            is_shown = name == "readlink" or (kind == "key" and name != "read")
            allowed = is_allowed(role, right, "reserved" if is_shown else kind)
            if allowed and right == "administer":
                continue
            try:
                CALLS[name](Path("/etc/pve", path))
                yield f"{name} {path}", allowed, True
            except PermissionError:
                yield f"{name} {path}", allowed, False


_TRANSPORT = httpx2.HTTPTransport(verify=ssl._create_unverified_context())
DOORS = {"socket": walk_socket, "http": walk_http, "mount": walk_mount}


def main(role: str, user: str, *doors: str) -> None:
    token, account = sys.stdin.read().strip(), pwd.getpwnam(user)
    api_commands()  # imports their modules
    "".encode("idna")  # loads the codec while Python's own files are still readable
    os.initgroups(user, account.pw_gid)
    os.setgid(account.pw_gid)
    os.setuid(account.pw_uid)
    for door in doors:
        results = list(DOORS[door](role, token))
        assert results
        for attempt, allowed, passed in results:
            if allowed != passed:
                print(f"{door}: {attempt}: {'passed' if passed else 'refused'}")


if __name__ == "__main__":
    main(*sys.argv[1:])
