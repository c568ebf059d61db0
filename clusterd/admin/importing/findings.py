"""Collects the problems, conversions and warnings found before a changeover, so that the user sees them all at once."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TypedDict

from clusterd.client import ClientError, Failed
from clusterd.control.codes import OTHER_PROBLEM
from clusterd.control.responses.status import Problem
from clusterd.health import problems as health
from clusterd.text import plural

MAX_PROBLEMS = 100
"""Problems that are listed. A damaged database may have one in every row."""


class FileProblem(Problem):
    """A problem, with an optional file name and line number. The line number refers to the file before conversion."""

    file: str | None
    line: int | None


class Conversion(TypedDict):
    """A change that the import makes to a line of the configuration."""

    file: str
    line: int
    message: str


def describe(one: FileProblem, with_fix: bool = True) -> str:
    """Format a problem as `file:line: text (fix)`, omitting any missing parts."""
    text = f"{one['file']}:{one['line']}: {one['text']}" if one["file"] else one["text"]
    return f"{text} ({one['fix']})" if with_fix and one["fix"] else text


@dataclass(slots=True)
class Findings:
    """The result of a preparation.

    problems:    what prevents the change.
    conversions: what the change does to the configuration.
    warnings:    what works differently afterwards, or not at all.
    """

    problems: list[FileProblem] = field(default_factory=list)
    conversions: list[Conversion] = field(default_factory=list)
    warnings: list[FileProblem] = field(default_factory=list)
    _kind: type[ClientError] = Failed  # of the first problem, which determines the exit status
    _unlisted: int = 0

    def refuse(self, error: ClientError, file: str | None = None, line: int | None = None) -> None:
        """Record an error as a problem that prevents the changeover."""
        if not self.problems:
            self._kind = type(error)
        found = health.error("import", None, error.message, error.hint, code=OTHER_PROBLEM)
        if len(self.problems) >= MAX_PROBLEMS:
            self._unlisted += 1
        elif (problem := FileProblem(**found, file=file, line=line)) not in self.problems:
            self.problems.append(problem)

    def warn(self, message: str, hint: str = "", file: str | None = None, line: int | None = None) -> None:
        found = health.warning("import", None, message, hint, code=OTHER_PROBLEM)
        self.warnings.append(FileProblem(**found, file=file, line=line))

    @contextlib.contextmanager
    def attempt(self) -> Iterator[None]:
        """Catch a ClientError or OSError from the `with` block, and record it as a problem."""
        try:
            yield
        except ClientError as error:
            self.refuse(error)
        except OSError as error:
            self.refuse(Failed(f"{error.filename}: {error.strerror}" if error.filename else str(error)))

    def raise_problems(self, host: str) -> None:
        """Raise one ClientError that lists all recorded problems, if there are any.

        host: this host's name, for the error message.
        """
        if not self.problems:
            return
        count = len(self.problems) + self._unlisted
        text = f"{plural(count, 'problem')} on {host}; nothing was changed"
        raise self._kind(
            text,
            "run the command again when all problems are fixed",
            problems=[describe(problem) for problem in self.problems],
            findings=[
                {"message": one["text"], "hint": one["fix"], "file": one["file"], "line": one["line"]}
                for one in self.problems
            ],
            conversions=self.conversions,
            warnings=[describe(warning) for warning in self.warnings],
        )
