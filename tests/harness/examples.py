"""Reads the examples of the documentation, so that tests run exactly what users read.

tests/test_examples.py finds the calls of `example` and `examples` in the sources, so their arguments must be literals.
"""

from __future__ import annotations

import re
import textwrap
from pathlib import Path

_ROOT = Path(__file__).parents[2]
_BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)


def examples(page: str) -> list[str]:
    """Return the fenced blocks of a page, except output and diagrams, which are marked as `text`."""
    return [textwrap.dedent(code) for kind, code in _BLOCK.findall((_ROOT / page).read_text()) if kind != "text"]


def example(page: str, part: str) -> str:
    """Return the only example on a page that contains this text."""
    found = [code for code in examples(page) if part in code]
    assert len(found) == 1, f"{page} has {len(found)} examples with {part!r}"
    return found[0]


def command_lines(code: str) -> list[str]:
    """Return the lines of a shell example, with continued lines joined and comments removed."""
    return [re.sub(r"\s+# .*", "", line) for line in code.replace("\\\n", "").splitlines()]
