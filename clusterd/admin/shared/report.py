"""Defines how a workflow reports its progress and result. Workflows never print: their callers decide what is shown."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, NamedTuple, NotRequired, Protocol, TypedDict, TypeVar

_Result_co = TypeVar("_Result_co", covariant=True)

ReportStep = Callable[[str], None]
"""Called with one sentence for each completed step."""


class Changes(TypedDict):
    """The fields that most results share. changed: what was changed, or would be; empty if nothing was left to do."""

    changed: list[str]
    dry_run: NotRequired[bool]
    steps: NotRequired[list[str]]
    warnings: NotRequired[list[str]]


class NextCommand(TypedDict):
    """A command that the administrator must run next. host: `here`, or another host. text: its purpose."""

    host: str
    command: str
    text: NotRequired[str]


class Outcome(NamedTuple, Generic[_Result_co]):
    """The result of a workflow, and a summary of it for people."""

    result: _Result_co
    summary: str


class Report(Protocol):
    """Receives the steps and warnings of a workflow, each as one human-readable sentence."""

    def __call__(self, sentence: str) -> None:
        """Report a step that is complete."""

    def warn(self, sentence: str | None) -> None:
        """Report a problem that does not stop the workflow. None and "" report nothing."""


class Recorder:
    """Records steps and warnings for a workflow's result, and forwards them to an optional Report."""

    def __init__(self, report: Report | None = None) -> None:
        self._report = report
        self.steps: list[str] = []
        self.warnings: list[str] = []

    def __call__(self, sentence: str) -> None:
        self.steps.append(sentence)
        if self._report is not None:
            self._report(sentence)

    def warn(self, sentence: str | None) -> None:
        if sentence:
            self.warnings.append(sentence)
            if self._report is not None:
                self._report.warn(sentence)
