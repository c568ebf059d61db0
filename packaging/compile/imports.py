"""Finds the files that a set of modules imports. A compiler reads all of them, for their types and constants."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from pathlib import Path


def follow_imports(root: Path, files: Iterable[str]) -> list[str]:
    """Return `files` and all files below `root` that they import, directly or indirectly.

    Imports inside functions, and those only for type checks, count too. All names are relative to `root`, and sorted.
    """
    found: set[Path] = set()
    left = [root / name for name in files]
    while left:
        file = left.pop()
        if file in found or not file.is_file():
            continue
        found.add(file)
        own_module = ".".join(file.relative_to(root).with_suffix("").parts)
        for module in (own_module, *_list_imports(file)):
            left += _possible_files(root, module)
    return sorted(str(file.relative_to(root)) for file in found)


def _list_imports(file: Path) -> Iterator[str]:
    """Yield imported modules, and imported names that may be modules."""
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.module is not None and not node.level, f"{file}:{node.lineno}: relative import"
            yield node.module
            yield from (f"{node.module}.{each.name}" for each in node.names)


def _possible_files(root: Path, module: str) -> Iterator[Path]:
    """Yield the possible files of a module and of the packages that contain it."""
    parts = module.split(".")
    for count in range(1, len(parts) + 1):
        yield root.joinpath(*parts[:count], "__init__.py")
    yield root.joinpath(*parts).with_suffix(".py")
