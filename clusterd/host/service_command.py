"""Defines what the command lines of all services share: --help, --version, --log-level and the exit codes."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import Any

import click

from clusterd import __version__
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.log import LEVELS

LEVEL_HELP = f"minimum log level: {', '.join(LEVELS)} (default: info)"
HELP_OPTIONS = {"help_option_names": ["-h", "--help"]}

level_option = click.option("--log-level", type=click.Choice(LEVELS), default="info", metavar="L", help=LEVEL_HELP)
socket_option = click.option(
    "--socket",
    "socket_path",
    default=DEFAULT_SOCKET,
    metavar="PATH",
    help=f"clusterd's local socket (default: {DEFAULT_SOCKET})",
)


def version_option(version: str = __version__) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return the decorator for --version."""
    return click.version_option(version, message="%(prog)s %(version)s", help="print the version and exit")


def invoke(command: click.Command, argv: Sequence[str] | None = None) -> int:
    """Run a command and return the exit code that its function returns, or 2 for an invalid command line.

    click's own `main` would hide EOFError and BrokenPipeError, which a service must log like any unexpected error.
    """
    try:
        with command.make_context(command.name, list(sys.argv[1:] if argv is None else argv)) as context:
            return int(command.invoke(context))
    except click.exceptions.Exit as ended:  # --help or --version
        return ended.exit_code
    except click.UsageError as error:
        error.show()
        return error.exit_code
