"""Starts one of a lab's daemons and records its exit status.

This script, the keeper, needs only the standard library:

    python -I -S keeper.py DIR [--services SCRIPT] [--web SOCKET COMMAND... --] COMMAND...

The keeper stays the daemon's parent, because only a parent receives the exit status. It keeps running after the lab
command that started it has exited. It prints the daemon's pid, and writes these files:

    DIR/run.json      {"pid", "start", "keeper", "log"}, where "log" is the size of the log before the start
    DIR/pid           the daemon's pid
    DIR/exit.json     {"pid", "exit"}, once the daemon has exited
    DIR/clusterd.log  all output of the daemon

"exit" is the exit status or, as in shells, 128 plus the signal number.

With --web, the keeper also runs the node's web service. SOCKET is the file descriptor of an inherited listening socket.
The service starts only when a browser connects, so it uses no resources until then. It is stopped when the daemon
exits. Its output goes to DIR/clusterd-web.log.

With --services, the keeper runs a shell script in a separate process group. When the daemon exits, the keeper kills
that whole group, as if the node had lost power. The script's output goes to DIR/services.log.
"""

from __future__ import annotations

import json
import os
import select
import signal
import sys
from typing import Any


def keep(directory: str, command: list[str], web: WebService | None = None, services: str = "") -> None:
    """Start the daemon, record its pid, wait until it exits and record the exit status."""
    wake, on_child = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
    signal.signal(signal.SIGCHLD, lambda *_: None)  # without a handler, there would be no wake-up
    signal.set_wakeup_fd(on_child)
    pid, before = _spawn(command, f"{directory}/clusterd.log")
    run = {"pid": pid, "start": _start_time(pid), "keeper": os.getpid(), "log": before}
    _write(f"{directory}/run.json", json.dumps(run))
    _write(f"{directory}/pid", f"{pid}\n")
    sys.stdout.write(f"{pid}\n")
    sys.stdout.flush()
    os.dup2(os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC), 1)
    group = _spawn(["/bin/sh", "-c", services], f"{directory}/services.log", setpgroup=0)[0] if services else 0
    if web is not None:
        web.start_on_demand(pid, wake)
    _, status = os.waitpid(pid, 0)
    if group:
        os.killpg(group, signal.SIGKILL)
        os.waitpid(group, 0)
    if web is not None:
        web.stop()
    code = os.waitstatus_to_exitcode(status)
    _write(f"{directory}/exit.json", json.dumps({"pid": pid, "exit": code if code >= 0 else 128 - code}))
    if _read(f"{directory}/pid") == f"{pid}\n":
        os.unlink(f"{directory}/pid")


class WebService:
    """A node's web service.

    listening: the listening socket's descriptor, which the service inherits.
    """

    def __init__(self, listening: int, command: list[str], log: str) -> None:
        self._listening = listening
        self._command = command
        self._log = log
        self._pid = 0
        os.set_inheritable(listening, False)  # the daemon must not hold the port

    def start_on_demand(self, daemon: int, wake: int) -> None:
        """Start the web service when the first connection arrives. If the daemon exits first, return instead.

        wake: a descriptor that becomes readable when a child process ends.
        """
        poll = select.poll()
        for descriptor in (self._listening, wake):
            poll.register(descriptor, select.POLLIN)
        while os.waitid(os.P_PID, daemon, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None:
            if self._listening in dict(poll.poll()):
                os.set_inheritable(self._listening, True)
                self._pid, _ = _spawn(self._command, self._log)
                break
            os.read(wake, 64)
        os.close(self._listening)

    def stop(self) -> None:
        """End the service and wait until its port is free."""
        if self._pid:
            os.kill(self._pid, signal.SIGKILL)
            os.waitpid(self._pid, 0)


def _spawn(command: list[str], log: str, **options: Any) -> tuple[int, int]:
    """Start a process with its output in a log. Return its pid and the log's previous size."""
    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    before = os.fstat(output).st_size
    null = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
    redirect = [(os.POSIX_SPAWN_DUP2, source, target) for source, target in ((null, 0), (output, 1), (output, 2))]
    try:
        return os.posix_spawn(command[0], command, dict(os.environ), file_actions=redirect, **options), before
    finally:
        os.close(output)
        os.close(null)


def _start_time(pid: int) -> int:
    """Return a process's start time in clock ticks, like `start` in clusterd/host/process_stat.py."""
    with open(f"/proc/{pid}/stat", "rb") as file:
        return int(file.read().rpartition(b")")[2].split()[19])


def _write(path: str, text: str) -> None:
    fresh = f"{path}.new"
    with open(fresh, "w", encoding="ascii") as file:
        file.write(text)
    os.replace(fresh, path)


def _read(path: str) -> str:
    try:
        with open(path, encoding="ascii") as file:
            return file.read()
    except OSError:
        return ""


if __name__ == "__main__":
    folder, *words = sys.argv[1:]
    os.dup2(os.open(f"{folder}/clusterd.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), 2)  # for a traceback
    service, script = None, ""
    if words[0] == "--services":
        _, script, *words = words
    if words[0] == "--web":
        end = words.index("--")
        service = WebService(int(words[1]), words[2:end], f"{folder}/clusterd-web.log")
        words = words[end + 1 :]
    keep(folder, words, service, script)
