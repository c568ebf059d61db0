"""Runs a node's processes without systemd. Nothing restarts them after a crash or reboot.

Each process runs in its own session, and has a file `NAME.run` next to the local socket. The file stores the process id
and, because ids are reused, the start time. The directory belongs to the daemon's user, who could replace the file to
make root kill any process. The file is therefore trusted only if it belongs to root or to the process's own user.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import shutil
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

from clusterd.client import Failed
from clusterd.host import kernel
from clusterd.host.children import start_detached
from clusterd.host.process_stat import start_time
from clusterd.host.program import module_environment
from clusterd.state.node_paths import NodePaths

STOP_TIMEOUT = 15.0
"""Seconds within which a process must exit after SIGTERM."""
_CAPABILITIES = "+sys_nice,+ipc_lock,+net_admin"
_KEPT = ("PATH", "PYTHON", "LD_LIBRARY_PATH", "LANG", "LC_", "TZ", "TMPDIR", "CLUSTERD_")
"""Prefixes of the environment variables that a service inherits.

It runs as another user, who must not see secrets from the administrator's environment.
"""


def service_environment() -> dict[str, str]:
    """Return the environment for a process that runs as another user."""
    return {name: value for name, value in module_environment().items() if name.startswith(_KEPT)}


def start_process(
    paths: NodePaths, name: str, command: list[str], user_and_group: tuple[int, int], powers: bool = False
) -> subprocess.Popen[bytes]:
    """Start a command as a detached process of another user.

    user_and_group: the uid and gid to run as.
    powers:         if True, grant the process the same Linux capabilities as the daemon's systemd unit does.
    """
    if os.geteuid() == 0 and user_and_group[0] != 0:
        keep = shutil.which("setpriv")
        if keep is None:
            raise Failed(f"cannot start {name} as its user: setpriv is missing", "install util-linux")
        given = ["--inh-caps", _CAPABILITIES, "--ambient-caps", _CAPABILITIES] if powers else []
        user = ["--reuid", str(user_and_group[0]), "--regid", str(user_and_group[1]), "--init-groups", *given]
        command = [keep, *user, "--", *command]
    with paths.owner_rights():
        log = os.open(log_path(paths, name), os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o640)
    with os.fdopen(log, "wb") as output:
        process = start_detached(command, stdout=output, stderr=output, env=service_environment(), umask=0o027)
    _file(paths, name).unlink(missing_ok=True)
    # A new file never belongs to the daemon's user if root runs this command.
    run_file = os.open(_file(paths, name), os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)
    with os.fdopen(run_file, "wb") as file:
        file.write(json.dumps({"pid": process.pid, "start": start_time(process.pid)}).encode())
    return process


def log_path(paths: NodePaths, name: str) -> Path:
    return paths.state / f"{name}.log"


def is_running(paths: NodePaths, name: str) -> bool:
    """Return True if the process that `start_process` started is still running."""
    return _pid(paths, name) is not None


def stop_process(paths: NodePaths, name: str, number: int = signal.SIGTERM) -> None:
    """Stop the process and wait until it has exited. Do nothing if it is not running. Raises Failed."""
    pid = _pid(paths, name)
    if pid is not None:
        terminate(pid, name, lambda: _pid(paths, name) == pid, number)
    _file(paths, name).unlink(missing_ok=True)


def send_if_handled(paths: NodePaths, name: str, number: int) -> bool:
    """Send a signal to the process. Return False instead if it is not running, or has no handler for the signal."""
    if (pid := _pid(paths, name)) is None:
        return False
    with contextlib.suppress(ProcessLookupError, FileNotFoundError), os.fdopen(kernel.open_process(pid)) as handle:
        if _pid(paths, name) == pid and int(_read_status(pid, "SigCgt"), 16) >> (number - 1) & 1:
            kernel.send_signal(handle.fileno(), number)
            return True
    return False


def terminate(pid: int, name: str, is_expected: Callable[[], bool], number: int = signal.SIGTERM) -> None:
    """Send a signal to a process and wait until it has exited. Raises Failed.

    is_expected: returns True if `pid` is the process to stop. It is called after a handle to the process has been
                 opened, so that a reused id cannot redirect the signal.
    """
    try:
        handle = kernel.open_process(pid)
    except ProcessLookupError:
        return
    try:
        if not is_expected():
            return
        kernel.send_signal(handle, number)
        poll = select.poll()
        poll.register(handle, select.POLLIN)
        if not poll.poll(STOP_TIMEOUT * 1000):
            raise Failed(f"{name} (pid {pid}) did not exit within {STOP_TIMEOUT:.0f} s", f"run kill -9 {pid}")
    except (ProcessLookupError, FileNotFoundError):  # it has already exited
        return
    finally:
        os.close(handle)


def _pid(paths: NodePaths, name: str) -> int | None:
    try:
        handle = os.open(_file(paths, name), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        with os.fdopen(handle, "rb") as file:
            writer = os.fstat(handle).st_uid
            fields = json.loads(file.read(1000))
        pid, began = int(fields["pid"]), fields["start"]
        if writer not in (0, user_of(pid)):  # otherwise the daemon's user could make root kill any process
            return None
    except (OSError, ValueError, TypeError, LookupError):
        return None
    return pid if began is not None and start_time(pid) == began else None


def user_of(pid: int) -> int:
    """Return the user id of a process. Raises OSError."""
    return int(_read_status(pid, "Uid"))


def _read_status(pid: int, key: str) -> str:
    return Path(f"/proc/{pid}/status").read_text().partition(f"\n{key}:")[2].split()[0]


def _file(paths: NodePaths, name: str) -> Path:
    return Path(paths.socket).parent / f"{name}.run"
