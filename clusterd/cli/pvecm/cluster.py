"""`pvecm create`, `add`, `delnode` and `updatecerts`: run the same workflows as clusterctl."""

from __future__ import annotations

from shlex import quote
from typing import Any

from clusterd.admin.shared import names
from clusterd.admin.shared.summaries import describe_certificates, describe_jobs, describe_review
from clusterd.cli.output import write, write_stderr
from clusterd.cli.pvecm.clusterctl import run_like_clusterctl
from clusterd.cli.pvecm.status import connect
from clusterd.cli.pvecm.syntax import Failure
from clusterd.cli.terminal import Terminal
from clusterd.client.errors import UsageError
from clusterd.paths import node_folder
from clusterd.text import printable


def create(clustername: str, nodeid: int | None, votes: int | None, **links: names.LinkAddress | None) -> int:
    """Ask for a password for adding nodes, then create the cluster."""
    from clusterd.admin.cluster.membership import NodeOptions
    from clusterd.cli.cluster.create import create_here

    node = NodeOptions(names.given_links(links), nodeid, votes)
    return run_like_clusterctl(lambda ui: create_here(ui, clustername, node))


def add(
    hostname: str,
    fingerprint: str | None,
    force: bool | None,
    nodeid: int | None,
    use_ssh: bool | None,
    votes: int | None,
    **links: names.LinkAddress | None,
) -> int:
    """Ask for the cluster's password or a one-time token, then join the cluster."""
    from clusterd.admin.cluster.membership import NodeOptions
    from clusterd.cli.cluster.join import Questions, join_here

    if use_ssh:
        raise Failure(
            f"clusterd does not use SSH: run `clusterctl node invite` on {hostname}, then "
            f"`clusterctl join {quote(hostname)}` on this host, and enter the token "
            "(in a script, pass it with `--token-file FILE`)"
        )
    node = NodeOptions(names.given_links(links), nodeid, votes)
    return run_like_clusterctl(lambda ui: join_here(ui, hostname, fingerprint, node, Questions(), bool(force)))


def delnode(node: str) -> int:
    """Remove a node from the cluster.

    Print the same output as Proxmox VE, and list the remaining manual steps on stderr. An online node is neither
    removed nor killed, because its vote may be needed for quorum. Guests on the node do not prevent its removal: the
    host may continue to run them outside the cluster.
    """
    from clusterd.admin.node import remove
    from clusterd.admin.shared.node_lookup import find_node

    with connect() as client:
        try:
            find_node(client, node)  # for Proxmox VE, an unknown node is an error
            result = remove.remove_node(client, node, force=True, confirm=lambda question: None)
        except UsageError:
            raise Failure("Cannot delete myself from cluster!") from None
    if not result["changed"]:
        raise Failure(f"{node} has just been removed by another command")
    name = result["node"]["name"]
    write(f"Killing node {result['node']['id']}\n")
    if result["guests"]:
        write_stderr(f"{node_folder(name)} still contains the guests {', '.join(map(str, result['guests']))}")
    if result["jobs"]:
        write_stderr(f"references to {name} remain in {describe_jobs(result)}")
    write_stderr("\n".join([*map(printable, result["warnings"]), describe_review(result)]))
    return 0


def certificates(force: bool | None, silent: bool | None, **_: Any) -> int:
    """Create missing certificates and renew expiring ones."""
    from clusterd.admin.access.keys import update_certificates

    def update(ui: Terminal) -> None:
        with ui.client() as client:
            made = update_certificates(client, force=bool(force))["made"]
        if not silent:
            ui.print(describe_certificates(made))

    return run_like_clusterctl(update)
