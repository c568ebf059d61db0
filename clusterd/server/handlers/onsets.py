"""Tracks when each problem began, so that the code that detects a problem does not have to.

A problem's start time is when this node first noticed it. The members publish these times and adopt each other's, so
that all members show the same time, even after a restart.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from clusterd.control.responses.status import Problem

SAME_EVENT = 15.0
"""Seconds within which all nodes notice a problem. The slowest check, that of the clocks, runs every ten seconds."""


def _kind(problem: Problem) -> str:
    return f"{problem['code']}/{problem['node'] or ''}"


class Onsets:
    """Tracks the start time of each problem in one list of problems. All times are Unix times."""

    def __init__(self) -> None:
        self._since: dict[tuple[str, str], float] = {}  # by kind and text

    def date(self, found: Sequence[Problem], now: float) -> list[Problem]:
        """Return the current problems with `since` filled in, and drop the start times of problems that have ended.

        A problem that already has a `since` keeps it. A problem whose text has changed is still the same problem.
        """
        keys = [(_kind(one), one["text"]) for one in found]
        reworded = {key[0]: self._since[key] for key in sorted(self._since.keys() - set(keys))}
        self._since = {
            key: round(one["since"] or self._since.get(key) or reworded.get(key[0], now), 3)
            for key, one in zip(keys, found, strict=True)
        }
        return [{**one, "since": self._since[key]} for key, one in zip(keys, found, strict=True)]

    def by_kind(self) -> dict[str, float]:
        """Return the start times to publish. Omit problems that are not uniquely identified by their code and node."""
        counts = Counter(kind for kind, _ in self._since)
        return {kind: since for (kind, _), since in self._since.items() if counts[kind] == 1}

    def adopt(self, published: Iterable[Mapping[str, float]], started: float) -> None:
        """Adopt the earlier start times that other members have published for the same problems.

        A much earlier time is ignored if this daemon was already running at that time. This daemon did not notice the
        problem then, so the time must come from another partition.

        started: when this daemon started.
        """
        for times in published:
            for key, own in self._since.items():
                other = times.get(key[0], own)
                if other < own and (other < started or own - other < SAME_EVENT):
                    self._since[key] = other
