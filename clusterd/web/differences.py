"""Compares two versions of a file for display. The running time is bounded, whatever the files contain."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

MAX_COMPARED = 1000
"""Lines of each version between the first and the last difference. A larger part is shown as replaced completely."""
MAX_SHOWN = 4000
_CONTEXT = 3


class DiffLine(NamedTuple):
    """One line of a diff.

    kind: `added`, `removed`, `plain` for a context line, or `place` for a hunk header with line numbers.
    """

    kind: str
    text: str


def compare(before: bytes, after: bytes) -> tuple[DiffLine, ...]:
    """Return the differing lines with context, or a one-line notice if either version is not text."""
    try:
        old, new = (_lines(data.decode()) for data in (before, after))
    except UnicodeDecodeError:
        return (DiffLine("place", f"Binary files differ: {len(before)} bytes, {len(after)} bytes"),)
    lines = tuple(islice(_differences(old, new), MAX_SHOWN + 1))
    if len(lines) > MAX_SHOWN:
        return (*lines[:MAX_SHOWN], DiffLine("place", "further differences are not shown"))
    return lines


def _lines(text: str) -> list[str]:
    lines = text.split("\n")
    if not lines[-1]:
        return lines[:-1]
    return [*lines[:-1], f"{lines[-1]}\n\\ No newline at end of file"]


def _differences(old: Sequence[str], new: Sequence[str]) -> Iterator[DiffLine]:
    for group in _groups(old, new):
        first, last = group[0], group[-1]
        yield DiffLine("place", f"@@ -{first[1] + 1},{last[2] - first[1]} +{first[3] + 1},{last[4] - first[3]} @@")
        for tag, start, end, new_start, new_end in group:
            if tag == "equal":
                yield from (DiffLine("plain", f" {line}") for line in old[start:end])
            else:
                yield from (DiffLine("removed", f"-{line}") for line in old[start:end])
                yield from (DiffLine("added", f"+{line}") for line in new[new_start:new_end])


def _groups(old: Sequence[str], new: Sequence[str]) -> Iterator[Sequence[tuple[str, int, int, int, int]]]:
    """Return the changes with their context, as `SequenceMatcher.get_grouped_opcodes` does.

    Identical lines at the start and the end are skipped first, because the comparison takes quadratic time.
    """
    from difflib import SequenceMatcher

    shortest = min(len(old), len(new))
    start = next((place for place in range(shortest) if old[place] != new[place]), shortest)
    same = next((place for place in range(shortest - start) if old[-1 - place] != new[-1 - place]), shortest - start)
    start, same = max(0, start - _CONTEXT), max(0, same - _CONTEXT)
    left, right = old[start : len(old) - same], new[start : len(new) - same]
    if max(len(left), len(right)) > MAX_COMPARED:
        yield [("replace", start, len(old) - same, start, len(new) - same)]
        return
    for group in SequenceMatcher(None, left, right).get_grouped_opcodes(_CONTEXT):
        yield [(tag, a + start, b + start, c + start, d + start) for tag, a, b, c, d in group]
