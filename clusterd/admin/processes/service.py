"""Starts and stops a node's processes, through systemd if their units are installed, otherwise directly."""

from __future__ import annotations

import contextlib
import errno
import os
import pwd
import shlex
import signal
import socket
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from clusterd.admin.processes import detached, mount_point, replaced_units
from clusterd.auth.credentials import WEB_USER, peer_of
from clusterd.client import Client, ClientError, Failed, NoDaemon
from clusterd.control import sockets
from clusterd.host import proxmox
from clusterd.host.deadlines import call_within, require_systemctl
from clusterd.host.deadlines import systemctl as systemctl
from clusterd.host.mount_table import DEFAULT_MOUNT
from clusterd.host.process_stat import read_stat
from clusterd.host.program import module_command
from clusterd.host.systemd import RESTART_SIGNAL
from clusterd.host.waiting import Deadline, wait_until
from clusterd.state.node_paths import NodePaths
from clusterd.text import printable

UNITS = ("clusterd", "clusterd-mount", "clusterd-web", "clusterd-firewall")
MOUNT = DEFAULT_MOUNT
NOT_STARTABLE = ("not-found", "masked")
"""The load states of units that are not installed, or that the administrator has forbidden."""
START_TIMEOUT = 30.0
"""Seconds within which a started daemon must reply on its socket."""
COMPANIONS_TIMEOUT = 10.0
"""Seconds to wait for the files in MOUNT and for the web service."""
_READ_LOG = "run journalctl -u clusterd"
_SETUP_STEPS = {
    "203": "cannot execute its program",
    "216": "cannot find its group",
    "217": "cannot find its user",
    "226": "cannot set up its view of the file system",
    "233": "cannot prepare /run/clusterd",
    "238": "cannot prepare /var/lib/clusterd",
    "241": "cannot prepare /etc/clusterd",
}
"""The exit statuses with which systemd gives up before the daemon runs. Source: systemd.exec(5)."""


@dataclass(frozen=True, slots=True)
class Started:
    """The running processes of a node.

    systemd: True if systemd manages the processes and restarts them.
    pid:     process id of the daemon.
    """

    systemd: bool
    pid: int


def uses_systemd(paths: NodePaths) -> bool:
    """Return True if systemd manages this node's daemon. Raises Failed if systemd does not respond."""
    return paths.is_default and os.geteuid() == 0 and has_systemd() and _has_unit("clusterd")


def has_systemd() -> bool:
    """Return True if systemd is the init process of this host."""
    return Path("/run/systemd/system").is_dir()


def start(paths: NodePaths) -> Started:
    """Start all processes of the node that are not yet running, and wait until the daemon replies.

    Raises Failed if the daemon does not start. The error includes the daemon's output. May also raise Denied.
    """
    if paths.is_default and os.geteuid() == 0:
        mount_point.protect(MOUNT)
    if uses_systemd(paths):
        if replaced_units.is_wanted():
            replaced_units.replace_units()  # now, because corosync uses the same ports
        done = systemctl("enable", "--now", "clusterd.service")
        if done.returncode:
            raise find_unit_failure(paths) or Failed(f"systemd could not start clusterd: {done.stderr}", _READ_LOG)
        # The cluster works without the other processes, and systemd restarts them if they fail (see outcomes.py).
        _run_jobs(UNITS[1:], "enable", "--now")
        replaced_units.start_enabled()
        return Started(True, _wait_for_reply(paths, lambda: None))
    paths.make_directories()  # a reboot deletes the socket's directory
    if (pid := running_pid(paths)) is None:
        pid = _start_daemon(paths)
    if paths.is_default:
        _start_companions(paths)
    return Started(False, pid)


def find_unit_failure(paths: NodePaths) -> Failed | None:
    """Return why systemd cannot run the daemon at all, or None. The daemon's log is silent about such a failure."""
    if link := _find_link(paths):
        return link
    if uses_systemd(paths) and (step := _SETUP_STEPS.get(_unit_property("ExecMainStatus"))):
        return Failed(f"clusterd does not start, because systemd {step}", f"{_READ_LOG}, and look for `Failed at step`")
    return None


def _find_link(paths: NodePaths) -> Failed | None:
    for directory in (paths.state, Path(paths.socket).parent) if paths.is_default and has_systemd() else ():
        if os.path.islink(directory):  # noqa: PTH114  # Path.is_symlink raises PermissionError
            target = shlex.quote(printable(os.path.realpath(directory)))
            steps = f"rm {directory} && mkdir {directory} && mount --bind {target} {directory}"
            hint = f"run `{steps}`, add that mount to /etc/fstab, then run `clusterctl start`"
            return Failed(f"{directory} is a symbolic link, with which systemd does not start clusterd", hint)
    return None


def restart_mount(paths: NodePaths) -> None:
    """Replace a running clusterd-mount with the installed version, which continues its mount. Raises Failed.

    Only `outcomes.check_restarted` tells whether that has worked.
    """
    if uses_systemd(paths):
        _run_jobs(UNITS[1:2], "try-restart")
    elif not detached.send_if_handled(paths, "clusterd-mount", signal.SIGHUP):
        # A process that is just starting has no signal handler yet. `restart` starts a new one.
        detached.stop_process(paths, "clusterd-mount")


def restart(paths: NodePaths) -> Started:
    """Restart the node's running processes except the mount, and wait until the daemon replies.

    Raises Denied, and Failed if the daemon does not come back. For the others, call `outcomes.check_restarted`.
    """
    if not uses_systemd(paths):
        detached.stop_process(paths, "clusterd-web")
        detached.stop_process(paths, "clusterd", RESTART_SIGNAL)
        _stop_listener(paths, RESTART_SIGNAL)
        return start(paths)
    if link := _find_link(paths):  # the daemon would stop, and not come back
        raise link
    done = systemctl("restart", "clusterd.service")
    if done.returncode:
        raise find_unit_failure(paths) or Failed(f"systemd could not restart clusterd: {done.stderr}", _READ_LOG)
    pid = _wait_for_reply(paths, lambda: None)
    _run_jobs(UNITS[2:], "try-restart")
    return Started(True, pid)


def _run_jobs(units: tuple[str, ...], *command: str) -> None:
    """Run a systemctl command on those of these services that exist, then wait up to COMPANIONS_TIMEOUT for the mount.

    The wait is limited because the mount needs a readable tree. The tree may not become readable until the operator
    runs another command. One service's failure must not hold up the others, so it is left to outcomes.py.
    """
    mount = "clusterd-mount.service"
    startable = [f"{unit}.service" for unit in units if _unit_property("LoadState", unit) not in NOT_STARTABLE]
    if mount in startable:
        systemctl(*command, "--no-block", mount)
    if others := [unit for unit in startable if unit != mount]:
        systemctl(*command, *others)
    wait_until(lambda: not _unit_property("Job", "clusterd-mount"), COMPANIONS_TIMEOUT, 0.05)


def _start_daemon(paths: NodePaths) -> int:
    log = detached.log_path(paths, "clusterd")
    with paths.owner_rights():
        before = log.stat().st_size if log.exists() else 0
    files = ["--config", str(paths.config), "--state", str(paths.state), "--socket", paths.socket]
    process = detached.start_process(
        paths, "clusterd", [*module_command("clusterd"), *files], (paths.uid, paths.gid), powers=True
    )

    def read_exit() -> str | None:
        if process.poll() is None:
            return None
        with paths.owner_rights(), log.open("rb") as file:
            file.seek(before)
            output = file.read(65536).decode("utf-8", "replace").strip()
        return output or f"exit status {process.returncode}"

    return _wait_for_reply(paths, read_exit)


def _start_companions(paths: NodePaths) -> None:
    """Start the web service and, if this user and this host can mount file systems, the mount at /etc/pve."""
    if os.geteuid() == 0 and Path("/dev/fuse").exists() and not detached.is_running(paths, "clusterd-mount"):
        command = [*module_command("clusterd.mount"), "--mount", str(MOUNT), "--socket", paths.socket]
        detached.start_process(paths, "clusterd-mount", command, (0, 0))
    if not detached.is_running(paths, "clusterd-web"):
        detached.start_process(
            paths, "clusterd-web", [*module_command("clusterd.web"), "--socket", paths.socket], _web_user(paths)
        )


def wait_for_companions(paths: NodePaths) -> None:
    """Wait until the tree is mounted and the web service accepts joining hosts. The user's next command may need both.

    Services that are not running are not waited for. If a service fails, the cluster works without it, and the
    service's log contains the reason.
    """
    ready = {"clusterd-mount": _shows_files, "clusterd-web": _accepts_browsers}
    deadline = Deadline(COMPANIONS_TIMEOUT)
    for name, is_ready in ready.items():
        while detached.is_running(paths, name) and not is_ready() and deadline.left:
            deadline.sleep()


def _shows_files() -> bool:
    with contextlib.suppress(ClientError):
        return call_within(COMPANIONS_TIMEOUT, lambda: os.path.lexists(MOUNT / "local"), "the mount did not respond")
    return False


def _accepts_browsers() -> bool:
    try:
        socket.create_connection(("127.0.0.1", proxmox.web_port()), 1.0).close()
    except OSError:
        return False
    return True


def _web_user(paths: NodePaths) -> tuple[int, int]:
    """Return the uid and gid for the web service. If its user does not exist, use the daemon's ids."""
    try:
        user = pwd.getpwnam(WEB_USER)
    except KeyError:
        return paths.uid, paths.gid
    return user.pw_uid, user.pw_gid


def stop(paths: NodePaths, for_good: bool = False) -> None:
    """Stop all processes of the node. The daemon leaves the ring before it exits. Do nothing if none is running.

    for_good: also prevent them from starting at boot.
    Raises Failed.
    """
    _stop(paths, for_good)
    if for_good and paths.is_default:
        mount_point.release(MOUNT)


def release_unused_mount_point(paths: NodePaths) -> None:
    """Make MOUNT an ordinary directory if a rollback has left this host without a cluster."""
    if paths.is_default and not paths.config.exists():
        mount_point.release(MOUNT)


def stop_guests(paths: NodePaths) -> None:
    """Shut down this host's virtual machines.

    clusterd-guests is stopped first, because it would otherwise restart some of them. Raises Failed.
    """
    if uses_systemd(paths) and _has_unit("clusterd-guests"):
        for unit in ("clusterd-guests", "clusterd-guest@*", "clusterd-guests-guard"):
            require_systemctl("stop", f"{unit}.service")


def _stop(paths: NodePaths, for_good: bool) -> None:
    if uses_systemd(paths):
        if for_good:
            replaced_units.restore_units()
        elif replaced := replaced_units.replaced_units():
            require_systemctl("stop", *replaced)  # first the programs that use them, such as Pacemaker
        units = [f"{unit}.service" for unit in reversed(UNITS) if _has_unit(unit)]
        pid = _unit_pid()
        done = systemctl(*(("disable", "--now") if for_good else ("stop",)), *units)
        if done.returncode:
            raise Failed(f"systemd could not stop clusterd: {done.stderr}", _READ_LOG)
        if pid is not None and Path(f"/proc/{pid}").exists():  # systemd has given up on it
            text = f"clusterd (pid {pid}) cannot be killed, probably because it is waiting for a disk"
            raise Failed(text, "it exits when that disk responds; check the kernel log")
        return
    for name in reversed(UNITS):
        detached.stop_process(paths, name)
    _stop_listener(paths)


def _stop_listener(paths: NodePaths, number: int = signal.SIGTERM) -> None:
    """Stop a daemon that was started manually and is listening on the local socket.

    The process id comes from the socket's peer credentials, because the daemon's own reply could name any process.
    Raises Failed unless the process runs as the daemon's user or as the user who created the socket.
    """
    try:
        socket_file = os.open(paths.socket, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    try:
        creator = os.fstat(socket_file).st_uid
        with sockets.connect(f"/proc/self/fd/{socket_file}", START_TIMEOUT) as connection:
            daemon = peer_of(connection)
    except ConnectionRefusedError:
        return
    except OSError as error:
        raise Failed(f"cannot connect to {paths.socket}: {error.strerror or error}") from None
    finally:
        os.close(socket_file)
    if daemon.uid not in (paths.uid, creator):
        text = f"process {daemon.pid}, which listens on {paths.socket}, does not belong to the daemon's user"
        raise Failed(text, f"run ps -fp {daemon.pid} to see what it is, then stop it")
    detached.terminate(daemon.pid, "clusterd", lambda: detached.user_of(daemon.pid) == daemon.uid, number)


def running_pid(paths: NodePaths) -> int | None:
    """Return the daemon's process id, or None if it does not reply."""
    try:
        return responding_pid(paths)
    except NoDaemon:
        return None


def responding_pid(paths: NodePaths) -> int | None:
    """Return the daemon's process id, or None if it is not running. Raises NoDaemon if it hangs."""
    try:
        with Client(paths.socket, name="clusterctl") as client:
            return client.status()["node"]["pid"]
    except NoDaemon as error:
        if error.reason == "silent":
            raise
        return None


def process_id(paths: NodePaths) -> int | None:
    """Return the daemon's process id, or None. Under systemd, this also finds a daemon that hangs or is starting."""
    return (_unit_pid() if uses_systemd(paths) else None) or running_pid(paths)


def find_stuck_daemon(state: Path) -> int | None:
    """Return the id of a process that holds the store's lock in `state` and is blocked on disk I/O, or None.

    Even a killed daemon keeps the lock until its last thread has left the kernel. This function does not take the lock,
    because a daemon that starts meanwhile would fail.
    """
    with contextlib.suppress(OSError):
        inode = (state / "store" / "LOCK").stat().st_ino
        for line in Path("/proc/locks").read_text().splitlines():
            _, kind, _, _, pid, file, *_ = line.split()  # on btrfs, the device in `file` differs from that of `stat`
            if kind == "FLOCK" and file.endswith(f":{inode}") and read_stat(pid).state in ("D", "Z"):
                return int(pid)
    return None


def has_stopped_cleanly(paths: NodePaths) -> bool:
    """Return False if systemd reports that the daemon failed or had to be killed when it was last stopped."""
    return not uses_systemd(paths) or _unit_property("Result") == "success"


def _unit_pid() -> int | None:
    found = _unit_property("MainPID")
    return (int(found) if found.isdecimal() else 0) or None


def _unit_property(name: str, unit: str = "clusterd") -> str:
    """Return a property of a service. Raises Failed, because no answer must not be mistaken for an empty one."""
    done = systemctl("show", f"--property={name}", "--value", f"{unit}.service")
    if done.returncode:
        raise Failed(f"systemd did not report the state of {unit}: {done.stderr}", "run systemctl status")
    return done.stdout.strip()


def _wait_for_reply(paths: NodePaths, read_exit: Callable[[], str | None]) -> int:
    """Wait until the daemon replies, and return its process id.

    read_exit: returns the daemon's output if it has exited, otherwise None.
    """
    deadline = Deadline(START_TIMEOUT)
    while deadline.left:
        with contextlib.suppress(ClientError), Client(paths.socket, name="clusterctl") as client:
            return client.status()["node"]["pid"]
        if (output := read_exit()) is not None:
            raise Failed(f"clusterd could not start: {output}")
        deadline.sleep()
    raise Failed(f"clusterd did not reply within {START_TIMEOUT:.0f} s of being started", "see its log")


def find_obstacles(paths: NodePaths) -> list[str]:
    """Return a warning for each service that cannot work on this host. Call this before `start`."""
    link = _find_link(paths)
    return [text for text in (link and link.message, _check_mount_point(paths), _check_web_port(paths)) if text]


def _check_mount_point(paths: NodePaths) -> str | None:
    if not paths.is_default or not mount_point.has_own_files(MOUNT):
        return None
    text = f"{MOUNT} contains local files, so the cluster's files cannot be mounted there"
    return f"{text}; move them elsewhere, then run clusterctl start"


def _check_web_port(paths: NodePaths) -> str | None:
    if not paths.is_default or detached.is_running(paths, "clusterd-web"):
        return None
    if has_systemd() and systemctl("is-active", "--quiet", "clusterd-web.service").returncode == 0:
        return None
    port = proxmox.web_port()
    try:
        socket.create_server(("", port)).close()
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            text = f"another program is using TCP port {port}, so no host can join through this node"
            return f"{text}; find it with ss -ltnp 'sport = :{port}', stop it, then run clusterctl start"
    return None


def _has_unit(unit: str) -> bool:
    return _unit_property("LoadState", unit) != "not-found"
