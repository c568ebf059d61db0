"""`lock ctdb`: provides the cluster lock of ctdb, the cluster daemon of Samba.

ctdb starts this command as its mutex helper, and reads one character from its standard output. It ends the command with
SIGTERM to release the lock, and treats the end of the output as the loss of the lock. The exit status is ignored.

Source: Samba's cluster_mutex_helper.txt.
"""

from __future__ import annotations

import contextlib
import os
import select

from clusterd.cli.declare import argument, command
from clusterd.cli.output import write
from clusterd.cli.terminal import Terminal
from clusterd.client.errors import ClientError, Conflict, Failed
from clusterd.host import kernel

HELD, TAKEN, ERROR = "0", "1", "3"
_INIT = 1


@command
@argument("name", "name of the lock, the same on all nodes")
def hold(ui: Terminal, name: str) -> int:
    """Hold the cluster lock for Samba's ctdb.

    ctdb runs this command if the section [cluster] of ctdb.conf has the line
    `cluster lock = !/usr/bin/clusterctl lock ctdb NAME`. It prints 0 if it has the
    lock, 1 if the lock is taken, or 3 after an error. It holds the lock until it
    receives SIGTERM, its parent exits, or the lock is lost.
    """
    with contextlib.ExitStack() as stack:
        try:
            parent = _open_parent()
            stack.callback(os.close, parent)
            client = stack.enter_context(ui.client())
            lease = stack.enter_context(client.lease(name, text=f"ctdb, process {os.getpid()}", wait=0))
        except Conflict as conflict:  # ctdb checks this at every recovery, and would log any message
            write(TAKEN)
            return conflict.exit_status
        except ClientError:
            write(ERROR)
            raise
        write(HELD)
        while not lease.lost:
            if parent in select.select([parent, lease.fileno()], [], [])[0]:
                return 0
        raise Failed(f"lock {lease.name} was lost: {lease.lost}")


def _open_parent() -> int:
    """Return a file descriptor that becomes readable when the parent process ends. Raises Failed if it has ended."""
    pid = os.getppid()
    if pid > _INIT:  # init adopts orphans, and never ends
        with contextlib.suppress(ProcessLookupError):
            return kernel.open_process(pid)
    raise Failed("the process that started this command has exited")
