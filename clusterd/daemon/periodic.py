"""Runs the daemon's periodic tasks, such as removing unfinished joins, publishing addresses and renewing certificates.

Certificates are renewed by a separate process (clusterd/jobs/renewal.py), and only if the tree already has a
certificate authority.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

from clusterd.config.schema import ClusterConfig
from clusterd.control.client_errors import ClientError, OutcomeUnknown
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.control.responses.status import Problem
from clusterd.daemon.config_file import ConfigFile
from clusterd.daemon.job_runner import run_job
from clusterd.daemon.mount_check import MountCheck, is_mount_used
from clusterd.health.problems import backup_problem, certificate_problem, disk_problem, host_name_problem, mount_problem
from clusterd.health.reboot import reboot_problem
from clusterd.host import daily_backup, pending_reboot
from clusterd.paths import AUTHORITY
from clusterd.server.admission.admission import CHECK_INTERVAL, Admission
from clusterd.server.admission.device_votes import DeviceVotes
from clusterd.server.handlers.own_certificate_check import OwnCertificateCheck
from clusterd.state.unfinished_join import UnfinishedJoin
from transport.core import Log
from transport.errors import ClusterError
from transport.io.failures import log_failure
from transport.io.repeat import Repeater

RENEWAL_INTERVAL = 86400.0
"""Seconds between certificate checks."""
RENEWAL_DELAY = 10.0
"""Seconds from a nodelist change until the certificates are checked.

This delay gives the command that made the change a chance to renew the certificates itself.
"""
RETRY_INTERVAL = 300.0
"""Seconds until a failed renewal is retried."""
FIRST_CHECK = 0.5
"""Seconds from startup to the first check. `clusterctl link add` needs the addresses of a host that has just joined."""
PUBLISH_INTERVAL = 60.0
"""Seconds between checks of the published values."""
_RENEWAL_TIMEOUT = 60.0


class PeriodicTasks:
    """Runs each of the daemon's periodic tasks when it is due.

    config_file:     this node's corosync.conf.
    end_sleep:       lets guests come to this node again, if it has woken.
    config:          returns the active configuration.
    abandon_join:    restarts the daemon with the files that this host had before the join.
    exists:          returns True if the tree is writable and contains the given file.
    own_certificate: returns the certificate and key that the administrator has supplied for this node, or None.
    has_mount:       returns True if clusterd-mount is connected to this daemon.
    values:          maps each status key to a function that returns its current value. Changes are published.
    publish:         sends a status value to all nodes.
    report:          reports or clears a problem of this node (server/handlers/cluster_problems.py).
    state:           the state directory.
    socket:          path of this daemon's local socket.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        admission: Admission,
        device_votes: DeviceVotes,
        config_file: ConfigFile,
        end_sleep: Callable[[], Awaitable[None]],
        unsettled: UnfinishedJoin,
        config: Callable[[], ClusterConfig],
        abandon_join: Callable[[], None],
        exists: Callable[[str], bool],
        own_certificate: Callable[[], tuple[bytes, bytes] | None],
        has_mount: Callable[[], bool],
        values: Mapping[str, Callable[[], bytes]],
        publish: Callable[[str, bytes], None],
        report: Callable[[str, Problem | None], None],
        state: Path,
        socket: str,
        log: Log,
    ) -> None:
        self._loop = loop
        self._admission = admission
        self._device_votes = device_votes
        self._config_file = config_file
        self._end_sleep = end_sleep
        self._unsettled = unsettled
        self._config = config
        self._abandon_join = abandon_join
        self._began = loop.time()
        self._exists = exists
        self._own_certificate = OwnCertificateCheck(own_certificate)
        self._mount = MountCheck(has_mount)
        self._values = values
        self._publish = publish
        self._report = report
        self._state = state
        self._published: dict[str, bytes] = {}
        self._publish_at = loop.time()
        self._socket = socket
        self._log = log
        self._renew_at = loop.time() + RENEWAL_DELAY
        self._task: asyncio.Task[None] | None = None
        self._checks = Repeater(loop)
        self._checks.every(CHECK_INTERVAL, self._on_timer, first=min(FIRST_CHECK, CHECK_INTERVAL))

    def check_certificates_soon(self) -> None:
        """Check the certificates soon, because the nodes or their addresses have changed, or the clock was set."""
        self._renew_at = min(self._renew_at, self._loop.time() + RENEWAL_DELAY)

    def check_device_votes(self) -> None:
        """Run the tasks now if a node has just left the cluster, so that the arbiter gets its votes at once."""
        if self._device_votes.is_due:
            self._on_timer()

    def close(self) -> None:
        self._checks.stop()
        if self._task is not None:
            self._task.cancel()

    def _on_timer(self) -> None:
        if self._task is None or self._task.done():
            self._task = log_failure(self._loop.create_task(self._run_due()))

    async def _run_due(self) -> None:
        try:
            await self._admission.remove_unfinished_joins()
        except ClusterError as error:
            self._log.debug(f"admission: cannot check joining hosts now: {error}")
        await self._device_votes.check()
        with contextlib.suppress(ClusterError):  # retried at the next check
            await self._end_sleep()
        if self._unsettled.pending:
            await self._resolve_join()
        if self._socket == DEFAULT_SOCKET:  # these concern only the host's own daemon
            await self._check_backup()
            await self._check_mount()
            self._check_host_name()
            await self._check_reboot()
        if self._loop.time() >= self._publish_at:
            await self._publish_values()
        await self._check_disk()
        await self._config_file.check()
        me = self._config().me
        self._report("own certificate", await self._own_certificate.find_problem(me, self._config().name_of(me)))
        # Renewal waits until this host has joined, because a failed join must not change the cluster's certificates.
        if self._loop.time() >= self._renew_at and not self._unsettled.pending and self._exists(AUTHORITY):
            self._renew_at = self._loop.time() + RENEWAL_INTERVAL
            await self._renew()

    async def _resolve_join(self) -> None:
        """Complete or abandon this host's interrupted join."""
        seconds = self._loop.time() - self._began
        try:
            if await self._loop.run_in_executor(None, self._unsettled.resolve, self._config(), seconds):
                self._abandon_join()
        except OSError as error:
            self._log.warning(f"join: cannot complete or undo the interrupted join yet: {error}")

    async def _publish_values(self) -> None:
        """Publish the status values that have changed, such as this host's addresses for `clusterctl link add`.

        A separate thread reads the values, because a host can have hundreds of interfaces for its guests.
        """
        with contextlib.suppress(OSError, ClusterError):  # retried at the next check
            for key, read in self._values.items():
                if (now := await self._loop.run_in_executor(None, read)) != self._published.get(key):
                    self._publish(key, now)
                    self._published[key] = now
            self._publish_at = self._loop.time() + PUBLISH_INTERVAL

    async def _check_disk(self) -> None:
        """Report a problem if the disk that holds the state directory is almost full."""
        with contextlib.suppress(OSError):
            found = await self._loop.run_in_executor(None, os.statvfs, self._state)
            me, free = self._config().me, found.f_bavail * found.f_frsize
            self._report("disk space", disk_problem(me, self._config().name_of(me), free, str(self._state)))

    def _check_host_name(self) -> None:
        config = self._config()
        names = {node: config.name_of(node) for node in (config.me, *config.transport.nodes)}
        self._report("host name", host_name_problem(config.me, names, os.uname().nodename))

    async def _check_reboot(self) -> None:
        """Report a problem if an update needs a reboot of this host."""
        with contextlib.suppress(OSError):
            reason = await self._loop.run_in_executor(None, pending_reboot.find_reason)
            me = self._config().me
            self._report("reboot", reboot_problem(me, self._config().name_of(me), reason) if reason else None)

    async def _check_backup(self) -> None:
        """Report a problem if the daily backup has failed or is overdue."""
        with contextlib.suppress(OSError):
            last, me = await self._loop.run_in_executor(None, daily_backup.read_last_run), self._config().me
            self._report("backup", backup_problem(me, self._config().name_of(me), last, time.time()))

    async def _check_mount(self) -> None:
        """Report a problem if this host uses the mount, but clusterd-mount is not running."""
        with contextlib.suppress(OSError):
            is_overdue = self._mount.is_overdue(self._loop.time())
            has_stopped = is_overdue and await self._loop.run_in_executor(None, is_mount_used)
            me = self._config().me
            self._report("mount", mount_problem(me, self._config().name_of(me)) if has_stopped else None)

    async def _renew(self) -> None:
        """Renew the certificates in a separate process, and report a failure as a problem of this node."""
        failure: ClientError | None = None
        try:
            await run_job(self._socket, "renew", timeout=_RENEWAL_TIMEOUT)
        except ClientError as error:
            failure = error
        # A lack of quorum or of disks is reported anyway, and is often over in a second.
        if failure is not None and (failure.temporary or isinstance(failure, OutcomeUnknown)):
            self._renew_at = min(self._renew_at, self._loop.time() + RENEWAL_DELAY)
            return
        me, problem = self._config().me, "" if failure is None else failure.message
        self._report("certificates", certificate_problem(me, self._config().name_of(me), problem) if problem else None)
        if problem:
            self._log.warning(f"certificates: renewal failed: {problem}")
            # Retry soon, because a removed node may have the keys of the current certificates.
            self._renew_at = min(self._renew_at, self._loop.time() + RETRY_INTERVAL)
