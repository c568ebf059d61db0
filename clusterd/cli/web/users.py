"""`user add`, `user list`, `user password` and `user remove`."""

from __future__ import annotations

import contextlib
from typing import Any

from clusterd.auth import totp, web_users
from clusterd.auth.password import matches
from clusterd.auth.web_users import ADMIN, user_file, user_path, user_role
from clusterd.cli.cluster.new_password import read_new_password
from clusterd.cli.context import CommandContext
from clusterd.cli.web import records
from clusterd.client import Conflict, NotFound, UsageError
from clusterd.paths import WEB_USERS

_ABOUT_ADMIN = "the password of `admin` is the cluster's password", "run `clusterctl password` to change it"


def add(context: CommandContext) -> int:
    name, role = context["NAME"], context["role"]
    if name == ADMIN:
        raise UsageError("the user `admin` always exists", _ABOUT_ADMIN[1])
    secret = "" if context["dry-run"] else _read_password(context)
    done = f"{name} {'would be' if context['dry-run'] else 'was'} added with the role {role}"
    try:
        records.create(context, user_path(name), user_file(secret, role), f"user {name}")
    except Conflict:
        with context.client() as client:
            present = client.cat(user_path(name))["data"]
        if user_role(name, present) != role or not (context["dry-run"] or matches(secret, totp.password_part(present))):
            raise
        done = ""
    already = f"{name} already exists with the role {role}; nothing was changed"
    context.print_answer({"user": name, "role": role, "changed": [done] if done else []}, lambda: done or already)
    return 0


def _read_password(context: CommandContext) -> str:
    secret = read_new_password(context["password-file"], f"Password for {context['NAME']}", (context["NAME"],))
    if not secret:
        raise UsageError("a user needs a password", "nothing was changed")
    return secret


def list_(context: CommandContext) -> int:
    with context.client() as client:
        found = records.read_all(client, WEB_USERS)
        own = b""
        with contextlib.suppress(NotFound):
            own = client.cat(user_path(ADMIN))["data"]
    users: list[dict[str, Any]] = [
        {"name": name, "role": user_role(name, file), "totp": totp.read_factor(file) is not None}
        for name, file in [(ADMIN, own), *sorted(found.items())]
    ]

    def human() -> Any:
        from clusterd.cli.render import new_table

        table = new_table(("User", "left"), ("Role", "left"), ("Second factor", "left"))
        for user in users:
            table.add_row(
                user["name"], user["role"] or "none: the record is damaged", "TOTP" if user["totp"] else "none"
            )
        return table

    context.print_answer({"users": users}, human)
    return 0


def password(context: CommandContext) -> int:
    name = context["NAME"]
    if name == ADMIN:
        raise UsageError(*_ABOUT_ADMIN)
    with context.client() as client:
        try:
            record = client.cat(user_path(name))
        except NotFound:
            raise NotFound(f"user {name} does not exist", "run `clusterctl user list`") from None
        if not context["dry-run"]:
            role = web_users.user_role(name, record["data"]) or "viewer"
            file = totp.keep_factor(record["data"], user_file(_read_password(context), role))
            client.cas(user_path(name), file, record["revision"])
    done = f"the password of {name} {'would be' if context['dry-run'] else 'was'} changed"
    context.print_answer({"user": name, "changed": [done]}, lambda: done)
    return 0


def remove(context: CommandContext) -> int:
    if context["NAME"] == ADMIN:
        raise UsageError(
            "the user `admin` cannot be removed", "remove the cluster's password with `clusterctl password`"
        )
    return records.remove(context, user_path(context["NAME"]), f"user {context['NAME']}")
