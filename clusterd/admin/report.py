"""Defines how a workflow reports its progress. Workflows never print: their callers decide how a step is shown."""

from __future__ import annotations

from typing import Protocol


class Report(Protocol):
    """Receives the steps and warnings of a workflow, each as one sentence for people."""

    def __call__(self, sentence: str) -> None:
        """Report a step that is complete."""

    def warn(self, sentence: str | None) -> None:
        """Report a problem that does not stop the workflow. None and "" report nothing."""
