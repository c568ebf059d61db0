"""Compares the constants and enums of compiled modules with those of their sources.

mypyc can get a constant wrong without any error. In the body of an enum, for example, it reads other members as 0.
Each side is imported in a process of its own: python constants.py DIRECTORY MODULE...
"""

from __future__ import annotations

import dataclasses
import json
import re
import struct
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from importlib import import_module
from pathlib import Path


def find_differences(sources: Path, copy: Path, files: Iterable[str]) -> list[str]:
    """Return a line for each constant or member of an enum that has another value in `copy`, or is missing there.

    files: the modules to compare, as paths relative to both directories.
    Raises SystemExit if a module cannot be imported.
    """
    modules = [name.removesuffix(".py").replace("/", ".") for name in files]
    wanted, found = _read_from(sources, modules), _read_from(copy, modules)
    return [
        f"{name} is {value} in the source, but {found.get(name, 'missing')} when compiled"
        for name, value in wanted.items()
        if found.get(name) != value
    ]


def _read_from(directory: Path, modules: list[str]) -> dict[str, str]:
    command = [sys.executable, "-I", "-B", __file__, str(directory), *modules]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"cannot import the modules in {directory}:\n{done.stderr}")
    return dict(json.loads(done.stdout))


def _list_constants(owner: object, name: str, module: str) -> Iterator[tuple[str, str]]:
    """Yield the name and value of each constant of a module or class, and of the classes that it defines."""
    is_enum = isinstance(owner, type) and issubclass(owner, Enum)
    for key, value in getattr(owner, "__members__" if is_enum else "__dict__").items():
        if is_enum or key.strip("_").isupper():
            yield f"{name}.{key}", _describe(value)
        elif isinstance(value, type) and (value.__module__, value.__name__) == (module, key):
            yield from _list_constants(value, f"{name}.{key}", module)


def _describe(value: object) -> str:
    """Return the same text for equal values in different processes. Of other objects, only the type is compared."""
    kind = type(value).__name__
    match value:
        case Enum():
            return f"{kind}({_describe(value.value)})"
        case None | int() | float() | str() | bytes() | range() | Path():
            return repr(value)
        case re.Pattern():
            return f"Pattern({value.pattern!r}, {value.flags})"
        case struct.Struct():
            return f"Struct({value.format!r})"
        case Mapping():
            return f"{kind}({', '.join(sorted(map(_describe, value.items())))})"
        case set() | frozenset():
            return f"{kind}({', '.join(sorted(map(_describe, value)))})"
        case tuple() | list():
            return f"{kind}({', '.join(map(_describe, value))})"
        case type():
            return value.__name__
        case _ if callable(value):  # compiled functions have other types, and compiled lambdas other names
            return "function"
        case _ if dataclasses.is_dataclass(value):
            return kind + _describe({field.name: getattr(value, field.name) for field in dataclasses.fields(value)})
    return kind


if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])
    print(json.dumps([row for name in sys.argv[2:] for row in _list_constants(import_module(name), name, name)]))
