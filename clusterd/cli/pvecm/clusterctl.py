"""Runs workflows for pvecm, using the same prompts, hints and exit statuses as clusterctl."""

from __future__ import annotations

from collections.abc import Callable

from clusterd.cli.main import run_with_hints
from clusterd.cli.pvecm.syntax import Failure
from clusterd.cli.terminal import Terminal
from clusterd.client.errors import ClientError


def run_like_clusterctl(function: Callable[[Terminal], None]) -> int:
    """Call a function with a Terminal, and return 0. On error, raise Failure with clusterctl's message and status."""
    ui = Terminal()
    try:
        return run_with_hints(ui, lambda: function(ui))
    except ClientError as error:
        raise Failure(describe(error), error.exit_status) from None


def describe(error: ClientError) -> str:
    """Return the error and its hint in one line, without the name of a program."""
    return error.summary + (f" ({error.hint})" if error.hint else "")
