"""Collects what the preparation of a changeover finds, so that the user learns all of it at once."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from typing import Any

from clusterd.client import ClientError, Failed
from clusterd.text import plural

MAX_PROBLEMS = 100
"""Problems that are listed. A damaged database may have one in every row."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem, a conversion or a warning.

    hint:       what to do about it, or "".
    file, line: the place that it is about, or None. Lines are those of the file as it is before the change.
    """

    message: str
    hint: str = ""
    file: str | None = None
    line: int | None = None

    @property
    def located(self) -> str:
        """The message, after its place."""
        return f"{self.file}:{self.line}: {self.message}" if self.file else self.message

    def __str__(self) -> str:
        return f"{self.located} ({self.hint})" if self.hint else self.located


@dataclass(slots=True)
class Findings:
    """The result of a preparation.

    problems:    what prevents the change.
    conversions: what the change does to the configuration.
    warnings:    what works differently afterwards, or not at all.
    """

    problems: list[Finding] = field(default_factory=list)
    conversions: list[Finding] = field(default_factory=list)
    warnings: list[Finding] = field(default_factory=list)
    _kind: type[ClientError] = Failed  # of the first problem, which determines the exit status
    _unlisted: int = 0

    def refuse(self, error: ClientError, file: str | None = None, line: int | None = None) -> None:
        """Add a problem."""
        if not self.problems:
            self._kind = type(error)
        if len(self.problems) >= MAX_PROBLEMS:
            self._unlisted += 1
        elif (problem := Finding(error.message, error.hint, file, line)) not in self.problems:
            self.problems.append(problem)

    def warn(self, message: str, hint: str = "") -> None:
        self.warnings.append(Finding(message, hint))

    @contextlib.contextmanager
    def attempt(self) -> Iterator[None]:
        """Add an error of the `with` block to the problems, and continue after the block."""
        try:
            yield
        except ClientError as error:
            self.refuse(error)
        except OSError as error:
            self.refuse(Failed(f"{error.filename}: {error.strerror}" if error.filename else str(error)))

    def describe_conversions(self) -> list[dict[str, Any]]:
        """Return the conversions for `--json`."""
        return [{"file": one.file, "line": one.line, "message": one.message} for one in self.conversions]

    def raise_problems(self, host: str) -> None:
        """Raise a ClientError with all problems, if there are any. host: the name of this host."""
        if not self.problems:
            return
        count = len(self.problems) + self._unlisted
        text = f"{plural(count, 'problem')} on {host}; nothing was changed"
        raise self._kind(
            text,
            "run the command again when all is fixed",
            problems=[str(problem) for problem in self.problems],
            findings=[asdict(problem) for problem in self.problems],
            conversions=self.describe_conversions(),
            warnings=[str(warning) for warning in self.warnings],
        )
