"""Generates the blocking client, clusterd/client/sync.py and calls.py, from the asynchronous one.

    python -m compile.unasync            write the files
    python -m compile.unasync --check    exit with status 1 if a file is out of date; `make check` does this

The asynchronous client is written so that replacing some words makes it a blocking one. Code that has to differ is in
separate files: connection.py and aioconnection.py, lease.py and aiolease.py.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CLIENT = ROOT / "clusterd/client"
GENERATED = {"aio.py": "sync.py", "aiocalls.py": "calls.py"}
"""Source -> generated file."""
COMMAND = ".venv/bin/python -m compile.unasync"
REPLACEMENTS = [
    (r"asynchronous client", "blocking client"),
    (r"Supports concurrent calls in one event loop\.", "For use in one thread, one call at a time."),
    (r"import asyncio\nimport contextlib\n(import time\n)?", "import contextlib\nimport time\n"),
    (r"asyncio\.CancelledError", "KeyboardInterrupt"),
    (r"asyncio\.Lock\(\)", "contextlib.nullcontext()"),
    (r"asyncio\.sleep", "time.sleep"),
    (r"AsyncGenerator\[(.*), None\]", r"Generator[\1, None, None]"),
    (r"\bAsync(?=[A-Z])", ""),
    (r"\baio(?=connection|lease|calls)", ""),
    (r"\b(async|await) ", ""),
    (r"\baclosing\b", "closing"),
    (r"\banext\b", "next"),
    (r"__aenter__", "__enter__"),
    (r"__aexit__", "__exit__"),
]


def blocking(source: Path) -> str:
    """Generate a file of the blocking client from one of the asynchronous client. Raises CalledProcessError."""
    text = source.read_text()
    for pattern, replacement in REPLACEMENTS:
        text = re.sub(pattern, replacement, text)
    text = re.sub(r"\A#.*", f"# Generated from {source.name}: change that file, then run {COMMAND}", text)
    formatting = [sys.executable, "-m", "ruff", "format", f"--stdin-filename={CLIENT / GENERATED[source.name]}", "-"]
    return subprocess.run(formatting, input=text, capture_output=True, text=True, check=True, cwd=ROOT).stdout


def main(arguments: list[str]) -> int:
    status = 0
    sources = [CLIENT / name for name in GENERATED]
    for pattern, _ in REPLACEMENTS:
        assert any(re.search(pattern, source.read_text()) for source in sources), f"{pattern} does not occur"
    for source in sources:
        text, generated = blocking(source), CLIENT / GENERATED[source.name]
        if arguments != ["--check"]:
            generated.write_text(text)
        elif not generated.exists() or generated.read_text() != text:
            print(f"{generated.relative_to(ROOT)} differs from its source, {source.name}; run {COMMAND}")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
