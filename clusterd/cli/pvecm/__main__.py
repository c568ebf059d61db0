"""Parses pvecm's command line, runs one command and exits with its status.

Exit statuses are those of Proxmox VE: 0, 1 or 2 depending on the command, and 255 for an invalid command line and most
other errors.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import NoReturn

from clusterd.cli.output import OutputLost, final_status, write_stderr
from clusterd.cli.process import run_and_exit
from clusterd.cli.pvecm.commands import COMMANDS
from clusterd.cli.pvecm.parse import find, parse
from clusterd.cli.pvecm.syntax import Command, Failure
from clusterd.host import extensions


def run() -> NoReturn:
    """Run pvecm as a process. This is the entry point of the installed command."""
    run_and_exit(main)


def main(argv: list[str] | None = None, commands: Sequence[Command] = COMMANDS) -> int:
    """Run one command line and return its exit status.

    commands: the command table of pvecm, or of another program with the same syntax.
    """
    return final_status(_run(sys.argv[1:] if argv is None else argv, commands), write_stderr)


def _run(words: list[str], commands: Sequence[Command]) -> int:
    from clusterd.client.errors import ClientError

    try:
        command, rest = find(["help"] if words[:1] in (["--help"], ["-h"]) else words, commands)
        return int(extensions.load(f"{command.package}.{command.run}")(**parse(command, rest)))
    except Failure as failure:
        write_stderr(str(failure))
        return failure.status
    except ClientError as error:
        from clusterd.cli.pvecm.clusterctl import describe

        write_stderr(describe(error))
        return 255
    except KeyboardInterrupt:
        return 130
    except OutputLost as lost:
        write_stderr(str(lost))
        return 255
    except BrokenPipeError:  # the reader has exited, which is the normal end of a stream
        return 0
    except OSError as error:  # from a local file
        write_stderr(f"{error.filename}: {error.strerror}" if error.filename else str(error))
        return 255


if __name__ == "__main__":
    run()
