"""`certificate set`, `show` and `remove`: manage the web service's certificates from external authorities."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from clusterd.cli import options
from clusterd.cli.cluster.join import wrap_fingerprint
from clusterd.cli.declare import argument, command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, MEMBER
from clusterd.client import UsageError
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.admin.access.certificate import Description, NodeCertificates

_node = click.option("--node", metavar="NODE", type=MEMBER, help="name, id or address of the node; default: this node")


@command
@argument("chain", "PEM file with the certificate, followed by its chain", LOCAL_FILE)
@argument("key", "PEM file with its private key; default: CHAIN", LOCAL_FILE, required=False)
@_node
@options.dry_run
def set_(ui: Terminal, chain: str, key: str | None, node: str | None, dry_run: bool) -> None:
    """Install your own certificate for a node.

    Clients that connect by one of the certificate's host names get it immediately. All other clients, such as joining
    hosts, still get the certificate signed by the cluster's CA. You must renew your certificate yourself; certbot can
    run this command as its deploy hook.
    """
    from clusterd.admin.access.certificate import set_certificate

    pem = _read_file(chain)
    private = _read_file(key) if key else pem
    with ui.client() as client:
        result = set_certificate(client, node, pem, private, dry_run=dry_run)
    already = f"{result['node']} already has this certificate; nothing was changed"
    ui.print_answer(result, lambda: "\n".join([*(result["changed"] or [already]), *_describe(result["own"])]))
    for warning in result["warnings"]:
        ui.warn(warning)


@command
@click.option("--node", metavar="NODE", type=MEMBER, help="name, id or address of a node; default: all nodes")
def show(ui: Terminal, node: str | None) -> None:
    """Show the certificates of the nodes."""
    from clusterd.admin.access.certificate import list_certificates

    with ui.client() as client:
        found = list_certificates(client, node)
    ui.print_answer({"nodes": found}, lambda: "\n\n".join(map(_describe_node, found)))


@command
@_node
@options.dry_run
def remove(ui: Terminal, node: str | None, dry_run: bool) -> None:
    """Remove your own certificate from a node."""
    from clusterd.admin.access.certificate import remove_certificate

    with ui.client() as client:
        result = remove_certificate(client, node, dry_run=dry_run)
    already = f"{result['node']} already uses only the cluster's certificate; nothing was changed"
    ui.print_answer(result, lambda: "".join(result["changed"]) or already)


def _read_file(path: str) -> bytes:
    """Return the content of a certificate or key file. Raises UsageError if it is unreadable or too large."""
    from clusterd.host.own_certificate import MAX_BYTES

    try:
        with open(path, "rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}") from None
    if len(data) > MAX_BYTES:
        raise UsageError(f"{path} is larger than {MAX_BYTES // 1024} KiB, so it is not a certificate or key")
    return data


def _describe_node(found: NodeCertificates) -> str:
    lines = []
    if found["own"]:
        lines += [
            f"{found['node']}: your own certificate, for clients that use one of its host names",
            *_describe(found["own"]),
        ]
    if found["problem"]:
        lines.append(printable(f"!!  {found['problem']}"))
    if found["cluster"]:
        clients = "all other clients" if found["own"] else "all clients"
        lines += [f"{found['node']}: the cluster's certificate, for {clients}", *_describe(found["cluster"])]
    return "\n".join(lines) or f"{found['node']}: no certificate"


def _describe(about: Description) -> list[str]:
    end = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(about["end"]))
    return [
        printable(f"  Names:        {', '.join(about['names'])}"),
        printable(f"  Issuer:       {about['issuer']}"),
        f"  Valid until:  {end}{' (expired)' if about['end'] <= time.time() else ''}",
        f"  Fingerprint:  {wrap_fingerprint(about['fingerprint'], 16)}",
    ]
