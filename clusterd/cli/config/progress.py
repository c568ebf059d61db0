"""Prints a configuration change as it proceeds: its diff, its effect, and the time left for the nodes to confirm it."""

from __future__ import annotations

import inspect
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from clusterd.admin.shared.summaries import describe_effect
from clusterd.cli.output import write
from clusterd.cli.terminal import Terminal
from clusterd.client import ClientError
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.control.responses.cluster import Reloaded
    from clusterd.control.responses.status import Status
    from clusterd.jobs.config_edit import Reconfigured

_CONFIRMED = (
    "Prints a diff, then applies the change to all nodes at the same time. The change is rolled back unless all "
    "members reconnect within a minute, on every new link and every link that was up before."
)
_INTERVAL = 0.25  # seconds between updates of the countdown
_CLEAR_LINE = "\r\x1b[2K"


def confirmed_change(function: Callable[..., None]) -> Callable[..., None]:
    """Extend a command's help with a paragraph on how configuration changes are confirmed or rolled back."""
    function.__doc__ = f"{inspect.cleandoc(function.__doc__ or '')}\n\n{_CONFIRMED}"
    return function


def run_change(ui: Terminal, workflow: Callable[..., Reconfigured]) -> None:
    """Run a workflow of clusterd/admin/shared/config_change.py with a client and a report, and print its result."""
    with ui.client() as client:
        result = workflow(client, report=ChangeProgress(ui))
    ui.print_answer(result, lambda: None)


class ChangeProgress:
    """Prints what a workflow reports (reconfigure.ChangeReport), unless --json was given."""

    def __init__(self, ui: Terminal) -> None:
        self._ui = ui

    def __call__(self, sentence: str) -> None:
        self._ui(sentence)

    def warn(self, sentence: str | None) -> None:
        self._ui.warn(sentence)

    def note(self, sentence: str) -> None:
        self._ui.print_note(sentence)

    def show_diff(self, lines: list[str]) -> None:
        self._ui.print_diff(lines)

    def show_effect(self, preview: Reloaded) -> None:
        self.note(describe_effect(preview))

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Show a countdown inside the `with` block, if the output is a terminal."""
        if self._ui.json or not sys.stdout.isatty():
            yield
            return
        ended, writing = threading.Event(), threading.Lock()

        def count_down() -> None:
            while not ended.wait(_INTERVAL):
                with suppress(ClientError), self._ui.client() as client:  # the workflow reports lasting errors
                    line = _describe_trial(client.status())
                    with writing:
                        if line and not ended.is_set():
                            write(_CLEAR_LINE + line)

        threading.Thread(target=count_down, daemon=True).start()
        try:
            yield
        finally:
            with writing:
                ended.set()
                write(_CLEAR_LINE)


def _describe_trial(status: Status) -> str:
    """Describe an unconfirmed configuration change in one line: the time left and the missing confirmations.

    Return "" if no change is waiting for confirmation.
    """
    if not (trial := status["cluster"]["trial"]):
        return ""
    left = max(0, round(trial["until"] - time.time()))
    return printable(f"{left} s left: {'; '.join(trial['missing']) or 'waiting for the last confirmations'}")[:79]
