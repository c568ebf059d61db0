"""clusterd-qnetd: an arbiter for any number of clusters, on a host outside them.

Without a command, it runs in the foreground. Exit codes are the same as the daemon's: 0 after a signal, 2 for an
invalid command line, 1 for any other failure. The commands have the exit codes of clusterctl.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from clusterd import __version__
from clusterd.host.local_arbiter import SOCKET
from clusterd.host.log import add_level_option, configure_logging
from clusterd.qnetd.commands import add_commands, run
from quorum.device.types import DEFAULT_PORT

STATE_DIRECTORY = "/var/lib/clusterd-qnetd"


def arguments() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="clusterd-qnetd",
        usage="clusterd-qnetd [OPTIONS] [COMMAND ...]",
        description="Decide which part of a split cluster continues, from a host outside the cluster. Without a "
        "command, the service runs in the foreground. It needs neither a configuration nor root. Corosync clusters can "
        "use it too.",
        epilog="To let a cluster use this arbiter, run: clusterd-qnetd invite",
    )
    add = parser.add_argument
    add("--address", default="", metavar="ADDR", help="address to listen on (default: all addresses)")
    add("--port", type=int, default=DEFAULT_PORT, metavar="N", help=f"TCP port to listen on (default: {DEFAULT_PORT})")
    add("--state", default=STATE_DIRECTORY, metavar="DIR", help=f"state directory (default: {STATE_DIRECTORY})")
    add("--socket", default=SOCKET, metavar="PATH", help=f"local socket for the commands (default: {SOCKET})")
    add_level_option(parser)
    add("--version", action="version", version=f"clusterd-qnetd {__version__}")
    add_commands(parser)
    return parser


def main(argv: list[str] | None = None) -> int:
    options = arguments().parse_args(argv)
    if options.command is not None:
        return run(options)
    from clusterd.qnetd.service import serve  # the commands do not need asyncio

    log = configure_logging(options.log_level)
    return serve(options.address, options.port, Path(options.state), options.socket, log)


if __name__ == "__main__":
    sys.exit(main())
