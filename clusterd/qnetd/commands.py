"""Implements the subcommands of clusterd-qnetd, such as `invite`.

They send their requests to the running service (clusterd/host/local_arbiter.py).
"""

from __future__ import annotations

import base64
import json
import signal
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from pathlib import Path
from typing import Any, NamedTuple

import click

from clusterd.auth import tokens
from clusterd.control.client_errors import ClientError, Failed, UsageError
from clusterd.health import arbiter_text
from clusterd.host.interfaces import list_addresses
from clusterd.host.local_arbiter import ask
from clusterd.text import parse_duration
from quorum.device.types import DEFAULT_PORT


class Result(NamedTuple):
    """A command's result: `answer` for --json, and `text` for normal output."""

    answer: dict[str, Any]
    text: str


def _command(function: Callable[..., Result]) -> click.Command:
    """Wrap a function as a click command with a --json option.

    The function receives the path of the service's socket as its first argument.
    """

    @click.pass_obj
    @wraps(function)
    def run(socket_path: str, /, as_json: bool, **arguments: Any) -> int:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # end silently if the reader of the output exits, as in `| head`
        try:
            result = function(socket_path, **arguments)
        except ClientError as error:
            if as_json:
                print(json.dumps({"error": error.as_dict()}))
            print(f"clusterd-qnetd: {error.message}" + (f" ({error.hint})" if error.hint else ""), file=sys.stderr)
            return error.exit_status
        print(json.dumps(result.answer) if as_json else result.text)
        return 0

    command = click.command(short_help=function.__doc__)(run)
    command.params.append(click.Option(["--json", "as_json"], is_flag=True, help="print one JSON object"))
    return command


def _lifetime(_context: click.Context, _option: click.Parameter, text: str | None) -> float:
    if text is None:
        return tokens.DEFAULT_TTL
    try:
        seconds = parse_duration(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    if seconds > tokens.MAX_TTL:
        raise click.BadParameter(f"the maximum is {tokens.MAX_TTL / 86400:.0f} days")
    return seconds


@_command
@click.option("--ttl", callback=_lifetime, metavar="TIME", help="lifetime, e.g. 2h (default: 10m)")
def invite(socket_path: str, ttl: float) -> Result:
    """Print a one-time token that lets a cluster use this arbiter."""
    answer = ask(socket_path, "invite", ttl=ttl)
    answer["address"] = own_address()
    until = time.strftime("%H:%M" if ttl < 43200 else "%Y-%m-%d %H:%M", time.localtime(answer["expires"]))
    port = f" --port {answer['port']}" if answer["port"] != DEFAULT_PORT else ""
    text = f"""{answer["token"]}

Valid for one cluster until {until}.
On any node of the cluster, run this command and enter the token:

  clusterctl arbiter setup {answer["address"]}{port}"""
    return Result(answer, text)


def own_address() -> str:
    """Return this host's source address for outgoing connections.

    If there is no default route, return any usable address, or else the host name.
    """
    for family, remote in ((socket.AF_INET, "192.0.2.1"), (socket.AF_INET6, "2001:db8::1")):  # nothing is sent
        with socket.socket(family, socket.SOCK_DGRAM) as probe, suppress(OSError):  # there is no route
            probe.connect((remote, 9))
            return str(probe.getsockname()[0])
    return next((one.ip for one in list_addresses() if one.usable), socket.gethostname())


@_command
def status(socket_path: str) -> Result:
    """Show the clusters, their nodes and their votes."""
    answer = ask(socket_path, "status")
    return Result(answer, arbiter_text.render(answer))


@_command
@click.argument("cluster", metavar="NAME")
def forget(socket_path: str, cluster: str) -> Result:
    """Revoke the keys of a cluster that no longer exists, so that another one can have its name."""
    answer = ask(socket_path, "forget", cluster=cluster)
    return Result(answer, f"{cluster} can no longer use this arbiter; another cluster can have its name")


@_command
@click.argument("file", type=Path)
@click.option("--cluster", required=True, metavar="NAME", help="the cluster's name, as in its corosync.conf")
def sign(socket_path: str, file: Path, cluster: str) -> Result:
    """Sign a certificate request (.crq) of corosync-qdevice-net-certutil, and print the certificate."""
    try:
        request = file.read_bytes()
    except OSError as error:
        raise Failed(f"{file}: {error.strerror}") from None
    if request.startswith(b"-----"):
        raise UsageError(f"{file} is in PEM format", "use the .crq file of corosync-qdevice-net-certutil")
    answer = ask(socket_path, "sign", cluster=cluster, csr=base64.b64encode(request).decode())
    return Result(answer, answer["certificate"].rstrip())


@_command
def authority(socket_path: str) -> Result:
    """Print this arbiter's CA certificate, for corosync-qdevice-net-certutil."""
    answer = ask(socket_path, "authority")
    return Result(answer, answer["authority"].rstrip())


COMMANDS = [invite, status, forget, sign, authority]
