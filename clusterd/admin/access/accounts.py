"""Manages the users of the web interface and the API tokens. Their records are private files in the tree."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable
from typing import NotRequired, TypedDict

from clusterd.admin.shared.report import Changes
from clusterd.auth import audit, totp, web_users
from clusterd.auth.credentials import Role
from clusterd.auth.password import matches
from clusterd.auth.web_users import ADMIN, ApiToken, token_path, user_file, user_path, user_role
from clusterd.client import Client, Conflict, Denied, NotFound, UsageError
from clusterd.paths import API_TOKENS, WEB_USERS

_CHANGE_ADMIN = "run `clusterctl password` to change it"


class UserChange(Changes):
    """The result of changing a user."""

    user: str
    role: NotRequired[Role]
    totp: NotRequired[bool]


class User(TypedDict):
    """A user of the web interface. totp: True if the user has a second factor."""

    name: str
    role: Role | None
    totp: bool


class NewToken(TypedDict):
    """A new API token. expires: Unix time, or None for no limit. token: None in a dry run."""

    name: str
    role: Role
    expires: float | None
    token: str | None
    dry_run: bool


class Token(TypedDict):
    """A stored API token. by: its creator. created, expires: Unix times."""

    name: str
    role: Role
    by: str
    created: float
    expires: float | None
    expired: bool


def parse_name(text: str) -> str:
    """Validate the name of a user or an API token, and return it unchanged. Raises ValueError if it is invalid."""
    if not web_users.is_name(text):
        raise ValueError("expected up to 32 lowercase letters, digits, dots, hyphens and underscores")
    return text


def parse_lifetime(text: str) -> float:
    """Convert a lifetime in days to seconds, and `never` to 0. Raises ValueError if the text is invalid."""
    if text == "never":
        return 0.0
    if not (text.isascii() and text.isdigit() and 0 < int(text) <= 3650):
        raise ValueError("expected a number of days from 1 to 3650, or `never`")
    return int(text) * 86400.0


# --- users -----------------------------------------------------------------------------------------------------------


def add_user(client: Client, name: str, role: Role, read_password: Callable[[], str], *, dry_run: bool) -> UserChange:
    """Add a user. Raises Conflict if the user exists with another role or password.

    read_password: returns a password that is strong enough. A dry run does not call it.
    """
    if name == ADMIN:
        raise UsageError("the user `admin` always exists", _CHANGE_ADMIN)
    secret = "" if dry_run else _require_password(read_password)
    changed = [f"{name} {_was(dry_run)} added with the role {role}"]
    try:
        _create(client, user_path(name), user_file(secret, role), f"user {name}", dry_run)
    except Conflict:
        present = client.cat(user_path(name))["data"]
        if user_role(name, present) != role or not (dry_run or matches(secret, totp.password_part(present))):
            raise
        changed = []
    return {"user": name, "role": role, "changed": changed}


def list_users(client: Client) -> list[User]:
    """Return all users, `admin` first. The role is None if a record is damaged."""
    found, own = _read_all(client, WEB_USERS), b""
    with contextlib.suppress(NotFound):
        own = client.cat(user_path(ADMIN))["data"]
    return [
        {"name": name, "role": user_role(name, file), "totp": totp.read_factor(file) is not None}
        for name, file in [(ADMIN, own), *sorted(found.items())]
    ]


def set_password(client: Client, name: str, read_password: Callable[[], str], *, dry_run: bool) -> UserChange:
    """Change a user's password without changing the second factor. Raises NotFound if the user does not exist.

    read_password: see `add_user`.
    """
    if name == ADMIN:
        raise UsageError("the password of `admin` is the cluster's password", _CHANGE_ADMIN)
    file, revision = _read_user(client, name)
    if not dry_run:
        new = user_file(_require_password(read_password), user_role(name, file) or "viewer")
        client.cas(user_path(name), totp.keep_factor(file, new), revision)
    return {"user": name, "changed": [f"the password of {name} {_was(dry_run)} changed"]}


def remove_user(client: Client, name: str, *, dry_run: bool) -> Changes:
    """Remove a user. Do nothing if the user does not exist."""
    if name == ADMIN:
        hint = "remove the cluster's password with `clusterctl password`"
        raise UsageError("the user `admin` cannot be removed", hint)
    return _remove(client, user_path(name), f"user {name}", dry_run)


def enable_totp(
    client: Client, name: str, read_codes: Callable[[totp.Factor, str], Iterable[str]], *, dry_run: bool
) -> UserChange:
    """Give a user a TOTP second factor, unless the user already has one. Raises NotFound and Denied.

    read_codes: shows the new factor and its URI, and yields codes from the authenticator app until one is correct.
    """
    file, revision = _read_user(client, name)
    if totp.read_factor(file) is not None:
        changed = []
    elif dry_run:
        changed = [f"{name} would get a second factor"]
    else:
        factor = totp.new_factor()
        factor = _verify(factor, read_codes(factor, factor.format_uri(name, client.status()["cluster"]["name"])))
        client.cas(user_path(name), totp.with_factor(file, factor), revision)
        changed = [f"{name} now needs a code to log in{' or to add a host' * (name == ADMIN)}"]
    return {"user": name, "totp": True, "changed": changed, "dry_run": dry_run}


def _verify(factor: totp.Factor, codes: Iterable[str]) -> totp.Factor:
    """Return `factor` with the first correct code marked as used. Raises Denied if all codes are wrong."""
    for code in codes:
        if (step := factor.find_step(code, time.time())) is not None:
            return factor._replace(step=step)
    raise Denied("the code is wrong; nothing was changed", "compare the clocks of the device and this node")


def reset_totp(client: Client, name: str, *, dry_run: bool) -> UserChange:
    """Remove a user's second factor, if there is one. Raises NotFound."""
    file, revision = _read_user(client, name)
    changed = [f"the second factor of {name} {_was(dry_run)} removed"] * (totp.read_factor(file) is not None)
    if changed and not dry_run:
        client.cas(user_path(name), totp.with_factor(file, None), revision)
    return {"user": name, "totp": False, "changed": changed, "dry_run": dry_run}


def _require_password(read_password: Callable[[], str]) -> str:
    if not (secret := read_password()):
        raise UsageError("a user needs a password", "nothing was changed")
    return secret


def _read_user(client: Client, name: str) -> tuple[bytes, int]:
    """Return the content and revision of a user's file. Raises NotFound."""
    try:
        found = client.cat(user_path(name))
    except NotFound:
        if name == ADMIN:
            raise NotFound("`admin` has no password, and so no second factor", "run `clusterctl password`") from None
        raise NotFound(f"user {name} does not exist", "run `clusterctl user list`") from None
    return found["data"], found["revision"]


# --- API tokens ------------------------------------------------------------------------------------------------------


def create_token(client: Client, name: str, role: Role, lifetime: float, *, dry_run: bool) -> NewToken:
    """Create an API token. Its secret is returned, but never stored. Raises Conflict if the name is taken.

    lifetime: the token's lifetime in seconds, or 0 for no limit.
    """
    now, secret = time.time(), web_users.new_secret()
    expires = now + lifetime if lifetime else None
    record = ApiToken(web_users.secret_digest(secret), role, audit.current_user()[0], now, expires)
    _create(client, token_path(name), record.encode(), f"API token {name}", dry_run)
    token = None if dry_run else f"{name}:{secret}"
    return {"name": name, "role": role, "expires": expires, "token": token, "dry_run": dry_run}


def list_tokens(client: Client) -> list[Token]:
    """Return all API tokens whose records can be read. The digests of their secrets are omitted."""
    now, tokens = time.time(), list[Token]()
    for name, file in sorted(_read_all(client, API_TOKENS).items()):
        if (token := ApiToken.read(file)) is not None:
            _, role, by, created, expires = token
            expired = expires is not None and expires <= now
            tokens.append(Token(name=name, role=role, by=by, created=created, expires=expires, expired=expired))
    return tokens


def remove_token(client: Client, name: str, *, dry_run: bool) -> Changes:
    """Remove an API token. Do nothing if the token does not exist."""
    return _remove(client, token_path(name), f"API token {name}", dry_run)


# --- records ---------------------------------------------------------------------------------------------------------


def _read_all(client: Client, folder: str) -> dict[str, bytes]:
    """Read all records in a directory of the tree. Return their contents by file name."""
    with contextlib.suppress(NotFound):
        return {
            entry["path"].rpartition("/")[2]: client.cat(entry["path"])["data"]
            for entry in client.ls(folder)["entries"]
            if entry["type"] == "file"
        }
    return {}


def _create(client: Client, path: str, data: bytes, what: str, dry_run: bool) -> None:
    """Create the record of a user or an API token. Raises Conflict if it already exists.

    what: the record's name in the error message, such as `user anna`.
    """
    exists = Conflict(f"{what} already exists", "nothing was changed")
    if dry_run:
        with contextlib.suppress(NotFound):
            client.stat(path)
            raise exists
        return
    client.mkdir(path.rpartition("/")[0], parents=True)
    try:
        client.cas(path, data, 0)
    except Conflict:
        raise exists from None


def _remove(client: Client, path: str, what: str, dry_run: bool) -> Changes:
    try:
        client.stat(path)
        if not dry_run:
            client.remove(path)
    except NotFound:
        return {"changed": [], "dry_run": dry_run}
    return {"changed": [f"{what} {_was(dry_run)} removed"], "dry_run": dry_run}


def _was(dry_run: bool) -> str:
    return "would be" if dry_run else "was"
