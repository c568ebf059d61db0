"""Inspects and repairs a node whose daemon cannot start because of its files (clusterd/state/damage.py)."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import NotRequired, TypedDict

from cfs.io.generations import StoreBusy
from clusterd.admin.importing import programs, progress
from clusterd.admin.processes import service
from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import Conflict, Failed
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import owner
from clusterd.lab import actions, layout, waiting
from clusterd.state import damage
from clusterd.state.config_files import NodeFiles
from clusterd.state.damage import Damage
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import node_paths


class DamagedFile(TypedDict):
    """A file that keeps the daemon from starting. may_be_missing: the state that its repair loses, if any."""

    file: str
    problem: str
    may_be_missing: str | None


class Repair(TypedDict):
    """The result of repairing a stopped node. A dry run has `needed` instead of `steps`."""

    needed: NotRequired[bool]
    damaged: list[DamagedFile]
    steps: NotRequired[list[str]]


class StoppedNode:
    """A node whose daemon does not answer. It is this host's own node, unless `lab_node` selects a node in a lab."""

    def __init__(self, lab: str = "", lab_node: str | None = None) -> None:
        """Locate the node's files. Raises NotFound if the lab or the lab node does not exist."""
        self._paths = node_paths(None, None, DEFAULT_SOCKET)
        self._lab = layout.load_existing(lab) if lab_node else None
        self.files = NodeFiles(self._paths.config, self._paths.state)
        if self._lab is not None:
            self._id = node = self._lab.node(lab_node or "")
            folder = Path(self._lab.node_dir(node))
            self.files = NodeFiles(Path(self._lab.config(node)), folder / "state", str(node), folder / "authkey")

    def rights(self) -> AbstractContextManager[None]:
        """Access the node's files with the rights of their owner inside the `with` block."""
        return self._paths.owner_rights() if self._lab is None else owner.rights_of_owner(self.files.state)

    def find_damage(self) -> list[Damage]:
        """Return the node's damaged files.

        The list is empty if no file needs manual repair, or if this user cannot read the files.
        """
        if self._is_left_to_corosync():
            return []
        try:
            with self.rights():
                joining = self._lab is None and FileSwap(self._paths).pending and not self.files.config.exists()
                found = [] if joining else damage.find_damage(self.files)
        except OSError:
            return []
        return sorted(found, key=lambda one: not one.manual) if any(one.manual for one in found) else []

    def _read_import(self) -> progress.Progress | None:
        """Return the progress of this host's last import or undo, or None if there is none or it is unreadable."""
        try:
            return progress.read(self._paths) if self._lab is None else None
        except (OSError, Failed):
            return None

    def _is_left_to_corosync(self) -> bool:
        """Return True if clusterd was stopped deliberately by the `import` command. Its files then need no repair."""
        last = self._read_import()
        if last is None or (last.target == "clusterd" and last.cleared):
            return False
        return not last.finished or programs.is_running(programs.COROSYNC)

    def hint(self) -> str:
        """Return why the daemon cannot start and what to do about it, or "" if the node's files are not the cause."""
        if self._is_left_to_corosync() and (last := self._read_import()) and not last.finished:
            return progress.describe_incomplete(last.target)
        if stuck := self.find_stuck_daemon():
            return f"{stuck.message}: {stuck.hint}"
        if self._lab is None and (failure := service.find_unit_failure(self._paths)):
            return f"{failure.message}: {failure.hint}"
        found = self.find_damage()
        return f"{found[0].text}: {found[0].hint()}" if found else ""

    def find_stuck_daemon(self) -> Conflict | None:
        """Return an error if the previous daemon is still blocked on disk I/O, so that a new one cannot start."""
        pid = None
        with suppress(OSError), self.rights():
            pid = service.find_stuck_daemon(self.files.state)
        if pid is None:
            return None
        hint = f"check the disk of {self.files.state} and the kernel log; once it responds, run `clusterctl start`"
        return Conflict(f"clusterd (pid {pid}) is waiting for a disk", hint)

    def repair(self, found: list[Damage], *, dry_run: bool, report: Report) -> Repair:
        """Replace the damaged files, and start the daemon. The user must already have accepted any data loss.

        Raises Failed if a file cannot be replaced, and Conflict if the daemon is running. Also raises Denied and
        OSError.
        """
        rows = [DamagedFile(file=str(one.path), problem=one.text, may_be_missing=one.loss or None) for one in found]
        if dry_run:
            return {"needed": True, "damaged": rows}
        check_repairable(found)
        steps = Recorder(report)
        if self._lab is None:
            self._paths.make_directories()
        try:
            with self.rights():
                damage.repair(self.files, found, steps)
        except StoreBusy as error:
            raise Conflict(str(error), "nothing was changed") from None
        self._start()
        steps("started clusterd")
        return {"damaged": rows, "steps": steps.steps}

    def _start(self) -> None:
        """Start the daemon, and wait until it answers. Raises ClientError."""
        if self._lab is None:
            service.start(self._paths)
        else:
            deadline = time.monotonic() + service.START_TIMEOUT
            actions.start(self._lab, [self._id], deadline, waiting.Progress(lambda _: None))


def check_repairable(found: list[Damage]) -> None:
    """Raise Failed if no replacement is available for one of the damaged files."""
    for one in found:
        if one.content is None:
            raise Failed(one.text, one.advice)
