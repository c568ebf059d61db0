"""Runs commands of clusterctl for pvecm."""

from __future__ import annotations

from clusterd.cli.main import call
from clusterd.cli.pvecm.syntax import Failure
from clusterd.client.errors import ClientError


def clusterctl(words: list[str]) -> int:
    """Run a command and return its exit status. Raises Failure with the command's error and exit status."""
    try:
        return call(words)
    except ClientError as error:
        raise Failure(describe(error), error.exit_status) from None


def describe(error: ClientError) -> str:
    """Return the error and its hint in one line, without the name of a program."""
    return error.summary + (f" ({error.hint})" if error.hint else "")
