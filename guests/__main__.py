"""clusterd-guests: starts the service that manages this node's guests, or one of its helpers."""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path

from clusterd import __version__
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.log import add_level_option, configure_logging
from guests.qemu.places import Places


def arguments() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="clusterd-guests",
        description="Start, move and watch the virtual machines of this node, as `clusterctl guest` requests. The "
        "process runs in the foreground. Its guests continue to run when it exits.",
        epilog="To use it, run on each node: systemctl enable --now clusterd-guests",
    )
    add = parser.add_argument
    roles = ("service", "guard", "qemu", "power-off")
    add(
        "role", nargs="?", default="service", choices=roles, metavar="ROLE", help="for the systemd units of its helpers"
    )
    add("--name", default="", metavar="NAME", help="for the role power-off: the instance of clusterd-guest@.service")
    add("--socket", default=DEFAULT_SOCKET, metavar="PATH", help=f"clusterd's local socket (default: {DEFAULT_SOCKET})")
    add("--lab", type=Path, metavar="DIR", help="run for the lab node in DIR, and keep all files there")
    add_level_option(parser)
    add("--version", action="version", version=f"clusterd-guests {__version__}")
    return parser


def main(argv: list[str] | None = None) -> int:
    """Run one role. Each imports only what it needs, so that a guest starts quickly and the guard stays small."""
    options = arguments().parse_args(argv)
    places = Places(options.lab)
    if options.role in ("qemu", "power-off"):
        from guests.qemu import starter

        if options.role == "qemu":
            starter.become_qemu()
        starter.power_off(places, options.name)
        return 0
    log = configure_logging(options.log_level)
    if options.role == "guard":
        from guests.fencing.guard import run_guard

        run_guard(options.socket, places, log)
    from guests.service.main import run_service

    os._exit(run_service(options.socket, places, log))  # a thread may be waiting for a storage that hangs


if __name__ == "__main__":
    sys.exit(main())
