"""Kills this node's HA guests once it has been without a majority for too long (guests/core/timing.py).

The fencer runs as a small separate process, so that restarting clusterd-guests does not affect any guest. It controls
QEMU with signals, because QEMU's monitor may hang. Whenever the fencer exits, systemd starts
clusterd-guests-fence.service, which kills all HA guests. The fencer is therefore never restarted, but replaced: the new
process becomes the service's main process before it kills the old one.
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
_REPLACE_TIMEOUT = 10.0  # seconds for which a new fencer waits for a majority


def boot_time() -> float:
    """Return the seconds since boot, including suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Fencer:
    """Kills each HA guest of this node whose grace period has run out."""

    def __init__(self, cluster: Client, paths: HostPaths, log: BoundLogger) -> None:
        self._cluster = cluster
        self._paths = paths
        self._log = log
        self._isolation = Isolation(boot_time())
        self._killed: set[Process] = set()

        # The configured votes are counted again only when the ring changes, or the count is old.
        self._configured_votes = 0
        self._counted_ring: object = None
        self._counted_at = 0.0

    def enforce(self) -> bool:
        """Query the quorum state once, and kill the HA guests whose grace period has run out.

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
            ring = (verdict["ring_id"], verdict["votes"])
            is_outdated = boot_time() > self._counted_at + _RECOUNT_INTERVAL
            if ring != self._counted_ring or is_outdated:
                self._configured_votes = configured_votes(self._cluster.status())
                self._counted_ring = ring
                self._counted_at = boot_time()
            return has_majority(verdict, self._configured_votes)
        return False


def run_fencer(socket: str, paths: HostPaths, log: BoundLogger, replaces: int = 0) -> NoReturn:
    """Run the fencer until the process is killed.

    replaces: the process ID of a running fencer, or 0. If this node gets no majority, the old fencer keeps running,
              and the new one exits.
    """
    old = Process(replaces, read_stat(replaces).start) if replaces else None
    if old is not None and not paths.in_lab:
        _leave_reload(old)

    cluster = Client(socket, timeout=_TIMEOUT, name="clusterd-guests")
    fencer = Fencer(cluster, paths, log)
    notifier = Notifier()
    if not paths.in_lab:
        realtime.schedule_realtime(log)
        realtime.lock_memory(log)

    if old is not None:
        deadline = Deadline(_REPLACE_TIMEOUT)
        while not fencer.ask():  # only the old fencer knows for how long the majority has been missing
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
    """Continue in a child process. The parent is systemd's reload command, and waits until either fencer has exited."""
    child = os.fork()
    if not child:
        return

    while old.exists():
        exited_pid, _ = os.waitpid(child, os.WNOHANG)
        if exited_pid:
            os._exit(1)
        time.sleep(_INTERVAL)
    os._exit(0)
