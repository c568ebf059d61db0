"""Runs a command of clusterctl for a page or the API, and sends its output to the web service."""

from __future__ import annotations

import io
import sys
from collections.abc import Iterable, Mapping
from typing import Any

from clusterd.cli.steps import NotConfirmed
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECRET_FILE
from clusterd.client import Failed, UsageError
from clusterd.control.codes import TASK_CLIENT
from clusterd.web.offered.command_line import parse_values
from clusterd.web.offered.parameters import DRY_RUN
from clusterd.web.offered.table import Offered, find_offered
from clusterd.web.worker.job import Job

_OPERATION_ID = "--id"


class RemoteTerminal(Terminal):
    """The Terminal of a command that runs with the permissions of a web user.

    shows_text: False if only the command's result is wanted.
    result:     the command's answer, once it has one.
    """

    is_remote = True
    client_name = TASK_CLIENT

    def __init__(self, job: Job, shows_text: bool) -> None:
        super().__init__()
        self.credential = job.credential
        self.result: Mapping[str, Any] | None = None
        self._job = job
        self._shows_text = shows_text

    def socket(self) -> str:
        return self._job.socket

    def __call__(self, sentence: str) -> None:
        self._job(sentence)

    def warn(self, sentence: str | None) -> None:
        if sentence:
            self.warnings.append(sentence)
            self._job.warn(sentence)

    def print_answer(self, answer: Mapping[str, Any], human: Any) -> None:
        self.result = answer
        if self._shows_text:
            super().print_answer(answer, human)

    def print_diff(self, lines: Iterable[str]) -> None:
        self._job.show_diff(lines)

    def print_progress(self, text: str) -> None:
        self._job.show_progress(text)

    def end_progress(self) -> None:
        """Do nothing, because the next line ends the progress."""

    def print_failure(self, text: str) -> None:
        self._job.show_error(Failed(text))

    def write(self, text: str | bytes) -> None:
        line = text.decode(errors="replace") if isinstance(text, bytes) else text
        self._job.note(line.removesuffix("\n"))


def run_command(job: Job) -> Mapping[str, Any] | None:
    """Run the offered command that a job names, and return its result. Raises ClientError."""
    offered = find_offered(job.order.workflow)
    ui = RemoteTerminal(job, shows_text=offered.offer.kind != "query")

    given = dict(job.order.values)
    if job.dry_run:
        if DRY_RUN not in offered.parameters:
            raise UsageError(f"{offered.words} has no preview; nothing was changed")
        given[DRY_RUN] = "yes"
    if job.order.operation_id:
        given[_OPERATION_ID] = job.order.operation_id

    # The command reads a password or token from its standard input, as it does in a script.
    sys.stdin = io.StringIO(job.order.secret)
    secret_options = [f"{option.opts[0]}=-" for option in offered.command.options if option.type is SECRET_FILE]

    with parse_values(offered, given, ui, secret_options) as context:
        job.client.connect()  # the credential may have ended while the task was queued
        try:
            job.status = offered.command.invoke(context) or 0
        except NotConfirmed as refusal:
            raise _ask_for_field(offered, refusal) from None

    # A command that creates a guest names it only in its result.
    is_about_guest = offered.offer.kind == "task" and isinstance((ui.result or {}).get("id"), int)
    if ui.result and is_about_guest:
        job.name_guest(ui.result["id"])
    return ui.result


def _ask_for_field(offered: Offered, refusal: NotConfirmed) -> UsageError:
    parameter = offered.parameters[refusal.option]
    hint = f"to confirm, repeat the request with `{parameter.name}`, or select that option in the form"
    return UsageError(f"{refusal.question} This was not confirmed; nothing was changed", hint, parameter=parameter.name)
