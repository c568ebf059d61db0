"""Keeps this node's corosync.conf in step with the active configuration, and reports it if that has failed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from clusterd.config.outdated import why_outdated
from clusterd.config.parser import MAX_FILE
from clusterd.config.schema import ClusterConfig
from clusterd.control.responses.cluster import Rewritten
from clusterd.control.responses.status import Problem
from clusterd.health.problems import outdated_config_problem, unwritable_config_problem
from transport.errors import ClusterError

CHECK = "configuration file"
"""The name under which the problem is reported to `ClusterProblems.set_own`."""


class ConfigFile:
    """The file that the daemon was started with.

    active: returns the active configuration.
    save:   starts to write a configuration to the file. `on_saved` or `on_write_error` is called with the result.
    report: reports or clears a problem of this node (server/handlers/cluster_problems.py).
    """

    def __init__(
        self,
        path: Path,
        active: Callable[[], ClusterConfig],
        save: Callable[[ClusterConfig], None],
        report: Callable[[str, Problem | None], None],
    ) -> None:
        self._path = path
        self._active = active
        self._save = save
        self._report = report
        self._unsaved_version: int | None = None
        self._waiting: list[asyncio.Future[str | None]] = []  # for the error of the next write, or None
        self._judged: tuple[bytes, bytes] | None = None  # the texts of the file and of the active configuration

    def write(self, config: ClusterConfig) -> None:
        """Start to write the active configuration to the file."""
        self._unsaved_version = config.config_version
        self._save(config)

    def on_saved(self, version: int) -> None:
        if version == self._unsaved_version:
            self._unsaved_version = None
            self._judged = None
            self._report(CHECK, None)
            self._wake(None)

    def on_write_error(self, reason: str) -> None:
        """Report that the file cannot be written. The writer goes on trying."""
        config = self._active()
        self._report(CHECK, unwritable_config_problem(config.me, config.name_of(config.me), str(self._path), reason))
        self._wake(reason)

    async def check(self) -> None:
        """Report a problem if the file is outdated. Call this every few seconds."""
        config = self._active()
        text = await asyncio.to_thread(self._read)
        if self._unsaved_version is not None or config.text != self._active().text:
            return
        if self._judged == (text, config.text):
            return

        self._judged = (text, config.text)
        reason = why_outdated(text, config)
        if reason is None:
            self._report(CHECK, None)
        else:
            self._report(CHECK, outdated_config_problem(config.me, config.name_of(config.me), reason))

    async def rewrite(self, dry_run: bool) -> Rewritten:
        """Replace the file with the active configuration, unless it has that text. Raises ClusterError."""
        text = await asyncio.to_thread(self._read)
        config = self._active()
        result: Rewritten = {"config_version": config.config_version, "changed": []}
        if text == config.text:
            return result

        where = f"{self._path} on {config.name_of(config.me)}"
        if not dry_run:
            outcome: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
            self._waiting.append(outcome)
            self.write(config)
            if reason := await outcome:
                raise ClusterError(f"cannot write {where}: {reason}; make its directory writable for clusterd")
        verb = "would get" if dry_run else "now has"
        result["changed"] = [f"{where} {verb} the active configuration, version {config.config_version}"]
        return result

    def _read(self) -> bytes:
        """Return the content of the file, or nothing if it cannot be read. This call blocks."""
        try:
            with self._path.open("rb") as file:
                return file.read(MAX_FILE + 1)
        except OSError:
            return b""

    def _wake(self, error: str | None) -> None:
        for outcome in self._waiting:
            if not outcome.done():  # the request may have timed out
                outcome.set_result(error)
        self._waiting.clear()
