"""Parses clusterctl's command line, runs one command and exits with its status.

To start quickly, clusterctl imports a command only when it runs, and rich only when a table is printed. Every expected
error is reported in one line on stderr. There is never a traceback, even if a standard stream is closed or a write to
it fails.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from typing import NoReturn

import click

from clusterd.admin.shared.errors import explain_errors
from clusterd.cli.output import OutputLost, final_status, print_error, start_new_line, write
from clusterd.cli.parse import UsageProblem, parse
from clusterd.cli.process import run_and_exit
from clusterd.cli.terminal import Terminal
from clusterd.client.errors import ClientError

INTERRUPTED = 130
"""Exit status after Ctrl-C."""


def run() -> NoReturn:
    """Run clusterctl as a process. This is the entry point of the installed command."""
    run_and_exit(main)


def main(argv: list[str] | None = None) -> int:
    """Run one command line and return its exit status. Raises only for internal errors."""
    arguments = sys.argv[1:] if argv is None else argv
    if arguments[:1] in (["--complete"], ["--complete-bash"]):
        from clusterd.cli import complete

        bash = arguments[0] == "--complete-bash"
        return (complete.print_bash_candidates if bash else complete.print_candidates)(arguments[1:])
    try:
        return final_status(_run(arguments), print_error)
    except KeyboardInterrupt as stop:
        notes = "".join(f" ({note})" for note in getattr(stop, "__notes__", ()))  # such as how to check a pending write
        start_new_line()
        print_error(f"interrupted{notes}")
        return INTERRUPTED
    except OutputLost as lost:
        print_error(str(lost))
        return 1
    except BrokenPipeError:  # the reader has exited, which is the normal end of a stream
        return 0


def _run(arguments: list[str]) -> int:
    ui = Terminal()
    try:
        return _parse_and_run(arguments, ui)
    except UsageProblem as problem:
        if "--json" not in arguments and problem.page:
            write(problem.page + "\n")
        return _print_failure(problem, "--json" in arguments)
    except ClientError as error:
        return _print_failure(error, ui.json)


def call(words: list[str]) -> int:
    """Run one command line for another program and return its exit status. Raises ClientError if the command fails."""
    return _parse_and_run(words, Terminal())


def _parse_and_run(arguments: list[str], ui: Terminal) -> int:
    """Run a command or print its help. Every expected error is raised as a ClientError."""
    try:
        with parse(arguments, ui) as context:
            return run_with_hints(ui, lambda: context.command.invoke(context))
    except click.exceptions.Exit as done:  # after --help or --version
        return done.exit_code
    except ModuleNotFoundError as error:
        text = f"this command needs a node, but this host only has the arbiter ({error.name} is missing)"
        raise UsageProblem(
            text, "run `clusterctl qnetd status`, or install clusterd to make this host a node"
        ) from error


def run_with_hints(ui: Terminal, command: Callable[[], int | None]) -> int:
    """Run a command and return its exit status.

    If the command raises ClientError, adapt the error's hint to the node's current state and re-raise the error.
    """
    try:
        with explain_errors():
            return command() or 0
    except ClientError as error:
        from clusterd.cli.hints import adapt_commands, hint_for

        error.hint = adapt_commands(ui, hint_for(ui, error))
        error.message = adapt_commands(ui, error.message)
        raise


def _print_failure(error: ClientError, as_json: bool) -> int:
    """Print one line on stderr and, with --json, the error object on stdout. Return the exit status."""
    if as_json:
        write(json.dumps({"error": error.as_dict()}) + "\n")
    print_error(error.summary, error.hint)
    return error.exit_status


if __name__ == "__main__":
    run()
