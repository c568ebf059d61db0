"""Lists the files that a run of the simulator loads, and identifies their state."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from compile.copies import ROOT, source_key

START = "tests/sim/worker.py"
BUILD = "tests/sim/compiling/build.py"


def sources(root: Path = ROOT) -> list[str]:
    """Return all files of this repository that START imports, directly or indirectly, relative to the root and
    sorted."""
    found: set[Path] = set()
    left = [root / START]
    while left:
        file = left.pop()
        if file not in found and file.is_file():
            found.add(file)
            left += [each for name in _imported(ast.parse(file.read_bytes())) for each in _files_of(root, name)]
    return sorted(str(file.relative_to(root)) for file in found)


def key(root: Path = ROOT) -> str:
    """Return an identifier for the current state of these files (see packaging/compile/copies.py)."""
    return source_key(root, (*sources(root), BUILD))


def _imported(tree: ast.Module) -> Iterator[str]:
    """Yield imported modules, and imported names that may be modules."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            yield node.module
            yield from (f"{node.module}.{each.name}" for each in node.names)


def _files_of(root: Path, name: str) -> Iterator[Path]:
    """Yield the possible files of a module and of the packages that contain it."""
    parts = name.split(".")
    for count in range(1, len(parts) + 1):
        yield root.joinpath(*parts[:count], "__init__.py")
    yield root.joinpath(*parts).with_suffix(".py")
