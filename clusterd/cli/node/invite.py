"""`node invite`, `join-info` and `password`: provide what a new host needs to join."""

from __future__ import annotations

import time
from functools import partial

import click

from clusterd.admin.shared.summaries import describe_password
from clusterd.cli import options
from clusterd.cli.access.new_password import read_new_password
from clusterd.cli.cluster.join import wrap_fingerprint
from clusterd.cli.declare import command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number
from clusterd.text import parse_duration


@command
@click.option("--ttl", metavar="TIME", type=Value(parse_duration), help="lifetime, such as 2h or 1d; default: 10m")
@options.dry_run
def invite(ui: Terminal, ttl: float | None, dry_run: bool) -> None:
    """Create a one-time token for adding a host.

    On the new host, run `clusterctl join ADDR`, where ADDR is this node's address, and enter the token. The token also
    verifies this node's certificate, so you do not have to compare fingerprints.
    """
    from clusterd.admin.cluster import join_info
    from clusterd.admin.node.invite import create_token
    from clusterd.host import proxmox

    with ui.client() as client:
        result = create_token(client, ttl, dry_run=dry_run)

    def human() -> str:
        if dry_run:
            return "a token would be created; nothing was changed"
        until = time.strftime("%H:%M" if (ttl or 0) < 43200 else "%Y-%m-%d %H:%M", time.localtime(result["expires"]))
        text = f"Valid for one host until {until}.\nOn that host, run this command and enter the token:"
        member = join_info.format_member(result["address"], proxmox.web_port())
        return f"{result['token']}\n\n{text}\n\n  clusterctl join {member}"

    ui.print_answer(result, human)


@command
@click.option("--address", metavar="ADDR", help="address at which hosts reach this node; default: link 0")
@click.option(
    "--port", metavar="N", type=number(1, 65535), help="port of clusterd-web; default: the port used on this host"
)
def info(ui: Terminal, address: str | None, port: int | None) -> None:
    """Print the connection details for adding a host.

    Prints a string with this node's address, certificate fingerprint and links. It contains no secrets. On the new
    host, run `clusterctl join STRING`. When a node leaves or is removed, the certificates and this string change.
    """
    from clusterd.admin.cluster import join_info
    from clusterd.admin.node.invite import describe_connection

    with ui.client() as client:
        result = describe_connection(client, address, port)
    lines = [
        result["join_info"],
        "",
        "On the new host, run `clusterctl join` with this string. The command asks for",
        "the cluster's password, or a one-time token from `clusterctl node invite`.",
        "",
        f"Address:      {join_info.format_member(result['address'], result['port'])}",
        f"Fingerprint:  {wrap_fingerprint(result['fingerprint'], 14)}",
    ]
    ui.print_answer(result, lambda: "\n".join(lines))


@offered_to_dialogs("--remove")
@command
@options.secret_file("password", "the cluster password")
@click.option("--remove", is_flag=True, help="remove the password, leaving only one-time tokens")
@options.dry_run
def password(ui: Terminal, password_file: str | None, remove: bool, dry_run: bool) -> None:
    """Set the cluster's password.

    The password is used to add new nodes, and to log in to the web interface as `admin`.
    """
    from clusterd.admin.node.invite import remove_password, set_password

    with ui.client() as client:
        if remove:
            result = remove_password(client, dry_run=dry_run)
        else:
            read = partial(read_new_password, password_file, "New password for web logins and new nodes")
            result = set_password(client, read, dry_run=dry_run)
    if not remove:
        text = describe_password(result, dry_run)
    elif dry_run:
        text = "the password would be removed; nothing was changed"
    else:
        text = "password removed" if result["changed"] else "the password is already removed"
        text += "; new nodes need a one-time token"
    ui.print_answer(result, lambda: text)
