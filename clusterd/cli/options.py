"""Defines decorators for options that several commands share. Each documents the parameter that it sets."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

import click

from clusterd.cli.values import LOCAL_FILE, SECONDS, SECRET_FILE, Value

dry_run = click.option("--dry-run", is_flag=True, help="only show what would be done")
"""dry_run: bool"""
yes = click.option("-y", "--yes", is_flag=True, help="do not ask for confirmation")
"""yes: bool"""
config = click.option(
    "--config", metavar="FILE", type=LOCAL_FILE, help="config file; default: /etc/clusterd/corosync.conf"
)
"""config: str | None"""
state = click.option("--state", metavar="DIR", type=LOCAL_FILE, help="state directory; default: /var/lib/clusterd")
"""state: str | None"""
write_timeout = click.option(
    "--timeout", metavar="S", type=SECONDS, default=10.0, help="give up after S seconds (exit 5); default: 10"
)
"""timeout: float"""
operation_id = click.option(
    "--id", "operation_id", metavar="ID", help="operation id of an earlier attempt that exited with 5"
)
"""operation_id: str | None"""


def secret_file(name: str, what: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return a decorator that adds the option `--NAME-file FILE`. It sets the parameter `NAME_file: str | None`."""
    text = f"read {what} from FILE (`-` for stdin)"
    return click.option(f"--{name}-file", metavar="FILE", type=SECRET_FILE, help=text)


def links(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options --link0 to --link7 to a command.

    The command's parameter `links` maps each given link number to its address (see `names.given_links`).
    """
    from clusterd.admin.shared import names

    @functools.wraps(function)
    def collect(*args: Any, **values: Any) -> Any:
        given = {f"link{link}": values.pop(f"link{link}") for link in range(8)}
        return function(*args, links=names.given_links(given), **values)

    for link in reversed(range(8)):
        text = f"this host's address on link {link}{'' if link else ' (up to --link7)'}"
        kind = Value(names.link_address)
        click.option(f"--link{link}", metavar="ADDR[,priority=N]", type=kind, hidden=link > 0, help=text)(collect)
    return collect
