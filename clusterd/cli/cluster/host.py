"""`install`, `uninstall`, `start` and `stop`: manage clusterd on this host."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.cli.context import CommandContext
from clusterd.cli.steps import Steps
from clusterd.cli.terminal import Terminal
from clusterd.client import Conflict
from clusterd.control.codes import DEFAULT_SOCKET

if TYPE_CHECKING:
    from clusterd.admin.processes.install import InstallTarget
    from clusterd.state.node_paths import NodePaths


def install(context: CommandContext) -> int:
    from clusterd.admin import create, storages
    from clusterd.admin.processes import install, service
    from clusterd.cli import complete, manual_pages
    from clusterd.state.node_paths import node_paths

    target, steps = _target(context), Steps(context)
    before = install.list_installed(target)
    install.install(target, manual_pages.write_pages, complete.SCRIPTS, steps, bool(context["compat"]))
    if not target.staging:
        storages.allow_configured(node_paths(None, None, DEFAULT_SOCKET), steps, steps.warn, only_first=True)
    changed = _differences(before, install.list_installed(target))
    lines = ["", "Next:  clusterctl create NAME    create a cluster with this host as its first node"]
    lines += ["       clusterctl add ADDR       or add this host to an existing cluster"]
    lines += ["       clusterctl web            or do either in a browser"]
    if target.staging:
        lines = ["", "To create users and directories, run `clusterctl install` on the target host."]
    elif service.running_pid(here := node_paths(None, None, context.socket())) is not None:
        lines = ["", "If you have updated clusterd, restart it: clusterctl restart"]
    elif create.read_own_config(here) is not None:
        lines = ["", "This host is in a cluster, but clusterd is not running. Start it: clusterctl start"]
    if not changed:
        lines[:1] = ["", "clusterd was already installed; nothing was changed."]
    context.print_answer({"changed": changed, "steps": steps.done}, lambda: "\n".join(lines))
    return 0


def _differences(before: dict[str, str], after: dict[str, str]) -> list[str]:
    """Return the names of the installed objects that have been added, changed or removed."""
    return sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name))


def uninstall(context: CommandContext) -> int:
    from clusterd.admin.processes import install, service

    target, steps = _target(context), Steps(context)
    before = install.list_installed(target)
    if not target.staging:
        paths = checked_paths(context)
        service.stop_guests(paths)
        service.stop(paths, for_good=True)
        steps("stopped all services")
    install.uninstall(target, steps)
    changed = _differences(before, install.list_installed(target))
    left = "Not removed: /etc/clusterd*, /var/lib/clusterd, clusterd's users, and the program in"
    text = f"{left}\n{target.programs.parent}"
    if not changed:
        text = "clusterd was already uninstalled; nothing was changed."
    context.print_answer({"changed": changed, "steps": steps.done}, lambda: f"\n{text}")
    return 0


def start(context: CommandContext) -> int:
    from clusterd.admin import create
    from clusterd.admin.processes import service
    from clusterd.state import unfinished_join

    where, steps = checked_paths(context), Steps(context)
    node = context.stopped_node()
    if node is not None and (stuck := node.find_stuck_daemon()) and service.running_pid(where) is None:
        raise stuck  # first, because the next steps may write to that disk
    if where.config.exists():
        # The socket's directory is lost at reboot, and the others may contain files copied by root.
        where.make_directories()
    unfinished_join.restore_at_start(where, steps)  # roll back a join interrupted by a power failure
    was_running = service.responding_pid(where) is not None
    node = None if was_running else context.stopped_node()
    if node is not None and (damaged := node.find_damage()):
        raise Conflict(damaged[0].text, damaged[0].hint())
    if create.read_own_config(where) is None:
        raise Conflict("this host is not in a cluster", "run `clusterctl create NAME` or `clusterctl add ADDR`")
    for obstacle in service.find_obstacles(where):
        steps.warn(obstacle)
    started = service.start(where)  # also starts the other services, if necessary
    text = f"clusterd {'is already running' if was_running else 'was started'}, pid {started.pid}"
    answer = {
        "pid": started.pid,
        "systemd": started.systemd,
        "changed": [] if was_running else [text],
        "warnings": steps.warnings,
    }
    context.print_answer(answer, lambda: text)
    return 0


def stop(context: CommandContext) -> int:
    from clusterd.admin.processes import service

    where = checked_paths(context)
    pid = service.process_id(where)
    service.stop(where)
    if pid is None:
        text = "clusterd is already stopped"
    elif service.has_stopped_cleanly(where):
        text = "clusterd stopped cleanly"
    else:
        text = "clusterd did not stop cleanly, but is no longer running: see journalctl -u clusterd"
    context.print_answer({"pid": pid, "changed": [] if pid is None else [text]}, lambda: text)
    return 0


def _target(context: CommandContext) -> InstallTarget:
    """Return the directories that the command line selects. Raises UsageError if apt manages them."""
    from pathlib import Path

    from clusterd.admin.processes.install import InstallTarget, default_prefix, refuse_package

    staging = context["destdir"].rstrip("/")
    target = InstallTarget(Path(context["prefix"]) if context["prefix"] else default_prefix(staging), staging)
    refuse_package(target)
    return target


def checked_paths(context: Terminal) -> NodePaths:
    """Return the paths of this host's node. Raises Denied if the user may not manage it."""
    from clusterd.state.node_paths import node_paths

    where = node_paths(None, None, context.socket())
    where.check_permission()
    return where
