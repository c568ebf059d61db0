"""Distinguishes ordinary files from files that grant access, and lists the accounts that a restore reactivates."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import TypedDict

from cfs.tree.permissions import is_private
from clusterd.auth import web_users
from clusterd.paths import API_TOKENS, JOIN_PASSWORD, PROXMOX_USERS, WEB_USERS

RIGHTS = (PROXMOX_USERS, "domains.cfg")
"""The files outside private directories with which Proxmox VE admits users."""
_KEYS = (".key", ".pem", ".crt", ".pub", ".pub.old", "known_hosts", "authorized_keys")


def is_ordinary(path: str) -> bool:
    """Return True if restoring an old version of this path cannot reactivate a revoked secret or permission.

    The result is False for every path inside a private directory, so secrets added there later are covered too. It is
    True for the private directories themselves.
    """
    return not (is_private(path.rpartition("/")[0]) or path in RIGHTS or path.endswith(_KEYS))


class Revived(TypedDict):
    """A user or an API token that a restore reactivates.

    remove: the command that removes the user or token.
    """

    kind: str
    name: str
    role: str
    remove: str


def find_revived(files: Mapping[str, bytes]) -> list[Revived]:
    """Return the users and API tokens in these files (path -> content). A damaged record has the role `unknown`."""
    found: list[Revived] = []
    for path, data in sorted(files.items()):
        folder, _, name = path.rpartition("/")
        role: str | None
        if path == JOIN_PASSWORD:
            kind, name, role, words = "user", web_users.ADMIN, "admin", ["password", "--remove"]
        elif folder == WEB_USERS and web_users.is_name(name) and name != web_users.ADMIN:
            kind, role, words = "user", web_users.user_role(name, data), ["user", "remove", name]
        elif folder == API_TOKENS and web_users.is_name(name):
            token = web_users.ApiToken.read(data)
            kind, role, words = "api-token", token.role if token else None, ["api-token", "remove", name]
        else:
            continue
        command = shlex.join(["clusterctl", *words])
        found.append({"kind": kind, "name": name, "role": role or "unknown", "remove": command})
    return found


def describe(one: Revived) -> str:
    """Describe a reactivated account, for example `user anna (viewer); to remove it: clusterctl user remove anna`."""
    kind = "user" if one["kind"] == "user" else "API token"
    return f"{kind} {one['name']} ({one['role']}); to remove it: {one['remove']}"
