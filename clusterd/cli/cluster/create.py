"""`create`: creates a cluster with this host as its first node."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING

import click

from clusterd.admin.shared import names
from clusterd.cli import options, steps
from clusterd.cli.access.new_password import read_new_password
from clusterd.cli.declare import argument, command
from clusterd.cli.output import write_stderr
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number

if TYPE_CHECKING:
    from clusterd.admin.cluster.create import Creation
    from clusterd.admin.cluster.membership import NodeOptions
    from clusterd.host.interfaces import InterfaceAddress


@command
@argument("name", "cluster name: up to 15 letters, digits and hyphens", Value(names.cluster_name))
@options.links
@click.option("--nodeid", metavar="ID", type=number(1, 65535), help="this node's id; default: 1")
@click.option("--votes", metavar="V", type=number(1, 65535), help="this node's votes; default: 1")
@click.option(
    "--site", metavar="NAME", type=Value(names.site_name), help="this node's site, such as a room or a data center"
)
@options.secret_file("password", "the cluster password")
@options.dry_run
@options.config
@options.state
def create(
    ui: Terminal,
    name: str,
    links: Mapping[int, names.LinkAddress],
    nodeid: int | None,
    votes: int | None,
    site: str | None,
    password_file: str | None,
    dry_run: bool,
    config: str | None,
    state: str | None,
) -> None:
    """Create a cluster with this host as its first node.

    Without --link0, the command uses the address that the host name resolves to, or the host's only address, or asks
    you. The link with the highest priority is used first; among equals, the one with the lowest number. With an empty
    password, nodes can join only with one-time tokens. If interrupted, run the command again.
    """
    from clusterd.admin.cluster.membership import NodeOptions

    create_here(ui, name, NodeOptions(links, nodeid, votes, site), password_file, dry_run, config, state)


def create_here(
    ui: Terminal,
    name: str,
    node: NodeOptions,
    password_file: str | None = None,
    dry_run: bool = False,
    config: str | None = None,
    state: str | None = None,
) -> None:
    """Create a cluster, using this terminal for prompts and output. Shared by clusterctl and pvecm."""
    from clusterd.admin.cluster.create import create_cluster
    from clusterd.state.node_paths import node_paths

    can_ask = steps.is_interactive() and not ui.json

    def get_password(known_names: Collection[str], is_new: bool) -> str:
        if password_file is None and not (can_ask and is_new):
            return ""
        prompt = "New password for web logins and new nodes (empty: one-time secrets only)"
        return read_new_password(password_file, prompt, known_names)

    result = create_cluster(
        node_paths(config, state, ui.socket()),
        name,
        node,
        get_password=get_password,
        choose_address=_ask_for_address if can_ask else None,
        dry_run=dry_run,
        report=ui,
    )
    ui.print_answer(result, lambda: _describe(name, result))


def _ask_for_address(reason: str, choices: Sequence[InterfaceAddress]) -> str:
    """Ask which of this host's addresses link 0 should use. Return "" if the user enters nothing."""
    rows = [f"  {index}  {one.ip} ({one.interface})" for index, one in enumerate(choices, 1)]
    write_stderr("\n".join([f"{reason[0].upper()}{reason[1:]}. Its addresses are:", *rows]))
    known = {str(index): one.ip for index, one in enumerate(choices, 1)} | {one.ip: one.ip for one in choices}
    while answer := steps.ask(f"Which address should other nodes use to reach this host? (1 to {len(choices)})"):
        if answer in known:
            return known[answer]
    return ""


def _describe(cluster: str, result: Creation) -> str:
    if result.get("exists"):
        already = f"{result['node']['name']} is already a member of cluster {cluster}"
        return already if result["steps"] else f"{already}; nothing was changed"
    if result.get("dry_run"):
        return f"cluster {cluster} would be created with this {result['config']}:\n\n{result['text']}"
    lines = [
        "",
        f"Cluster {cluster} is running with one node, {result['node']['name']}. Next steps:",
        "",
        "  clusterctl status         show the state of the cluster",
        "  clusterctl node invite    create a one-time token for adding a host",
        "  clusterctl join-info      print the connection details for adding a host",
        "",
        "Links need little bandwidth, but a latency below 5 ms. Keep storage, backup and",
        "migration traffic off their networks. To measure the latency, run:",
        "  clusterctl link check",
    ]
    if not result["systemd"]:
        lines += ["", "This host has no systemd. After each boot, run: clusterctl start"]
    return "\n".join(lines)
