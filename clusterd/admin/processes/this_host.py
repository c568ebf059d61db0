"""Installs, uninstalls, starts and stops clusterd on this host."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, NotRequired

from clusterd.admin.importing import progress
from clusterd.admin.processes import first_upgrade, install, outcomes, service
from clusterd.admin.processes.install import InstallTarget
from clusterd.admin.shared import this_node
from clusterd.admin.shared.report import Changes, Recorder, Report
from clusterd.client import Conflict
from clusterd.state import unfinished_join
from clusterd.state.node_paths import NodePaths

if TYPE_CHECKING:
    from clusterd.admin.processes.stopped_node import StoppedNode


class DaemonChange(Changes):
    """The result of starting or stopping the daemon. systemd: True if systemd manages it."""

    pid: int | None
    systemd: NotRequired[bool]


def choose_target(prefix: str | None, staging: str) -> InstallTarget:
    """Return the directories to install into. Raises UsageError if clusterd was installed as a Debian package.

    staging: a directory that replaces `/` when building a package, or "" to install on this host.
    """
    staging = staging.rstrip("/")
    target = InstallTarget(Path(prefix) if prefix else install.default_prefix(staging), staging)
    install.refuse_package(target)
    return target


def install_clusterd(
    target: InstallTarget,
    pages: Callable[[str, Iterable[str]], list[str]],
    scripts: dict[str, str],
    *,
    compat: bool,
    report: Report,
) -> Changes:
    """Install the users, units and commands, and return what has changed. See `install.install` for the arguments."""
    recorder, before = Recorder(report), install.list_installed(target)
    install.install(target, pages, scripts, recorder, compat)
    if not target.staging:
        first_upgrade.allow_configured(recorder, recorder.warn)
    return {"changed": _find_changed(before, install.list_installed(target)), "steps": recorder.steps}


def uninstall_clusterd(target: InstallTarget, paths: NodePaths, *, report: Report) -> Changes:
    """Stop all services and guests, and uninstall clusterd. Raises Denied.

    The configuration, data and user accounts are kept.
    """
    recorder, before = Recorder(report), install.list_installed(target)
    if not target.staging:
        paths.check_permission()
        service.stop_guests(paths)
        service.stop(paths, for_good=True)
        recorder("stopped all services")
    install.uninstall(target, recorder)
    return {"changed": _find_changed(before, install.list_installed(target)), "steps": recorder.steps}


def _find_changed(before: dict[str, str], after: dict[str, str]) -> list[str]:
    """Return the names of the installed objects that have been added, changed or removed."""
    return sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name))


def start_node(paths: NodePaths, find_node: Callable[[], StoppedNode | None], *, report: Report) -> DaemonChange:
    """Start any of this node's services that are not running.

    find_node: returns the StoppedNode whose files are checked for damage first, or None if its files are unknown.
    Raises Denied if the user lacks permission.
    Raises Conflict if this host is not in a cluster, its files are damaged, or its disk does not respond.
    """
    paths.check_permission()
    recorder, node = Recorder(report), find_node()
    if node is not None and (stuck := node.find_stuck_daemon()) and service.running_pid(paths) is None:
        raise stuck  # first, because the next steps may write to that disk
    if paths.config.exists():
        # The socket's directory is lost at reboot, and the others may contain files copied by root.
        paths.make_directories()
    unfinished_join.restore_at_start(paths, recorder)  # roll back a join interrupted by a power failure
    was_running = service.responding_pid(paths) is not None
    if not was_running:
        progress.check_not_undone(paths)
    if not was_running and (node := find_node()) is not None and (damaged := node.find_damage()):
        raise Conflict(damaged[0].text, damaged[0].hint())
    if this_node.read_own_config(paths) is None:
        raise Conflict("this host is not in a cluster", "run `clusterctl create NAME` or `clusterctl join ADDR`")
    for obstacle in service.find_obstacles(paths):
        recorder.warn(obstacle)
    started = service.start(paths)
    for failure in outcomes.find_start_failures(paths):
        recorder.warn(failure)
    changed = [] if was_running else [f"clusterd was started, pid {started.pid}"]
    return {"pid": started.pid, "systemd": started.systemd, "changed": changed, "warnings": recorder.warnings}


def stop_node(paths: NodePaths) -> DaemonChange:
    """Stop this node's services. The result's `pid` is None if the daemon was not running. Raises Denied and Failed."""
    paths.check_permission()
    pid = service.process_id(paths)
    service.stop(paths)
    if pid is None:
        return {"pid": None, "changed": []}
    unclean = "clusterd did not stop cleanly, but is no longer running: see journalctl -u clusterd"
    return {"pid": pid, "changed": ["clusterd stopped cleanly" if service.has_stopped_cleanly(paths) else unclean]}
