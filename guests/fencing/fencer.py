"""Kills this node's protected guests once it has been without a majority for too long (guests/core/timing.py).

This guard runs as a small separate process, so that restarting clusterd-guests does not affect any guest. It controls
QEMU with signals, because QEMU's monitor may hang. Whenever the guard exits, systemd starts
clusterd-guests-fence.service, which kills all protected guests. It is therefore never restarted, but replaced: the new
process becomes the service's main one before it ends the old one.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, NoReturn

from clusterd.client import Client, ClientError
from clusterd.host import realtime
from clusterd.host.process_stat import read_stat
from clusterd.host.systemd import Notifier
from clusterd.host.waiting import Deadline
from guests.core.majority import configured_votes, has_majority
from guests.core.timing import Isolation
from guests.qemu.paths import HostPaths, Process

if TYPE_CHECKING:
    from structlog.stdlib import BoundLogger

UNIT = "clusterd-guests-guard.service"
_INTERVAL = 0.1  # seconds between two queries to the daemon
_TIMEOUT = 0.3  # seconds to wait for its answer
_RECOUNT_INTERVAL = 5.0  # seconds after which the configured votes are read again
_REPLACE_TIMEOUT = 10.0  # seconds for which a new guard waits for a majority


def boot_time() -> float:
    """Return the seconds since boot, including suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Fencer:
    """Kills each protected guest of this node whose patience has run out."""

    def __init__(self, cluster: Client, paths: HostPaths, log: BoundLogger) -> None:
        self._cluster = cluster
        self._paths = paths
        self._log = log
        self._isolation = Isolation(boot_time())
        self._votes = 0  # the configured ones
        self._counted: tuple[object, float] = None, 0.0  # the ring with its votes, and the time, of that count
        self._killed: set[Process] = set()

    def enforce(self) -> bool:
        """Query the quorum state once, and kill the protected guests whose patience has run out.

        Return False if a QEMU process has been killed but has not exited yet.
        """
        self.ask()
        for name, process, grace_period, relaxed_until in self._paths.list_ha_guests():
            if process in self._killed:
                continue
            if self._isolation.must_kill(grace_period, relaxed_until):
                process.send(signal.SIGKILL)
                self._killed.add(process)
                self._log.warning(
                    f"VM {name}: fenced (killed): no majority for {grace_period} s; another node may start it"
                )
        self._killed = {process for process in self._killed if process.exists()}
        return not self._killed

    def ask(self) -> bool:
        """Query the quorum state once, and return True if this node is part of a majority."""
        asked = boot_time()
        majority = self._ask_majority()
        self._isolation.on_answer(asked, boot_time(), majority)
        return majority

    def _ask_majority(self) -> bool:
        with suppress(ClientError):
            verdict = self._cluster.quorum()
            (counted, when), ring = self._counted, (verdict["ring_id"], verdict["votes"])
            if ring != counted or boot_time() > when + _RECOUNT_INTERVAL:
                self._votes = configured_votes(self._cluster.status())
                self._counted = ring, boot_time()
            return has_majority(verdict, self._votes)
        return False


def run_fencer(socket: str, paths: HostPaths, log: BoundLogger, replaces: int = 0) -> NoReturn:
    """Run the guard until the process is killed.

    replaces: the process id of a running guard. If this node gets no majority, that one stays, and this one exits.
    """
    old = Process(replaces, read_stat(replaces).start) if replaces else None
    if old is not None and not paths.in_lab:
        _leave_reload(old)
    fencer, notifier = Fencer(Client(socket, timeout=_TIMEOUT, name="clusterd-guests"), paths, log), Notifier()
    if not paths.in_lab:
        realtime.schedule_realtime(log)
        realtime.lock_memory(log)
    if old is not None:
        deadline = Deadline(_REPLACE_TIMEOUT)
        while not fencer.ask():  # only the old guard knows for how long the majority has been missing
            if not deadline.sleep(_INTERVAL):
                sys.exit("the fencer was not replaced: this node is not part of a majority")
        notifier.become_main()
        old.send(signal.SIGKILL)
    notifier.ready("ready to fence HA guests")
    while True:
        if fencer.enforce():
            notifier.alive()  # otherwise, systemd soon starts the fence unit
        time.sleep(_INTERVAL)


def _leave_reload(old: Process) -> None:
    """Continue in a child process. The parent is systemd's reload command, which exits when one of the guards has."""
    if child := os.fork():
        while old.exists():
            if os.waitpid(child, os.WNOHANG)[0]:
                os._exit(1)
            time.sleep(_INTERVAL)
        os._exit(0)
