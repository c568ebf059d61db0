"""`install`, `uninstall`, `start` and `stop`: manage clusterd on this host."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE
from clusterd.client import UsageError

if TYPE_CHECKING:
    from clusterd.state.node_paths import NodePaths

_prefix = click.option(
    "--prefix", metavar="DIR", type=LOCAL_FILE, help="parent directory of bin and share; default: /usr/local"
)
_destdir = click.option(
    "--destdir", metavar="DIR", type=LOCAL_FILE, default="", help="install below DIR instead of /, for packaging"
)
_FIRST_STEPS = """\
Next:  clusterctl create NAME    create a cluster with this host as its first node
       clusterctl join ADDR      or add this host to an existing cluster
       clusterctl web            or do either in a browser"""


@command
@_prefix
@_destdir
@click.option("--compat", is_flag=True, help="also provide the sockets of corosync and pmxcfs")
def install(ui: Terminal, prefix: str | None, destdir: str, compat: bool) -> None:
    """Install clusterd's users, systemd units and commands.

    `make install` runs this command. If you installed or updated clusterd with pip, run it yourself. With --destdir, it
    only writes files; to create users and directories, run `install` again on the target host.
    """
    from clusterd.admin.processes import service, this_host
    from clusterd.admin.shared import this_node
    from clusterd.cli import complete, manual_pages

    target = this_host.choose_target(prefix, destdir)
    result = this_host.install_clusterd(target, manual_pages.write_pages, complete.SCRIPTS, compat=compat, report=ui)
    if target.staging:
        next_step = "To create users and directories, run `clusterctl install` on the target host."
    elif service.running_pid(checked_paths(ui)) is not None:
        next_step = "If you have updated clusterd, restart it: clusterctl node restart"
    elif this_node.read_own_config(checked_paths(ui)) is not None:
        next_step = "This host is in a cluster, but clusterd is not running. Start it: clusterctl start"
    else:
        next_step = _FIRST_STEPS
    already = "" if result["changed"] else "clusterd was already installed; nothing was changed.\n"
    ui.print_answer(result, lambda: f"\n{already}{next_step}")


@command
@_prefix
@_destdir
def uninstall(ui: Terminal, prefix: str | None, destdir: str) -> None:
    """Undo `install`, but keep configuration, data and users.

    Stops this node's services first. The cluster still lists this host and expects its vote. To remove it from the
    cluster, run `clusterctl leave` before uninstalling.
    """
    from clusterd.admin.processes import this_host

    target = this_host.choose_target(prefix, destdir)
    result = this_host.uninstall_clusterd(target, checked_paths(ui), report=ui)
    text = "clusterd was already uninstalled; nothing was changed."
    if result["changed"]:
        left = "Not removed: /etc/clusterd*, /var/lib/clusterd, clusterd's users, and the program in"
        text = f"{left}\n{target.programs.parent}"
    ui.print_answer(result, lambda: f"\n{text}")


@command
def start(ui: Terminal) -> None:
    """Start this node's services.

    The services are clusterd, clusterd-mount (/etc/pve) and clusterd-web. With systemd, they also start at every boot,
    together with clusterd-firewall. Without systemd, run this command after each boot.
    """
    from clusterd.admin.processes import this_host

    result = this_host.start_node(checked_paths(ui), ui.stopped_node, report=ui)
    ui.print_answer(result, lambda: "".join(result["changed"]) or f"clusterd is already running, pid {result['pid']}")


@command
def stop(ui: Terminal) -> None:
    """Stop this node's services until `start` or a reboot.

    The node leaves the ring cleanly, so the other nodes notice immediately. It remains in the configuration, and its
    vote is still expected.
    """
    from clusterd.admin.processes import this_host

    result = this_host.stop_node(checked_paths(ui))
    ui.print_answer(result, lambda: "".join(result["changed"]) or "clusterd is already stopped")


def checked_paths(ui: Terminal) -> NodePaths:
    """Return the file paths of the local node.

    Raises Denied if the user may not manage this host, and UsageError if the command line selects a node of a lab.
    """
    from clusterd.state.node_paths import node_paths

    if ui.node:
        from clusterd.lab.layout import load_existing

        lab = load_existing(ui.lab_name)
        node = lab.node(ui.node)
        hint = f"use `{lab.command(f'stop {node}')}` and `{lab.command(f'start {node}')}`"
        raise UsageError("this command manages the services of this host, not a node of a lab", hint)
    paths = node_paths(None, None, ui.socket())
    paths.check_permission()
    return paths
