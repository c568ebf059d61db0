"""clusterd-qnetd: an arbiter for any number of clusters, which runs on a host outside them.

Without a subcommand, the service runs in the foreground. It uses the same exit codes as clusterd: 0 after a signal, 2
for an invalid command line, 1 for any other failure. The subcommands use the same exit codes as clusterctl.
"""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path

import click

from clusterd.host.local_arbiter import SOCKET, STATE_DIRECTORY
from clusterd.host.log import configure_logging
from clusterd.host.service_command import HELP_OPTIONS, invoke, level_option, version_option
from clusterd.qnetd.commands import COMMANDS
from quorum.device.types import DEFAULT_PORT


@click.group(
    "clusterd-qnetd",
    commands=COMMANDS,
    invoke_without_command=True,
    subcommand_metavar="[COMMAND ...]",
    context_settings=HELP_OPTIONS,
)
@click.option("--address", default="", metavar="ADDR", help="address to listen on (default: all addresses)")
@click.option("--port", default=DEFAULT_PORT, metavar="N", help=f"TCP port to listen on (default: {DEFAULT_PORT})")
@click.option("--state", default=STATE_DIRECTORY, metavar="DIR", help=f"state directory (default: {STATE_DIRECTORY})")
@click.option("--socket", default=SOCKET, metavar="PATH", help=f"local socket for the commands (default: {SOCKET})")
@level_option
@version_option()
@click.pass_context
def command(context: click.Context, address: str, port: int, state: str, socket: str, log_level: str) -> int:
    """Decide which part of a split cluster continues, from a host outside the cluster. Without a command, the service
    runs in the foreground. It needs neither a configuration nor root. Corosync clusters can use it too.

    To let a cluster use this arbiter, run: clusterd-qnetd invite
    """
    if context.invoked_subcommand is not None:
        context.obj = socket
        return 0
    from clusterd.qnetd.service import serve  # the commands do not need asyncio

    log = configure_logging(log_level)
    return serve(address, port, Path(state), socket, log)


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
