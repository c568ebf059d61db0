"""Defines how a workflow reports its progress. Workflows never print: their callers decide how a step is shown."""

from __future__ import annotations

from typing import Protocol


class Report(Protocol):
    """Receives the steps and warnings of a workflow, each as one sentence for people."""

    def __call__(self, sentence: str) -> None:
        """Report a step that is complete."""

    def warn(self, sentence: str | None) -> None:
        """Report a problem that does not stop the workflow. None and "" report nothing."""


class Recorder:
    """Passes steps and warnings on to a report, if there is one, and keeps them for a workflow's result."""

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
