"""`fs grep`: prints matching lines of the cluster's files in the format of `grep -r`.

The exit statuses are those of grep: 0 if a line matches, 1 if none does, and 2 or higher on errors. Where other
commands fail with status 1, this command therefore exits with 2. Otherwise, a script that adds missing lines to a file
could mistake an error for "not found".
"""

from __future__ import annotations

import re
import warnings
from typing import Any

import click

from clusterd.admin.files.search import Match, find_matches
from clusterd.cli.declare import argument, command
from clusterd.cli.output import OutputLost, styled
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import TREE_PATH
from clusterd.client import Failed, UsageError
from clusterd.text import printable


class SearchFailed(Failed):
    """Raised if any file could not be read or the result could not be written."""

    exit_status = 2


@command
@argument("text", "a Python regular expression (similar to grep -E)", metavar="PATTERN")
@argument("path", "file or directory to search; default: all files", TREE_PATH, required=False, default="")
@click.option("-i", "--ignore-case", is_flag=True, help="ignore case distinctions")
@click.option("-l", "--files-with-matches", "names_only", is_flag=True, help="print only the names of matching files")
@click.option("-n", "--line-number", "numbered", is_flag=True, help="print line numbers")
@click.option("-F", "--fixed-strings", "fixed", is_flag=True, help="treat PATTERN as plain text")
@click.option("-c", "--count", is_flag=True, help="print only the number of matching lines per file")
def grep(
    ui: Terminal, *, text: str, path: str, ignore_case: bool, names_only: bool, numbered: bool, fixed: bool, count: bool
) -> int:
    """Print the lines that match a pattern.

    Exits 0 if a line matches, 1 if none does, and 2 or higher on errors. Private
    directories are skipped unless you are allowed to list them. With --json, all
    matching lines are always printed; -l, -n and -c have no effect.
    """
    pattern = _pattern(text, fixed, ignore_case)
    ui.prepare_stream()
    try:
        with ui.client() as client:
            root = client.stat(path)
            matches = find_matches(client, root, pattern)
            if ui.json:
                files = [_as_json(match) for match in matches]
                ui.print_json({"path": root["path"], "files": files})
                return 0 if files else 1
            found = False
            for match in matches:
                found = True
                name = styled(printable(match.path), "35")
                prefix = f"{name}:" if root["type"] == "dir" else ""
                if names_only or count:
                    ui.write(f"{name}\n" if names_only else f"{prefix}{len(match.lines)}\n")
                else:
                    ui.write(_format_lines(match, pattern, prefix, numbered))
            return 0 if found else 1
    except Failed as error:
        raise SearchFailed(error.message, error.hint, error.node, **error.details) from None
    except OutputLost as lost:
        raise SearchFailed(str(lost)) from None


def _pattern(text: str, fixed: bool, ignore_case: bool) -> re.Pattern[str]:
    """Compile the pattern. Raises UsageError if it is invalid.

    Patterns that cause a warning are also refused. For example, `[[:digit:]]` has a different meaning in Python than in
    grep.
    """
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            return re.compile(re.escape(text) if fixed else text, re.IGNORECASE if ignore_case else 0)
    except (re.error, Warning, OverflowError, RecursionError) as error:
        raise UsageError(f"invalid pattern {text!r}: {error}", "to search for plain text, add -F") from None


def _as_json(match: Match) -> dict[str, Any]:
    lines = [] if match.binary else [{"number": number, "text": text} for number, text in match.lines]
    return {
        "path": match.path,
        "revision": match.revision,
        "binary": match.binary,
        "count": len(match.lines),
        "lines": lines,
    }


def _format_lines(match: Match, pattern: re.Pattern[str], prefix: str, numbered: bool) -> str:
    """Format the matching lines of one file, starting each line with `prefix`."""
    if match.binary:
        return f"Binary file {printable(match.path)} matches\n"
    return "".join(
        prefix + (f"{styled(str(number), '32')}:" if numbered else "") + _highlight(line, pattern) + "\n"
        for number, line in match.lines
    )


def _highlight(line: str, pattern: re.Pattern[str]) -> str:
    """Return the line with its matches in red."""
    parts, end = [], 0
    for found in pattern.finditer(line):
        parts += [_printable(line[end : found.start()]), styled(_printable(found[0]), "1;31")]
        end = found.end()
    return "".join(parts) + _printable(line[end:])


def _printable(text: str) -> str:
    """Escape control characters except tabs, which files use for indentation."""
    return "\t".join(map(printable, text.split("\t")))
