"""`api-token create`, `api-token list` and `api-token remove`."""

from __future__ import annotations

import time
from typing import Any

from clusterd.admin import audit
from clusterd.auth.web_users import ApiToken, new_secret, secret_digest, token_path
from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable
from clusterd.cli.web import records
from clusterd.paths import API_TOKENS


def create(context: CommandContext) -> int:
    name, now, secret = context["NAME"], time.time(), new_secret()
    expires = now + context["days"] if context["days"] else None
    token = ApiToken(secret_digest(secret), context["role"], audit.current_user()[0], now, expires)
    records.create(context, token_path(name), token.encode(), f"API token {name}")
    answer = {"name": name, "role": token.role, "expires": expires, "token": None, "dry_run": bool(context["dry-run"])}
    if context["dry-run"]:
        context.print_answer(answer, lambda: f"API token {name} would be created; nothing was changed")
        return 0
    answer["token"] = f"{name}:{secret}"
    until = f"until {_date(expires)}" if expires else "until it is removed"
    context.print_answer(
        answer, lambda: f"{name}:{secret}\n\nValid {until}, with the role {token.role}. It is not shown again."
    )
    return 0


def list_(context: CommandContext) -> int:
    with context.client() as client:
        found = records.read_all(client, API_TOKENS)
    now, tokens = time.time(), list[dict[str, Any]]()
    for name, file in sorted(found.items()):
        token = ApiToken.read(file)
        if token is not None:
            fields = {key: value for key, value in token._asdict().items() if key != "digest"}
            tokens.append({"name": name, **fields, "expired": token.expires is not None and token.expires <= now})

    def human() -> Any:
        from clusterd.cli.render import new_table

        if not tokens:
            return "no API tokens"
        table = new_table(*((title, "left") for title in ("Token", "Role", "Created by", "Created", "Expires")))
        for token in tokens:
            end = _date(token["expires"]) if token["expires"] else "never"
            expires = f"{end} (expired)" if token["expired"] else end
            table.add_row(token["name"], token["role"], printable(token["by"]), _date(token["created"]), expires)
        return table

    context.print_answer({"tokens": tokens}, human)
    return 0


def remove(context: CommandContext) -> int:
    return records.remove(context, token_path(context["NAME"]), f"API token {context['NAME']}")


def _date(then: float) -> str:
    return time.strftime("%Y-%m-%d", time.localtime(then))
