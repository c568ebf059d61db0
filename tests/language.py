"""Checks the two language rules that a program can check: python -m tests.language

A docstring states something: it does not begin with What, Who, Whose, Whether, How or Is. The subject of a commit has
            at most 72 characters. Prints each violation and exits with 1 if there is one.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FOLDERS = ("guests", "clusterd", "cfs", "quorum", "transport", "tests", "bench", "native")
QUESTION = re.compile(r"(What|Who|Whose|Whether|How|Is)\b")
LAST_LONG_SUBJECT = "6e3ef44b407962d8c7671a3849b6f85692d41d6e"
"""The rule for subjects holds for all commits after this one."""
MAX_SUBJECT = 72


def questions(source: str) -> Iterator[tuple[int, str]]:
    """Yield the line and the first words of each docstring that begins like a question."""
    for node in ast.walk(ast.parse(source)):
        text = node.value.value if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) else None
        if isinstance(text, str) and QUESTION.match(text.strip()):
            yield node.lineno, " ".join(text.split()[:6])


def long_subjects(root: Path = ROOT) -> list[str]:
    """Return `HASH SUBJECT` of each commit whose subject is too long, or nothing without the git history."""
    command = ["git", "log", "--format=%h %s", f"{LAST_LONG_SUBJECT}..HEAD"]
    try:
        done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    except FileNotFoundError:  # no git
        return []
    return [line for line in done.stdout.splitlines() if len(line.partition(" ")[2]) > MAX_SUBJECT]


def main() -> int:
    problems = [
        f"{path.relative_to(ROOT)}:{line}: a docstring states, it does not ask: {words} ..."
        for folder in FOLDERS
        for path in sorted((ROOT / folder).rglob("*.py"))
        for line, words in questions(path.read_text())
    ]
    problems += [f"commit {line}: a subject has at most {MAX_SUBJECT} characters" for line in long_subjects()]
    print("\n".join(problems))
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
