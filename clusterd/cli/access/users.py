"""`user ...`: manages the users of the web interface."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from clusterd.auth.credentials import Role
from clusterd.cli import options
from clusterd.cli.access.new_password import read_new_password
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.steps import is_interactive, read_code
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, one_of
from clusterd.client import UsageError

if TYPE_CHECKING:
    from clusterd.admin.shared.report import Changes
    from clusterd.auth.totp import Factor

_TRIES = 3


def _parse_name(text: str) -> str:
    from clusterd.admin.access.accounts import parse_name

    return parse_name(text)


NAME = Value(_parse_name)
role_option = click.option(
    "--role",
    metavar="ROLE",
    type=one_of("viewer", "admin"),
    default="viewer",
    help="viewer (read-only, the default) or admin",
)
_user = argument("name", "name of the user", NAME)
_password_file = options.secret_file("password", "the password")


@offered_to_dialogs()
@command
@_user
@role_option
@_password_file
@options.dry_run
def add(ui: Terminal, name: str, role: Role, password_file: str | None, dry_run: bool) -> None:
    """Add a user of the web interface.

    The user `admin` always exists. Its password is the cluster's password, which
    `clusterctl password` sets.
    """
    from clusterd.admin.access.accounts import add_user

    with ui.client() as client:
        result = add_user(client, name, role, partial(_read_password, name, password_file), dry_run=dry_run)
    print_change(ui, result, f"{name} already exists with the role {role}; nothing was changed")


@command
def list_(ui: Terminal) -> None:
    """List the users of the web interface."""
    from clusterd.admin.access.accounts import list_users

    with ui.client() as client:
        users = list_users(client)

    def human() -> Any:
        from clusterd.cli.render import new_table

        table = new_table(("User", "left"), ("Role", "left"), ("Second factor", "left"))
        for user in users:
            role = user["role"] or "none: the record is damaged"
            table.add_row(user["name"], role, "TOTP" if user["totp"] else "none")
        return table

    ui.print_answer({"users": users}, human)


@offered_to_dialogs()
@command
@_user
@_password_file
@options.dry_run
def password(ui: Terminal, name: str, password_file: str | None, dry_run: bool) -> None:
    """Change a user's password.

    This ends all sessions of the user.
    """
    from clusterd.admin.access.accounts import set_password

    with ui.client() as client:
        print_change(ui, set_password(client, name, partial(_read_password, name, password_file), dry_run=dry_run))


@command
@_user
@options.dry_run
def enable_totp(ui: Terminal, name: str, dry_run: bool) -> None:
    """Give a user a second factor (an authenticator app).

    The command shows a QR code for the app, and asks for the app's first code.
    Without a terminal, it reads the code from stdin. This ends all sessions of the
    user. If `admin` has a second factor, joining by password also requires a code.
    """
    from clusterd.admin.access import accounts

    with ui.client() as client:
        result = accounts.enable_totp(client, name, partial(_read_codes, ui), dry_run=dry_run)
    replace = f"to replace it, first run `clusterctl user reset-totp {name}`"
    print_change(ui, result, f"{name} already has a second factor; nothing was changed; {replace}")


@offered_to_dialogs()
@command
@_user
@options.dry_run
def reset_totp(ui: Terminal, name: str, dry_run: bool) -> None:
    """Remove a user's second factor.

    This ends all sessions of the user, and requires quorum. To log in without
    quorum, use the link from `clusterctl web`.
    """
    from clusterd.admin.access import accounts

    with ui.client() as client:
        result = accounts.reset_totp(client, name, dry_run=dry_run)
    print_change(ui, result, f"{name} already has no second factor; nothing was changed")


@offered_to_dialogs()
@command
@_user
@options.dry_run
def remove(ui: Terminal, name: str, dry_run: bool) -> None:
    """Remove a user of the web interface.

    This ends all sessions of the user.
    """
    from clusterd.admin.access.accounts import remove_user

    with ui.client() as client:
        result = remove_user(client, name, dry_run=dry_run)
    print_change(ui, result, f"user {name} is already removed; nothing was changed")


def print_change(ui: Terminal, result: Changes, already: str = "") -> None:
    """Print the lines in `result["changed"]`, or the text `already` if nothing was changed."""
    ui.print_answer(result, lambda: "\n".join(result["changed"]) or already)


def _read_password(name: str, file: str | None) -> str:
    return read_new_password(file, f"Password for {name}", (name,))


def _format_qr(text: str) -> str:
    """Return a QR code for the terminal, with two rows of QR modules per text line."""
    import io

    import segno

    out = io.StringIO()
    segno.make(text, error="l", micro=False).terminal(out, compact=True, border=2)
    return out.getvalue().rstrip("\n")


def _read_codes(ui: Terminal, factor: Factor, uri: str) -> Iterator[str]:
    """Print the key for the authenticator app, and yield a code for each try. Raises UsageError if none can be read."""
    out = sys.stderr if ui.json else sys.stdout  # with --json, standard output is reserved for the result
    if out.isatty():
        out.write(f"Scan this with an authenticator app:\n\n{_format_qr(uri)}\n\n")
    out.write(f"Key: {factor.key}\nURI: {uri}\n\n")
    out.flush()
    for left in reversed(range(_TRIES if is_interactive() else 1)):
        try:
            code = read_code(None if is_interactive() else "-", "Code from the app")
        except UsageError:
            if not left:
                raise
            code = ""
        yield code
        if left:
            sys.stderr.write("The code is wrong. Try again.\n")
