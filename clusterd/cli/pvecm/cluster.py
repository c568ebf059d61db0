"""`pvecm create`, `add`, `delnode` and `updatecerts`: run the matching clusterctl commands."""

from __future__ import annotations

import contextlib
import io
from shlex import quote
from typing import TYPE_CHECKING, Any

from clusterd.cli.output import printable, write, write_stderr
from clusterd.cli.pvecm.clusterctl import clusterctl
from clusterd.cli.pvecm.status import connect
from clusterd.cli.pvecm.syntax import Failure
from clusterd.client.errors import UsageError

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node


def create(clustername: str, **options: Any) -> int:
    return clusterctl(["create", clustername, *_options(options)])


def add(hostname: str, use_ssh: bool | None = None, **options: Any) -> int:
    """Ask for the cluster's password or a one-time token, then join the cluster."""
    if use_ssh:
        raise Failure(
            f"clusterd does not use SSH: run `clusterctl join-token` on {hostname}, then "
            f"`clusterctl add {quote(hostname)}` on this host, and enter the token "
            "(in a script, pass it with `--token-file FILE`)"
        )
    return clusterctl(["add", hostname, *_options(options)])


def delnode(node: str) -> int:
    """Remove a node. Print the same output as Proxmox VE and, on stderr, what is left to do.

    Refuses to remove or kill an online node, because its vote may be needed for quorum. Guests do not prevent the
    removal: their host may continue to run them outside the cluster.
    """
    from clusterd.admin import authority_clients, exposure, leave
    from clusterd.cli.cluster.leave import describe_review

    notes: list[str] = []

    def confirm(found: Node) -> bool:
        notes.extend(authority_clients.find_affected(client, found["name"]))
        return True

    with connect() as client:
        try:
            removed, left = leave.remove_node(
                client, node, leave=False, force=True, confirm=confirm, report=lambda _: None, warn=notes.append
            )
        except UsageError:
            raise Failure("Cannot delete myself from cluster!") from None
        review = exposure.find_exposures(client, removed["name"])
    write(f"Killing node {removed['id']}\n")
    if left.guests:
        write_stderr(f"nodes/{removed['name']} still contains the guests {', '.join(map(str, left.guests))}")
    if left.jobs:
        write_stderr(f"references to {removed['name']} remain in {left.describe_jobs()}")
    write_stderr("\n".join([*map(printable, notes), describe_review(removed["name"], review)]))
    return 0


def certificates(force: bool | None, silent: bool | None, **_: Any) -> int:
    with contextlib.redirect_stdout(io.StringIO()) if silent else contextlib.nullcontext():
        return clusterctl(["updatecerts", *_options({"force": force})])


def _options(given: dict[str, Any]) -> list[str]:
    """Return the options as arguments of clusterctl."""
    words: list[str] = []
    for name, value in given.items():
        if value is True:
            words.append(f"--{name}")
        elif value not in (None, False):
            words += [f"--{name}", str(value)]
    return words
