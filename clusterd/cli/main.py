"""Parses clusterctl's command line, runs one command and exits with its status.

To start quickly, clusterctl imports a command only when it runs, and rich only when a table is printed. Every expected
error is reported in one line on stderr. There is never a traceback, even if a standard stream is closed or a write to
it fails.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, NoReturn, cast

from clusterd.cli.output import OutputLost, final_status, print_error, write
from clusterd.cli.parse import Parsed, UsageProblem, parse
from clusterd.cli.process import run_and_exit
from clusterd.host import extensions

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterd.cli.context import CommandContext
    from clusterd.client import ClientError

INTERRUPTED = 130
"""Exit status after Ctrl-C."""
_UNCHANGED = ("NO_DAEMON", "NO_QUORUM", "TIMEOUT")  # errors that promise that nothing was changed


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
        print_error(f"interrupted{notes}")
        return INTERRUPTED
    except OutputLost as lost:
        print_error(str(lost))
        return 1
    except BrokenPipeError:  # the reader has exited, which is the normal end of a stream
        return 0


def _run(arguments: list[str]) -> int:
    try:
        parsed = parse(arguments)
    except UsageProblem as problem:
        return _print_usage_problem(arguments, problem)
    from clusterd.client.errors import ClientError

    try:
        return _run_parsed(parsed)
    except ClientError as error:
        return _print_failure(error, bool(parsed.options["json"]))


def call(words: list[str]) -> int:
    """Run one command line for another program and return its exit status. Raises ClientError if the command fails."""
    from clusterd.client.errors import UsageError

    try:
        return _run_parsed(parse(words))
    except UsageProblem as problem:
        raise UsageError(str(problem), problem.hint) from None


def _run_parsed(parsed: Parsed) -> int:
    """Run a command or print its help. Every expected error is raised as a ClientError."""
    if parsed.command is None:
        return _print_help_or_version(parsed)
    from clusterd.cli.context import CommandContext
    from clusterd.client.errors import ClientError, Failed, OutcomeUnknown, UsageError, changes

    context, before = CommandContext(parsed.values, parsed.options), changes.made
    try:
        return _function(f"{parsed.command.package}.{parsed.command.run}")(context)
    except ClientError as error:
        if error.code in _UNCHANGED and changes.made != before:
            hint = "earlier steps of this command have made changes: check the result before running it again"
            raise OutcomeUnknown(error.message, hint, error.node) from error
        from clusterd.cli.hints import adapt_commands, hint_for

        error.hint = adapt_commands(context, hint_for(context, error))
        error.message = adapt_commands(context, error.message)
        raise
    except BrokenPipeError:
        raise
    except OSError as error:  # from a local file: no permission, disk full
        where = f"{error.filename}: " if error.filename else ""
        raise Failed(f"{where}{error.strerror or error}") from error
    except ModuleNotFoundError as error:
        text = f"this command needs a node, but this host only has the arbiter, without {error.name}"
        hint = "run `clusterctl qnetd status`, or install clusterd to make this host a node"
        raise UsageError(text, hint) from error


def _function(reference: str) -> Callable[[CommandContext], int]:
    return cast("Callable[[CommandContext], int]", extensions.load(reference))


def _print_help_or_version(parsed: Parsed) -> int:
    if parsed.options["version"]:
        from clusterd import __version__, build

        as_json = f'{{"version": "{__version__}", "build": "{build()}"}}'
        text = as_json if parsed.options["json"] else f"clusterctl {__version__} ({build()})"
    else:
        from clusterd.cli.help import page

        text = page(parsed.topic)
    write(text + "\n")
    return 0


def _print_usage_problem(arguments: list[str], problem: UsageProblem) -> int:
    from clusterd.client.errors import UsageError

    if "--json" not in arguments and problem.topic is not None:
        from clusterd.cli.help import page

        write(page(problem.topic) + "\n")
    return _print_failure(UsageError(str(problem), problem.hint), "--json" in arguments)


def _print_failure(error: ClientError, as_json: bool) -> int:
    """Print one line on stderr and, with --json, the error object on stdout. Return the exit status."""
    import json

    if as_json:
        write(json.dumps({"error": error.as_dict()}) + "\n")
    print_error(error.summary, error.hint)
    return error.exit_status


if __name__ == "__main__":
    run()
