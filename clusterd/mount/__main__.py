"""clusterd-mount: mounts the cluster's file tree.

Exit codes: 0 after a signal or an unmount, 2 for an invalid command line or if mounting or unmounting fails, 1 for any
other failure. 75 after passing the mount to systemd for the next process (handover.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import grp
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import click
import uvloop

from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import proxmox
from clusterd.host.log import configure_logging
from clusterd.host.mount_table import DEFAULT_MOUNT
from clusterd.host.service_command import HELP_OPTIONS, invoke, level_option, socket_option, version_option
from clusterd.host.systemd import RESTART_SIGNAL, Notifier
from clusterd.host.waiting import wait_until_async
from clusterd.mount import floor, handover, mounting, ssh_withdrawal
from clusterd.mount.callers import Callers
from clusterd.mount.daemon_client import DaemonClient
from clusterd.mount.events import Fetch, KernelChange, LogLine, Notice, Released, Timer
from clusterd.mount.filesystem import FileSystem
from clusterd.mount.fuse.requests import Create, Request
from clusterd.mount.kernel_connection import KernelConnection
from transport.core import Log
from transport.errors import Refused
from transport.io.failures import log_failure
from transport.io.repeat import Repeater

TREE_TIMEOUT = 10.0
"""Seconds for which programs wait for the first tree. Afterwards, they get an error until it has arrived."""
START_TIMEOUT = 50.0
"""Seconds after which systemd may start other services although the tree is missing.

A node that boots alone may have to wait for the others. After 60 seconds, systemd would restart this process.
"""
SAVE_TIMEOUT = 3.0
"""Seconds to wait for the store to save the drafts before exiting."""
HANDOVER_TIMEOUT = 50.0
"""Seconds to wait for the changes in progress before a handover. Each has a shorter limit (daemon_client.py)."""
RESUME_TIMEOUT = 2.0
"""Seconds after a handover for which requests wait for the daemon to report its state."""
MODES_PER_TURN = 200
"""The maximum number of changed file modes to report to the kernel before serving other requests."""

_POLL = 0.002  # seconds between two checks whether the state can be saved


class Mount:
    """A running clusterd-mount process. Connects the kernel, the daemon and the file system."""

    def __init__(self, socket_path: str, log: Log, notifier: Notifier) -> None:
        self._socket_path = socket_path
        self._log = log
        self._notify = notifier
        self._stopping = asyncio.Event()
        self._replaced = False  # True if another process is to continue this mount
        self.status = 0

    async def run(self, directory: Path, group_name: str | None) -> None:
        """Serve until unmounted or terminated by a signal. Raises Refused if mounting or unmounting fails.

        group_name: the group that may read non-private files; None for the default.
        """
        loop = asyncio.get_running_loop()
        for number in handover.SIGNALS:
            loop.add_signal_handler(number, self._on_signal, number)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, handover.SIGNALS)
        loop.set_default_executor(ThreadPoolExecutor(initializer=handover.block_signals))
        name = group_name or (proxmox.GROUP if directory == DEFAULT_MOUNT and proxmox.is_installed() else None)
        group = None if name is None else _gid(name, self._log)
        self._system = FileSystem(os.geteuid(), group, Callers(mounting.kernel_path(directory)), time.time_ns)
        self._session = DaemonClient(self._socket_path, self._system, self._pump, self._log)
        self._kernel: KernelConnection | None = None
        is_hosts_own = directory == DEFAULT_MOUNT and self._socket_path == DEFAULT_SOCKET and os.geteuid() == 0
        descriptor = handover.take_over(directory, self._system.restore, self._notify, self._log)
        following = loop.create_task(self._session.follow())
        following.add_done_callback(self._on_follow_ended)
        self._notify.start_watchdog(Repeater(loop))
        if descriptor is not None:
            await self._resume(descriptor)
            self._log.info(f"took over the mount at {directory}")
        else:
            if is_hosts_own:
                await loop.run_in_executor(None, mounting.unmount_dead, directory)
                await loop.run_in_executor(None, floor.lay, directory)
            descriptor = await loop.run_in_executor(None, mounting.mount, directory, "clusterd", True)
            self._system.set_starting(True)
            self._connect(descriptor)
            self._log.info(f"mounted at {directory}")
            await self._wait_for_tree()
        assert self._kernel is not None
        self._notify.ready(f"mounted at {directory}")
        if is_hosts_own:
            self._withdrawing = log_failure(loop.create_task(ssh_withdrawal.follow(DEFAULT_SOCKET, self._log)))
        await self._stopping.wait()
        if self._replaced:
            await self._hand_over(directory, descriptor)
        self._notify.stopping("unmounting")
        try:
            await loop.run_in_executor(None, mounting.unmount, directory)
            self._kernel.close()
            if is_hosts_own:  # a mount that version 0.4 has made has no floor yet
                await loop.run_in_executor(None, floor.lay, directory)
        finally:
            await self._save_drafts()
        following.cancel()

    def _on_signal(self, number: int) -> None:
        """Stop serving. The mount is handed over unless any signal so far has asked to end it."""
        replace = number == signal.SIGHUP or (number == RESTART_SIGNAL and self._notify.is_supervised)
        self._replaced = replace and (self._replaced or not self._stopping.is_set())
        self._stopping.set()

    def _on_unmounted(self) -> None:
        self._replaced = False
        self._stopping.set()

    def _connect(self, descriptor: int) -> None:
        loop, looked_up, idle = asyncio.get_running_loop(), self._system.kernel_has, self._system.is_idle
        self._kernel = KernelConnection(loop, descriptor, self._serve, self._log, self._on_unmounted, looked_up, idle)

    async def _resume(self, descriptor: int) -> None:
        """Serve the mount of the previous process. Changes wait for a daemon that is being restarted with it."""
        self._connect(descriptor)
        self._session.wait_for_restart({})
        self._pump()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._session.first_tree.wait(), RESUME_TIMEOUT)
        self._system.resume()
        self._pump()

    async def _hand_over(self, directory: Path, descriptor: int) -> None:
        """Finish the changes in progress, and pass the mount to the next process. Return only if it must be ended."""
        watcher = await asyncio.to_thread(handover.start_watcher, directory) if self._notify.is_supervised else None
        self._notify.stopping("handing over the mount")
        handover.block_signals()
        self._system.pause()
        self._pump()
        await asyncio.sleep(_POLL)  # a signal that has already arrived may cancel the handover
        saved = await wait_until_async(lambda: self._system.can_save() or not self._replaced, HANDOVER_TIMEOUT, _POLL)
        if not saved:
            self._log.warning("cannot hand over the mount, unmounting: changes are still in progress")
        elif self._replaced:
            self._log.info("handing over the mount")
            handover.hand_over(descriptor, self._system.save, self._notify)
        if watcher is not None:
            watcher.kill()

    async def _save_drafts(self) -> None:
        """Save the temporary files that exist only in this process, and log those that could not be saved."""
        tried = asyncio.Event()
        self._system.save_drafts(tried.set)
        self._pump()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(tried.wait(), SAVE_TIMEOUT)
        for path in self._system.draft_paths():
            self._log.warning(f"{path}: temporary file may be lost: the cluster did not save it before the unmount")

    def _on_follow_ended(self, task: asyncio.Task[None]) -> None:
        """Exit if the task that receives tree updates has failed, because the mounted files would become stale."""
        if not task.cancelled() and (error := task.exception()) is not None:
            self._log.error("internal error, exiting so that the service restarts", exc_info=error)
            self.status, self._replaced = 1, False
            self._stopping.set()

    async def _wait_for_tree(self) -> None:
        """Wait for the first tree, up to START_TIMEOUT. Programs that use the mount wait up to TREE_TIMEOUT."""
        first = asyncio.ensure_future(self._session.first_tree.wait())
        ended = asyncio.ensure_future(self._stopping.wait())
        wait = partial(asyncio.wait, (first, ended), return_when=asyncio.FIRST_COMPLETED)
        done, _ = await wait(timeout=TREE_TIMEOUT)
        self._system.set_starting(False)
        self._pump()
        if not done:
            self._log.warning(
                "daemon: no cluster file system yet, so every file access fails with EIO: run clusterctl status"
            )
            self._notify.status("waiting for clusterd")
            await wait(timeout=START_TIMEOUT - TREE_TIMEOUT)
        first.cancel()
        ended.cancel()

    def _serve(self, request: Request) -> None:
        self._system.serve(request)
        self._pump()
        if isinstance(request.body, Create):
            self._session.prepare()

    def _pump(self) -> None:
        kernel = self._kernel
        while (output := self._system.next_output()) is not None:
            if isinstance(output, (bytes, tuple)):  # a reply: by far the most frequent
                assert kernel is not None
                kernel.send(output)
            elif isinstance(output, KernelChange):
                self._session.change(output)
            elif isinstance(output, Fetch):
                self._session.fetch(output)
            elif isinstance(output, Timer):
                asyncio.get_running_loop().call_later(output.seconds, self._on_timer)
            elif isinstance(output, LogLine):
                self._log.warning(output.text)
            elif kernel is None:
                continue  # nothing is mounted yet
            elif isinstance(output, Released):
                for request in output.requests:
                    kernel.serve(request)
            elif isinstance(output, Notice):
                kernel.notify(output.notification, partial(self._on_notified, output.token))
            else:
                kernel.notify(output)
        for _ in range(MODES_PER_TURN):
            if (notification := self._system.next_mode_notification()) is None:
                return
            if kernel is not None:
                kernel.notify(notification)
        asyncio.get_running_loop().call_soon(self._pump)

    def _on_timer(self) -> None:
        self._system.on_timer()
        self._pump()

    def _on_notified(self, token: int) -> None:
        self._system.on_notified(token)
        self._pump()


def _gid(name: str, log: Log) -> int:
    try:
        return int(name) if name.isdigit() else grp.getgrnam(name).gr_gid
    except KeyError:
        log.warning(f"group {name} does not exist: using group root for all files")
        return 0


@click.command("clusterd-mount", context_settings=HELP_OPTIONS)
@click.option(
    "--mount",
    "directory",
    type=Path,
    default=DEFAULT_MOUNT,
    metavar="DIR",
    help=f"mount point (default: {DEFAULT_MOUNT})",
)
@socket_option
@click.option(
    "--group",
    metavar="NAME",
    help="group that may read non-private files, including the keys of nodes (default: www-data on a host with "
    "Proxmox VE; otherwise the group in uidgid.gid of corosync.conf reads them, except for the keys)",
)
@level_option
@version_option()
def command(directory: Path, socket_path: str, group: str | None, log_level: str) -> int:
    """Mount the cluster's file tree. The process runs in the foreground; on SIGTERM, it unmounts the tree and exits.
    On SIGHUP, the installed version takes over without unmounting.
    """
    log, notifier = configure_logging(log_level), Notifier()
    try:
        mount = Mount(socket_path, log, notifier)
        uvloop.run(mount.run(directory, group))
    except Refused as error:
        print(f"clusterd-mount: {error}", file=sys.stderr)
        return 2
    finally:
        notifier.close()
    return mount.status


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
