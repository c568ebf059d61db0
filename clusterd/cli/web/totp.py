"""`user enable-totp` and `user reset-totp`."""

from __future__ import annotations

import sys
import time

from clusterd.auth import totp
from clusterd.auth.web_users import ADMIN, user_path
from clusterd.cli.cluster.join import format_qr
from clusterd.cli.context import CommandContext
from clusterd.cli.steps import is_interactive, read_code
from clusterd.client import Client, Denied, NotFound, UsageError

_TRIES = 3


def enable(context: CommandContext) -> int:
    name = context["NAME"]
    with context.client() as client:
        file, revision = _read_user(client, name)
        if totp.read_factor(file) is not None:
            replace = f"to replace it, first run `clusterctl user reset-totp {name}`"
            return _report(context, True, "", f"{name} already has a second factor; nothing was changed; {replace}")
        if context["dry-run"]:
            return _report(context, True, f"{name} would get a second factor")
        factor = totp.new_factor()
        _show(context, factor, factor.format_uri(name, client.status()["cluster"]["name"]))
        client.cas(user_path(name), totp.with_factor(file, _confirm(factor)), revision)
    return _report(context, True, f"{name} now needs a code to log in{' or to add a host' * (name == ADMIN)}")


def reset(context: CommandContext) -> int:
    name = context["NAME"]
    with context.client() as client:
        file, revision = _read_user(client, name)
        if totp.read_factor(file) is None:
            return _report(context, False, "", f"{name} already has no second factor; nothing was changed")
        if context["dry-run"]:
            return _report(context, False, f"the second factor of {name} would be removed")
        client.cas(user_path(name), totp.with_factor(file, None), revision)
    return _report(context, False, f"the second factor of {name} was removed")


def _read_user(client: Client, name: str) -> tuple[bytes, int]:
    """Return the content and revision of a user's file. Raises NotFound."""
    try:
        found = client.cat(user_path(name))
    except NotFound:
        if name == ADMIN:
            raise NotFound("`admin` has no password, and so no second factor", "run `clusterctl password`") from None
        raise NotFound(f"user {name} does not exist", "run `clusterctl user list`") from None
    return found["data"], found["revision"]


def _show(context: CommandContext, factor: totp.Factor, uri: str) -> None:
    """Print the key for the app. With --json, standard output is reserved for the answer."""
    out = sys.stderr if context.json else sys.stdout
    if out.isatty():
        out.write(f"Scan this with an authenticator app:\n\n{format_qr(uri)}\n\n")
    out.write(f"Key: {factor.key}\nURI: {uri}\n\n")
    out.flush()


def _confirm(factor: totp.Factor) -> totp.Factor:
    """Ask for a code, and return the factor with that code used up. Raises Denied and UsageError."""
    for left in reversed(range(_TRIES if is_interactive() else 1)):
        try:
            code = read_code(None if is_interactive() else "-", "Code from the app")
        except UsageError:
            if not left:
                raise
            code = ""
        if (step := factor.find_step(code, time.time())) is not None:
            return factor._replace(step=step)
        if left:
            sys.stderr.write("The code is wrong. Try again.\n")
    raise Denied("the code is wrong; nothing was changed", "compare the clocks of the device and this node")


def _report(context: CommandContext, enabled: bool, done: str, already: str = "") -> int:
    answer = {"user": context["NAME"], "totp": enabled, "changed": [done] if done else []}
    context.print_answer({**answer, "dry_run": bool(context["dry-run"])}, lambda: done or already)
    return 0
