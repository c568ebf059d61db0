"""Checks the language rule that a program can check: python -m tests.language

A docstring states something: it does not begin with What, Who, Whose, Whether, How or Is. Prints each violation and
exits with 1 if there is one.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FOLDERS = ("guests", "clusterd", "cfs", "quorum", "transport", "tests", "bench", "native")
QUESTION = re.compile(r"(What|Who|Whose|Whether|How|Is)\b")


def questions(source: str) -> Iterator[tuple[int, str]]:
    """Yield the line and the first words of each docstring that begins like a question."""
    for node in ast.walk(ast.parse(source)):
        text = node.value.value if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) else None
        if isinstance(text, str) and QUESTION.match(text.strip()):
            yield node.lineno, " ".join(text.split()[:6])


def main() -> int:
    problems = [
        f"{path.relative_to(ROOT)}:{line}: a docstring states, it does not ask: {words} ..."
        for folder in FOLDERS
        for path in sorted((ROOT / folder).rglob("*.py"))
        for line, words in questions(path.read_text())
    ]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
