"""Stores the users of the web interface and the API, with their roles and secrets.

The user `admin` always exists. Its password is the cluster's password (password.py). The tree contains a JSON file for
every other user and for every API token:

    priv/web/users/NAME    the fields of a password file, and "role"
    priv/web/tokens/NAME   "digest" (of the secret), "role", "by" (the creator), "created" (a Unix time) and
                           "expires" (a Unix time or null)

An API token has the form `NAME:SECRET`. The secret consists of 16 random bytes and cannot be guessed, so a fast digest
is enough.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import re
from typing import Any, NamedTuple

from clusterd.auth import password
from clusterd.auth.credentials import Role
from clusterd.paths import API_TOKENS, JOIN_PASSWORD, WEB_USERS

ADMIN = "admin"
TOKEN_USES = "clusterd/token-uses"
"""The status value in which each node publishes when it has last accepted each API token: name -> Unix time."""
ROLES: tuple[Role, ...] = ("viewer", "admin")
"""viewer: may read everything except private files. admin: may do what root may do with the cluster."""
_NAME = re.compile("[a-z][a-z0-9_.-]{0,31}")
_SECRET = 16


def is_name(text: str) -> bool:
    """Return True if the text can be the name of a user or an API token."""
    return _NAME.fullmatch(text) is not None


def user_path(name: str) -> str:
    """Return the path of the file with a user's password."""
    return JOIN_PASSWORD if name == ADMIN else f"{WEB_USERS}/{name}"


def user_file(secret: str, role: Role) -> bytes:
    """Return the content of the file for a user with this password."""
    record: dict[str, Any] = json.loads(password.password_file(secret))
    return json.dumps({**record, "role": role}).encode() + b"\n"


def user_role(name: str, file: bytes) -> Role | None:
    """Return the role in a user's file, or None if the file is damaged."""
    return "admin" if name == ADMIN else _role(_fields(file))


class ApiToken(NamedTuple):
    """The stored record of an API token.

    expires: the Unix time at which the token expires, or None if it never does.
    """

    digest: str
    role: Role
    by: str
    created: float
    expires: float | None

    @classmethod
    def read(cls, file: bytes) -> ApiToken | None:
        """Return the token in a file, or None if the file is damaged."""
        fields = _fields(file)
        role = _role(fields)
        try:
            expires = None if fields["expires"] is None else float(fields["expires"])
            digest = bytes.fromhex(fields["digest"]).hex()
            return role and cls(digest, role, str(fields["by"]), float(fields["created"]), expires)
        except (KeyError, TypeError, ValueError, OverflowError):
            return None

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode() + b"\n"

    def accepts(self, secret: str, now: float) -> bool:
        """Return True if `secret` is correct and the token has not expired at the Unix time `now`."""
        return hmac.compare_digest(self.digest, secret_digest(secret)) and (self.expires is None or now < self.expires)


def token_path(name: str) -> str:
    return f"{API_TOKENS}/{name}"


def decode_token_uses(data: bytes) -> dict[str, float]:
    """Decode a node's status value TOKEN_USES into API token name -> time of last use. Skip invalid entries."""
    return {name: float(then) for name, then in _fields(data).items() if isinstance(then, int) and abs(then) < 1 << 63}


def new_secret() -> str:
    """Return a new secret, for an API token or a one-time link."""
    return base64.b32encode(os.urandom(_SECRET)).decode().rstrip("=")


def secret_digest(secret: str) -> str:
    return hashlib.sha256(f"clusterd web {secret}".encode("utf-8", "surrogateescape")).hexdigest()


def _fields(file: bytes) -> dict[str, Any]:
    try:
        fields = json.loads(file)
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}


def _role(fields: dict[str, Any]) -> Role | None:
    return next((role for role in ROLES if role == fields.get("role")), None)
