"""The part of `recover` for a node whose daemon cannot start because of its files (clusterd/state/damage.py)."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import Any, cast

from cfs.io.generations import StoreBusy
from clusterd.admin.importing import programs, progress
from clusterd.admin.processes import service
from clusterd.cli.hints import adapt_commands
from clusterd.cli.output import printable
from clusterd.cli.steps import Steps, confirm
from clusterd.cli.terminal import Terminal
from clusterd.client import Conflict, Failed
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import owner
from clusterd.lab import actions, layout, waiting
from clusterd.state import damage
from clusterd.state.config_files import NodeFiles
from clusterd.state.damage import Damage
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import node_paths

CONFIRMED = 0
"""The value of --yes that confirms a loss. Without a daemon there is no revision."""


class StoppedNode:
    """The node that a command line selects: this host's own, or one of a lab."""

    def __init__(self, context: Terminal) -> None:
        """Raises NotFound if the lab or its node does not exist."""
        self._place = node_paths(None, None, DEFAULT_SOCKET)
        self._lab = layout.load_existing(context.lab_name) if context.node else None
        self.files = NodeFiles(self._place.config, self._place.state)
        if self._lab is not None:
            self._id = node = self._lab.node(context.node or "")
            folder = Path(self._lab.node_dir(node))
            self.files = NodeFiles(Path(self._lab.config(node)), folder / "state", str(node), folder / "authkey")

    def rights(self) -> AbstractContextManager[None]:
        """Access the node's files with the rights of their owner inside the `with` block."""
        return self._place.owner_rights() if self._lab is None else owner.rights_of_owner(self.files.state)

    def find_damage(self) -> list[Damage]:
        """Return its damaged files; none if the daemon needs no operator, or this user may not read them."""
        if self._is_left_to_corosync():
            return []
        try:
            with self.rights():
                joining = self._lab is None and FileSwap(self._place).pending and not self.files.config.exists()
                found = [] if joining else damage.find_damage(self.files)
        except OSError:
            return []
        return sorted(found, key=lambda one: not one.manual) if any(one.manual for one in found) else []

    def _read_import(self) -> progress.Progress | None:
        """Return the last change of this host's cluster stack, as far as this user can read it."""
        try:
            return progress.read(self._place) if self._lab is None else None
        except (OSError, Failed):
            return None

    def _is_left_to_corosync(self) -> bool:
        """Return True if `import` has stopped clusterd on purpose, so that its files need no repair."""
        last = self._read_import()
        if last is None or (last.target == "clusterd" and last.cleared):
            return False
        return not last.finished or programs.is_running(programs.COROSYNC)

    def hint(self) -> str:
        """Return why the daemon cannot start, and the next step; "" if its files are not the reason."""
        if self._is_left_to_corosync() and (last := self._read_import()) and not last.finished:
            return progress.describe_incomplete(last.target)
        if stuck := self.find_stuck_daemon():
            return f"{stuck.message}: {stuck.hint}"
        found = self.find_damage()
        return printable(f"{found[0].text}: {found[0].hint()}") if found else ""

    def find_stuck_daemon(self) -> Conflict | None:
        """Return an error if its last daemon still waits for a disk, so that no other one can start."""
        pid = None
        with suppress(OSError), self.rights():
            pid = service.find_stuck_daemon(self.files.state)
        if pid is None:
            return None
        hint = f"check the disk of {self.files.state} and the kernel log; once it responds, run `clusterctl start`"
        return Conflict(f"clusterd (pid {pid}) waits for a disk", hint)

    def repair(self, found: list[Damage], steps: Steps) -> None:
        """Replace the damaged files. Raises Denied, OSError, and StoreBusy if the daemon runs."""
        if self._lab is None:
            self._place.make_directories()
        with self.rights():
            damage.repair(self.files, found, steps)

    def start(self) -> None:
        """Start its daemon, and wait until it answers. Raises ClientError."""
        if self._lab is None:
            service.start(self._place)
        else:
            deadline = time.monotonic() + service.START_PATIENCE
            actions.start(self._lab, [self._id], deadline, waiting.Progress(lambda _: None))


def recover(context: Terminal, node: StoppedNode, found: list[Damage]) -> int:
    """Repair the files and start the daemon. A repair that loses something needs a confirmation."""
    losses = [one.loss for one in found if one.loss]
    plan = [_describe(one) for one in found]
    rows = [{"file": str(one.path), "problem": one.text, "may_be_missing": one.loss or None} for one in found]
    if cast(Any, context)["dry-run"]:
        then = "To repair this and start clusterd, run: clusterctl recover" + f" --yes {CONFIRMED}" * bool(losses)
        lines = [*plan, then] if all(one.content is not None for one in found) else plan
        context.print_answer({"needed": True, "damaged": rows}, lambda: adapt_commands(context, "\n".join(lines)))
        return 0
    for one in found:
        if one.content is None:
            raise Failed(one.text, one.advice)
    if losses:
        context.print_note("\n".join(plan))
        confirm("Continue without this state? (yes/no)", cast(Any, context)["yes"] == CONFIRMED, f"--yes {CONFIRMED}")
    steps = Steps(context)
    try:
        node.repair(found, steps)
    except StoreBusy as error:
        raise Conflict(str(error), "nothing was changed") from None
    node.start()
    steps("started clusterd")
    result = "Some state may be missing, as listed above." if losses else "Nothing is missing."
    text = adapt_commands(context, f"{result} Check the cluster: clusterctl status")
    context.print_answer({"damaged": rows, "steps": steps.done}, lambda: text)
    return 0


def _describe(one: Damage) -> str:
    if one.content is None:
        return printable(f"{one.text}: {one.hint()}")
    if one.loss:
        return f"{printable(one.text)}.\n  May be missing: {one.loss}."
    return printable(f"{one.text}. It can be {f'restored from {one.source}' if one.source else 'replaced'}.")
