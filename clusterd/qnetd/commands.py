"""The commands of clusterd-qnetd, such as `invite`. They call the service (clusterd/host/local_arbiter.py)."""

from __future__ import annotations

import argparse
import base64
import json
import signal
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from clusterd.auth import tokens
from clusterd.control.client_errors import ClientError, Failed, UsageError
from clusterd.health import arbiter_text
from clusterd.host.interfaces import list_addresses
from clusterd.host.local_arbiter import ask
from clusterd.text import parse_duration
from quorum.device.types import DEFAULT_PORT


class Result(NamedTuple):
    """A command's answer: data for --json, and text."""

    answer: dict[str, Any]
    text: str


def add_commands(parser: argparse.ArgumentParser) -> None:
    """Add the commands to the service's command line."""
    group = parser.add_subparsers(title="commands", dest="command", metavar="COMMAND", prog="clusterd-qnetd")

    def add(run: Callable[[argparse.Namespace], Result], summary: str) -> argparse.ArgumentParser:
        added = group.add_parser(run.__name__, help=summary, description=f"{summary[0].upper()}{summary[1:]}.")
        added.add_argument("--json", action="store_true", help="print one JSON object")
        added.set_defaults(run=run)
        return added

    ttl = add(invite, "print a one-time token that lets a cluster use this arbiter").add_argument
    ttl("--ttl", type=_lifetime, default=tokens.DEFAULT_TTL, metavar="TIME", help="lifetime, e.g. 2h (default: 10m)")
    add(status, "show the clusters, their nodes and their votes")
    text = "revoke the keys of a cluster that no longer exists, so that another one can have its name"
    add(forget, text).add_argument("cluster", metavar="NAME", help="the cluster's name")
    request = add(sign, "sign a certificate request of corosync-qdevice, and print the certificate").add_argument
    request("request", type=Path, metavar="FILE", help="request from corosync-qdevice-net-certutil (.crq)")
    request("--cluster", required=True, metavar="NAME", help="the cluster's name, as in its corosync.conf")
    add(authority, "print this arbiter's CA certificate, for corosync-qdevice-net-certutil")


def run(options: argparse.Namespace) -> int:
    """Run one command and return its exit status."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # end silently if the reader of the output exits, as in `| head`
    try:
        result: Result = options.run(options)
    except ClientError as error:
        if options.json:
            print(json.dumps({"error": error.as_dict()}))
        print(f"clusterd-qnetd: {error.message}" + (f" ({error.hint})" if error.hint else ""), file=sys.stderr)
        return error.exit_status
    print(json.dumps(result.answer) if options.json else result.text)
    return 0


def _lifetime(text: str) -> float:
    try:
        seconds = parse_duration(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if seconds > tokens.MAX_TTL:
        raise argparse.ArgumentTypeError(f"the maximum is {tokens.MAX_TTL / 86400:.0f} days")
    return seconds


def invite(options: argparse.Namespace) -> Result:
    answer = ask(options.socket, "invite", ttl=options.ttl)
    answer["address"] = own_address()
    until = time.strftime("%H:%M" if options.ttl < 43200 else "%Y-%m-%d %H:%M", time.localtime(answer["expires"]))
    port = f" --port {answer['port']}" if answer["port"] != DEFAULT_PORT else ""
    text = f"""{answer["token"]}

Valid for one cluster until {until}.
On any node of the cluster, run this command and enter the token:

  clusterctl qdevice setup {answer["address"]}{port}"""
    return Result(answer, text)


def own_address() -> str:
    """Return the address from which this host would connect to others, or any other address that they can reach."""
    for family, remote in ((socket.AF_INET, "192.0.2.1"), (socket.AF_INET6, "2001:db8::1")):  # nothing is sent
        with socket.socket(family, socket.SOCK_DGRAM) as probe, suppress(OSError):  # there is no route
            probe.connect((remote, 9))
            return str(probe.getsockname()[0])
    return next((one.ip for one in list_addresses() if one.usable), socket.gethostname())


def status(options: argparse.Namespace) -> Result:
    answer = ask(options.socket, "status")
    return Result(answer, arbiter_text.render(answer))


def forget(options: argparse.Namespace) -> Result:
    answer = ask(options.socket, "forget", cluster=options.cluster)
    return Result(answer, f"{options.cluster} can no longer use this arbiter; another cluster can have its name")


def sign(options: argparse.Namespace) -> Result:
    try:
        request = options.request.read_bytes()
    except OSError as error:
        raise Failed(f"{options.request}: {error.strerror}") from None
    if request.startswith(b"-----"):
        raise UsageError(f"{options.request} is in PEM format", "use the .crq file of corosync-qdevice-net-certutil")
    answer = ask(options.socket, "sign", cluster=options.cluster, csr=base64.b64encode(request).decode())
    return Result(answer, answer["certificate"].rstrip())


def authority(options: argparse.Namespace) -> Result:
    answer = ask(options.socket, "authority")
    return Result(answer, answer["authority"].rstrip())
