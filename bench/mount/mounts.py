"""Runs clusterd-mount for each daemon of a benchmark's cluster, in separate processes as in production."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import subprocess
import sys
import time
from pathlib import Path
from types import TracebackType
from typing import Self

from bench.cluster import Cluster
from bench.place import Trouble
from clusterd.mount import mounting
from tests.harness.processes import ROOT, start_process, uninterrupted
from transport.errors import Refused

_PATIENCE = 60.0  # seconds until files are visible
_LEAVE = 5.0  # seconds for a clean unmount


def missing() -> str:
    """Return the reason why nothing can be mounted on this machine, or ""."""
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        return "/dev/fuse does not exist, or this user may not open it"
    if os.geteuid() != 0 and shutil.which("fusermount3") is None:
        return "an ordinary user needs fusermount3 (package fuse3) to mount"
    return ""


class Mounts:
    """A context manager that mounts every node's tree with write access.

    The mounts are below the cluster's directory, but outside the networks of its nodes, because they only use the
    daemons' local sockets.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        try:
            for ident in self._cluster.ids:
                self.start(ident)
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end()

    def path(self, ident: int) -> Path:
        """Return the mount point of a node's tree."""
        return Path(self._cluster.lab.directory, f"mount{ident}")

    def pid(self, ident: int) -> int:
        return self._processes[ident].pid

    def start(self, ident: int) -> float:
        """Mount the tree. Return the seconds until files are visible and writable. Raises Trouble."""
        place = self.path(ident)
        place.mkdir(exist_ok=True)
        began = time.monotonic()
        options = ["--mount", str(place), "--socket", self._cluster.lab.socket(ident), "--log-level", "warning"]
        log = place.with_suffix(".log")
        log.unlink(missing_ok=True)
        command = [sys.executable, "-m", "clusterd.mount", *options]
        environment = {"PYTHONPATH": self._cluster.code_path, "PYTHONSAFEPATH": "1"}
        self._processes[ident] = start_process(command, log, environment, cwd=ROOT, start_new_session=True)
        while not self.writable(ident):
            if self._processes[ident].poll() is not None or time.monotonic() - began > _PATIENCE:
                raise Trouble(
                    f"node {ident}: not mounted; end of the log of clusterd-mount:\n{log.read_text()[-1500:]}"
                )
            time.sleep(0.005)
        return time.monotonic() - began

    def writable(self, ident: int) -> bool:
        """Return True if the link `local` is writable, which is how programs check for quorum."""
        with contextlib.suppress(OSError):  # not mounted yet
            mode = (self.path(ident) / "local").lstat().st_mode
            return stat.S_ISLNK(mode) and bool(mode & stat.S_IWUSR)
        return False

    def stop(self, ident: int) -> None:
        """Unmount the tree and wait until the process has ended."""
        process = self._processes.pop(ident)
        process.terminate()
        try:
            process.wait(_LEAVE)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        with contextlib.suppress(Refused):
            mounting.unmount_dead(self.path(ident))

    def _end(self) -> None:
        with uninterrupted():
            for ident in list(self._processes):
                self.stop(ident)
