"""Runs `doctor` and other packages' commands for the web interface, whose worker has no workflows for them.

This process exchanges the same messages with the web page as any other worker (clusterd/web/worker/messages.py).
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
    """A Terminal that sends steps and warnings to the web page, and stores the result instead of printing it."""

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
    """Forwards a command's stdout to the web page as notes, so that output cannot be mistaken for a worker message."""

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
