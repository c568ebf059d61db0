"""`api-token ...`: manages the tokens of the HTTP API."""

from __future__ import annotations

import time
from typing import Any

import click

from clusterd.auth.credentials import Role
from clusterd.cli import options
from clusterd.cli.access.users import NAME, print_change, role_option
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value
from clusterd.text import printable

_token = argument("name", "name of the token, such as the program's name", NAME)


def _parse_days(text: str) -> float:
    from clusterd.admin.access.accounts import parse_lifetime

    return parse_lifetime(text)


@offered_to_dialogs()
@command
@_token
@role_option
@click.option(
    "--days",
    "lifetime",
    metavar="N",
    type=Value(_parse_days),
    default="365",
    help="days until the token expires, or `never`; default: 365",
)
@options.dry_run
def create(ui: Terminal, name: str, role: Role, lifetime: float, dry_run: bool) -> None:
    """Create a token for a program that uses the HTTP API.

    The token is shown only once. Programs send it in the header
    `Authorization: Bearer TOKEN`.
    """
    from clusterd.admin.access.accounts import create_token

    with ui.client() as client:
        result = create_token(client, name, role, lifetime, dry_run=dry_run)
    until = _date(result["expires"]) if result["expires"] else "it is removed"
    text = f"{result['token']}\n\nValid until {until}, with the role {role}. It is not shown again."
    ui.print_answer(result, lambda: f"API token {name} would be created; nothing was changed" if dry_run else text)


@command
def list_(ui: Terminal) -> None:
    """List the API tokens."""
    from clusterd.admin.access.accounts import list_tokens

    with ui.client() as client:
        tokens = list_tokens(client)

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

    ui.print_answer({"tokens": tokens}, human)


@offered_to_dialogs()
@command
@_token
@options.dry_run
def remove(ui: Terminal, name: str, dry_run: bool) -> None:
    """Remove an API token."""
    from clusterd.admin.access.accounts import remove_token

    with ui.client() as client:
        result = remove_token(client, name, dry_run=dry_run)
    print_change(ui, result, f"API token {name} is already removed; nothing was changed")


def _date(then: float) -> str:
    return time.strftime("%Y-%m-%d", time.localtime(then))
