"""Checks the services that run alongside the daemon: clusterd-mount, clusterd-web and the daily backup."""

from __future__ import annotations

import time
from pathlib import Path

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, problem, skipped, warning
from clusterd.host import daily_backup, proxmox, sockets
from clusterd.text import printable

_ONLY_HOST = "only checked for the host's own daemon"
_NO_JOINS = "hosts cannot join through this node"


def mount(facts: NodeFacts) -> Result:
    """Check that the cluster's files are mounted."""
    from clusterd.admin.processes import mount_point
    from clusterd.admin.processes.service import MOUNT, has_systemd
    from clusterd.mount import mounting

    if reason := _reason_to_skip(facts):
        return skipped(reason)
    if mount_point.has_own_files(MOUNT):
        text = f"{MOUNT} is not mounted, because it contains local files"
        return warning(text, "Move these files elsewhere, then run clusterctl start")
    kind = mounting.mounted_type(MOUNT)
    if kind is None:
        return warning(
            f"{MOUNT} is not mounted", "Run clusterctl start; if that does not help, see the clusterd-mount log"
        )
    if kind != mounting.KIND:
        return warning(f"another file system ({kind}) is mounted in {MOUNT}", f"umount {MOUNT} && clusterctl start")
    if not mounting.responds(MOUNT):
        text = f"{MOUNT} is mounted, but clusterd-mount is not responding"
        return problem(
            text, "systemctl restart clusterd-mount" if has_systemd() else "clusterctl stop && clusterctl start"
        )
    return ok(f"mounted in {MOUNT}")


def web(facts: NodeFacts) -> Result:
    """Check that clusterd-web is listening on its port and is not running as root."""
    from clusterd.admin.processes.install import is_packaged

    if reason := _reason_to_skip(facts):
        return skipped(reason)
    port = proxmox.web_port()
    try:
        listening = {one.inode for one in sockets.tcp_sockets() if one.port == port}
    except OSError:
        return skipped("only root can see the open ports")
    if not listening:
        return warning(f"no process listens on TCP port {port}: {_NO_JOINS}", "clusterctl start")
    owners = sockets.socket_owners(listening)
    if not owners:
        return skipped("only root can see which process uses the port")
    user = next((user for pid in owners if (user := _web_service_user(pid)) is not None), None)
    if user is None:
        names = printable(", ".join(sorted(set(owners.values()))))
        return warning(f"{names} uses TCP port {port}: {_NO_JOINS}", "Stop that program, then run `clusterctl start`")
    if user == 0:
        install = "apt install --reinstall clusterd" if is_packaged() else "clusterctl install"
        return warning("runs as root", f"{install} && clusterctl stop && clusterctl start")
    return ok(f"listens on TCP port {port}")


def programs(facts: NodeFacts) -> Result:
    """Check that programs for corosync and pmxcfs can use this node."""
    from clusterd.admin.processes import compat_problems, replaced_units

    if reason := _reason_to_skip(facts):
        return skipped(reason)
    if (answer := facts.query("programs")) is None:
        return skipped(facts.query_error)
    for one in compat_problems.find_problems(answer, own_host=True):
        return warning(one["text"], one["fix"] or "clusterctl compat status", one["code"])
    if not answer["connected"] and not replaced_units.is_wanted():
        return skipped("clusterd-compat is not installed")
    return ok(f"{len({one['pid'] for one in answer['connected']})} programs for corosync and pmxcfs are connected")


def backup(facts: NodeFacts) -> Result:
    """Check that the daily backup works, if it is enabled."""
    from clusterd.health.problems import backup_problem

    if reason := _reason_to_skip(facts):
        return skipped(reason)
    assert facts.status is not None
    if (last := daily_backup.read_last_run()) is None:
        return skipped("the daily backup is not enabled")
    if found := backup_problem(facts.status["node"]["id"], facts.status["node"]["name"], last, time.time()):
        return found
    try:
        times = [path.stat().st_mtime for path in daily_backup.FOLDER.iterdir() if path.suffix == ".age"]
    except FileNotFoundError:
        times = []
    except PermissionError:
        return skipped("only root can see the backups")
    if not times:
        return warning(f"there is no backup in {daily_backup.FOLDER} yet", "systemctl start clusterd-backup")
    return ok(f"the last backup is {(time.time() - max(times)) / 3600:.0f} hours old")


def _reason_to_skip(facts: NodeFacts) -> str:
    """Return why the service checks must be skipped, or "" if the checked daemon is the host's own."""
    if facts.status is None:
        return "no daemon"
    return "" if facts.is_host else _ONLY_HOST


def _web_service_user(pid: int) -> int | None:
    """Return the user id of the process if it is clusterd-web, else None.

    systemd runs the program `clusterd-web`. Without systemd, the service runs as the module `clusterd.web`.
    """
    process = Path(f"/proc/{pid}")
    try:
        words = (process / "cmdline").read_bytes().split(b"\0")
        ours = any(word.rpartition(b"/")[2] in (b"clusterd-web", b"clusterd.web") for word in words)
        return process.stat().st_uid if ours else None
    except OSError:
        return None
