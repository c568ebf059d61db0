"""Runs a command for a page, if the worker's table lacks it: `doctor`, and the commands of other packages.

This process exchanges the same messages with the page as any other worker (clusterd/web/worker/messages.py).
"""

from __future__ import annotations

import io
from collections.abc import Mapping
from contextlib import redirect_stdout
from typing import Any

from clusterd.cli.parse import parse
from clusterd.cli.terminal import Terminal
from clusterd.web.worker.job import Job, run_order


class _PageTerminal(Terminal):
    """Sends steps and warnings to the page, and keeps the result."""

    def __init__(self, job: Job) -> None:
        super().__init__()
        self._job = job
        self.result: Mapping[str, Any] | None = None

    def __call__(self, sentence: str) -> None:
        self.done.append(sentence)
        self._job(sentence)

    def warn(self, sentence: str | None) -> None:
        self.warnings += [sentence] if sentence else []
        self._job.warn(sentence)

    def print_json(self, answer: Mapping[str, Any]) -> None:
        self.result = answer


class _Notes(io.StringIO):
    """Sends all other output as plain lines, so that no text can pass for a message."""

    def __init__(self, job: Job) -> None:
        super().__init__()
        self._job = job

    def write(self, text: str) -> int:
        self._job.note(text.removesuffix("\n"))
        return len(text)


def _run_command(job: Job) -> Mapping[str, Any] | None:
    ui = _PageTerminal(job)
    with redirect_stdout(_Notes(job)), parse(list(job.order.words), ui) as context:
        job.status = context.command.invoke(context) or 0
    return ui.result


if __name__ == "__main__":
    run_order(_run_command)
