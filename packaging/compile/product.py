"""Compiles the product's hot paths, and combines them with its sources.

Compiled code behaves like pure Python and takes about half the time. Compiling takes minutes, so the libraries are kept
in the user's cache, for all checkouts. They are compiled again only if something that the compiler reads has changed.

`python -m compile.product DIRECTORY` compiles the libraries there, without the cache.
"""

from __future__ import annotations

import compileall
import os
import shutil
import sys
from pathlib import Path

from compile import cores
from compile.build import compile_copy
from compile.copies import ROOT, CompiledCopies, source_key
from compile.imports import follow_imports

PACKAGES = ("guests", "clusterd", "cfs", "quorum", "transport")
SCRIPT = "packaging/compile/product.py"


def sources(root: Path = ROOT) -> list[str]:
    """Return all sources of the product, relative to the root."""
    return sorted(str(path.relative_to(root)) for package in PACKAGES for path in (root / package).rglob("*.py"))


def compiled(root: Path = ROOT) -> list[str]:
    """Return the sources that are compiled."""
    return [*cores.select_sources(sources(root), cores.CORES, cores.LEFT_OUT), *cores.WRITE_PATH]


def compiler_inputs(root: Path = ROOT) -> list[str]:
    """Return the sources that the compiler reads: those that it compiles, and all that they import."""
    return follow_imports(root, compiled(root))


def key(root: Path = ROOT) -> str:
    """Return the name under which the libraries for these sources are cached."""
    return source_key(root, (*compiler_inputs(root), SCRIPT))


def cache_directory() -> Path:
    """Return $COMPILE_CACHE, or else clusterd/compiled in the user's cache (XDG Base Directory Specification)."""
    if chosen := os.environ.get("COMPILE_CACHE"):
        return Path(chosen)
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "clusterd/compiled")


LIBRARIES = CompiledCopies(cache_directory(), key, "compile.product")


def create_copy(folder: Path) -> bool:
    """Copy all packages to `folder`, with their libraries. A process with `folder` first on its path uses them.

    Compiles the libraries if they are not cached. Return False if that fails, after printing the reason.
    """
    libraries = LIBRARIES.find_or_create()
    if libraries is None:
        return False

    for name in sources():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(ROOT / name, folder / name)
    for library in libraries.rglob("*.so"):
        shutil.copy(library, folder / library.relative_to(libraries))
    link_data(folder)

    for package in PACKAGES:  # as in an installation; compiling at each start would leave the heap larger
        compileall.compile_dir(folder / package, quiet=1)
    return True


def link_data(folder: Path) -> None:
    """Link directories without Python files, such as the templates of web pages, into a copy."""
    for parent in {Path(name).parent for name in sources()}:
        for path in (ROOT / parent).iterdir():
            if path.is_dir() and path.name != "__pycache__" and not any(path.rglob("*.py")):
                place = folder / parent
                place.mkdir(parents=True, exist_ok=True)
                (place / path.name).symlink_to(path, target_is_directory=True)


if __name__ == "__main__":
    compile_copy(ROOT, Path(sys.argv[1]).resolve(), compiler_inputs(), compiled())
