"""Interrupts commands of tests. Python loads this module in every process whose PYTHONPATH starts with this directory.

CUT_AT=N          kill this process, but none that it starts, after its N-th step; 0: never
CUT_AT=NAME       wait after the first step of this name until FILE.held is removed
CUT_COUNT=FILE    write the names of all steps to this file
CLUSTERD_JOIN_PATIENCE=S   remove a host that does not become a member after S seconds instead of a minute
CLUSTERD_JOIN_PATIENT=FILE but not while this file exists
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

STEPS = (
    ("clusterd.admin.shared.https_client", "HttpsClient", "post"),
    ("clusterd.state.file_swap", "FileSwap", "move_old_files"),
    ("clusterd.state.file_swap", "FileSwap", "mark_vote_requested"),
    ("clusterd.state.file_swap", "FileSwap", "keep_new_files"),
    ("clusterd.state.node_paths", "NodePaths", "write"),
    ("clusterd.admin.processes.service", None, "stop"),
    ("clusterd.admin.processes.service", None, "start"),
    ("clusterd.admin.cluster.join_belongings", None, "write_guests"),
    ("clusterd.jobs.config_edit", None, "change_config"),
    ("clusterd.jobs.renewal", None, "make_node_directories"),
    ("clusterd.admin.backup.new_host", None, "write_store"),
    ("clusterd.admin.importing.progress", None, "write"),
    ("clusterd.admin.importing.programs", None, "stop"),
    ("clusterd.admin.importing.programs", None, "start"),
    ("clusterd.admin.importing.old_config", None, "write"),
    ("clusterd.admin.importing.pmxcfs_database", None, "write_entries"),
    ("clusterd.admin.cluster.leave", None, "_stand_alone"),
    ("clusterd.admin.cluster.leave", None, "_forget_secrets"),
    ("clusterd.jobs.certificate_renewal", None, "renew_certificates"),
)


class Interrupter:
    def __init__(self, at: str, count: Path) -> None:
        self.at = at
        self.count = count
        self.steps: list[str] = []
        self.pid = os.getpid()  # a forked process that watches this one is not killed

    def interrupt_after(self, name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def counted(*arguments: Any, **how: Any) -> Any:
            done = call(*arguments, **how)
            if os.getpid() == self.pid:
                self.on_step(name)
            return done

        return counted

    def on_step(self, name: str) -> None:
        self.steps.append(name)
        self.count.write_text("\n".join(self.steps))
        if self.at == str(len(self.steps)):
            os.kill(self.pid, signal.SIGKILL)
        if self.at == name:
            self.at = ""
            held = self.count.with_suffix(".held")
            held.touch()
            while held.exists():
                time.sleep(0.01)


def install_interrupter(at: str, count: Path) -> None:
    from importlib import import_module

    interrupter = Interrupter(at, count)
    for module, of, name in STEPS:  # before another module imports the name
        place = import_module(module)
        place = getattr(place, of) if of else place
        setattr(
            place, name, interrupter.interrupt_after(f"{of or module.rpartition('.')[2]}.{name}", getattr(place, name))
        )


class Deadline(float):
    """The real deadline of a join. In sums and comparisons, it is the shorter one unless the test's file exists."""

    def _seconds(self) -> float:
        is_real = Path(os.environ["CLUSTERD_JOIN_PATIENT"]).exists()
        return float(self) if is_real else float(os.environ["CLUSTERD_JOIN_PATIENCE"])

    def __radd__(self, other: float) -> float:
        return other + self._seconds()

    def __gt__(self, other: float) -> bool:
        return self._seconds() > other

    def __le__(self, other: float) -> bool:
        return self._seconds() <= other


if "CLUSTERD_JOIN_PATIENCE" in os.environ:
    from clusterd.control import codes

    codes.JOIN_DEADLINE = Deadline(codes.JOIN_DEADLINE)
if "CUT_AT" in os.environ:
    install_interrupter(os.environ.pop("CUT_AT"), Path(os.environ.pop("CUT_COUNT")))
