"""clusterd-guests: starts the service that manages this node's guests, or one of its helpers."""

from __future__ import annotations

import os
import sys
from functools import partial
from pathlib import Path

import click

from clusterd.host.log import configure_logging
from clusterd.host.service_command import HELP_OPTIONS, invoke, level_option, socket_option, version_option
from guests.qemu.paths import HostPaths


@click.command("clusterd-guests", context_settings=HELP_OPTIONS)
@click.argument(
    "role",
    type=click.Choice(["service", "guard", "new-guard", "qemu", "power-off", "thaw"]),
    default="service",
    metavar="[ROLE]",
)
@click.option(
    "--name", default="", metavar="NAME", help="for the role power-off: the instance of clusterd-guest@.service"
)
@socket_option
@click.option("--lab", type=Path, metavar="DIR", help="run for the lab node in DIR, and keep all files there")
@level_option
@version_option()
def command(role: str, name: str, socket_path: str, lab: Path | None, log_level: str) -> int:
    """Start, migrate and monitor the virtual machines of this node on behalf of `clusterctl guest`. The process runs in
    the foreground. VMs keep running when it exits. ROLE is for the systemd units of its helpers.

    To use it, run on each node: systemctl enable --now clusterd-guests
    """
    # Each role imports only what it needs, so that a guest starts quickly and the fencer stays small.
    paths = HostPaths(lab)
    if role in ("qemu", "power-off"):
        from guests.qemu import starter

        if role == "qemu":
            starter.become_qemu()
        starter.power_off(paths, name)
        return 0

    if role == "thaw":
        from guests.qemu import quiescing

        released = [quiescing.release(folder) for folder in paths.run.glob("*/")]  # try each, even after a failure
        return 0 if all(released) else 1

    log = configure_logging(log_level)
    if role in ("guard", "new-guard"):  # the fencer; installed units use these words
        from guests.fencing.fencer import run_fencer

        run_fencer(socket_path, paths, log, replaces=int(os.environ["MAINPID"]) if role == "new-guard" else 0)

    from guests.service.main import run_service

    os._exit(run_service(socket_path, paths, log))  # a thread may be waiting for a storage that hangs


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
