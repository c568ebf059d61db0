"""Finds the lines of ring, quorum, store and node that no run has executed.

It traces the lines of the product's pure code. A function is traced only until all its lines have run, so most of a run
is nearly as fast as without tracing. Lines outside functions run at import and are not counted.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
WANTED = (
    "transport/totem",
    "transport/sync.py",
    "transport/groups.py",
    "transport/endpoint.py",
    "quorum",
    "cfs",
    "clusterd/node/node.py",
    "clusterd/node/router.py",
    "clusterd/reconfig/agreement.py",
    "clusterd/reconfig/key_rotation.py",
)


def files() -> list[Path]:
    """Return the files to trace: all of WANTED except I/O modules."""
    found: list[Path] = []
    for name in WANTED:
        path = ROOT / name
        found += sorted(path.rglob("*.py")) if path.is_dir() else [path]
    return [path for path in found if "io" not in path.parts and path.name != "__init__.py"]


def functions(code: CodeType, name: str = "") -> Iterator[tuple[str, CodeType]]:
    """Yield each function in compiled code with its qualified name. Lambdas and comprehensions belong to their
    function."""
    for constant in code.co_consts:
        if not isinstance(constant, CodeType):
            continue
        inner = f"{name}.{constant.co_name}" if name else constant.co_name
        is_class = not constant.co_flags & 0x2  # CO_NEWLOCALS, set for functions only
        if not is_class and not constant.co_name.startswith("<"):
            yield inner, constant
        yield from functions(constant, inner)


def lines_of(code: CodeType) -> set[int]:
    """Return the executable lines, including those of inner lambdas and comprehensions, without the def line."""
    found = {line for _, _, line in code.co_lines() if line is not None and line != code.co_firstlineno}
    for constant in code.co_consts:
        if isinstance(constant, CodeType) and constant.co_name.startswith("<"):
            found |= lines_of(constant)
    return found


class Coverage:
    """The lines of each file, by its path in the repository: `wanted` are all lines to cover, and `seen` are those that
    ran while tracing was on."""

    def __init__(self) -> None:
        self.wanted: dict[str, set[int]] = {}
        self.seen: dict[str, set[int]] = {}
        self.functions: dict[str, dict[str, set[int]]] = {}
        for path in files():
            name = str(path.relative_to(ROOT))
            whole = compile(path.read_text(), str(path), "exec")
            self.functions[name] = {inner: lines_of(code) for inner, code in functions(whole)}
            self.wanted[name] = set().union(*self.functions[name].values())
            self.seen[name] = set()
        self._names = {str(ROOT / name): name for name in self.wanted}
        self._left: dict[CodeType, set[int]] = {}

    def __enter__(self) -> Coverage:
        sys.settrace(self._call)
        return self

    def __exit__(self, *_: object) -> None:
        sys.settrace(None)

    def _call(self, frame: FrameType, event: str, _: Any) -> Any:
        code = frame.f_code
        left = self._left.get(code)
        if left is None:
            name = self._names.get(code.co_filename)
            left = self._left[code] = set() if name is None else lines_of(code) - self.seen[name]
        if not left:
            return None
        seen = self.seen[self._names[code.co_filename]]

        def line(frame: FrameType, event: str, _: Any) -> Any:
            if event == "line":
                number = frame.f_lineno
                seen.add(number)
                left.discard(number)
            return line

        return line

    def never(self, name: str) -> dict[str, list[int]]:
        """Return the lines of a file that never ran, by function."""
        missing = self.wanted[name] - self.seen[name]
        return {inner: sorted(lines & missing) for inner, lines in self.functions[name].items() if lines & missing}

    def never_called(self) -> list[str]:
        """Return the functions without any executed line, as `file function`."""
        return [
            f"{name} {inner}"
            for name, inside in sorted(self.functions.items())
            for inner, lines in inside.items()
            if lines and not lines & self.seen[name]
        ]

    def report(self) -> list[str]:
        """Return a line for each file with the share of its lines that ran, followed by those that never ran."""
        lines = []
        for name, wanted in sorted(self.wanted.items()):
            if not wanted:
                continue
            lines.append(f"{100 * len(wanted & self.seen[name]) / len(wanted):5.1f} %  {name}")
            lines += [f"           {inner}: {', '.join(map(str, rows))}" for inner, rows in self.never(name).items()]
        whole = sum(len(wanted) for wanted in self.wanted.values())
        ran = sum(len(wanted & self.seen[name]) for name, wanted in self.wanted.items())
        lines.append(f"{100 * ran / whole:5.1f} %  of {whole} lines")
        return lines
